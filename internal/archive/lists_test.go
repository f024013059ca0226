package archive_test

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
)

const path = "example.com/Lib"

func info(version string) []byte {
	return fmt.Appendf(nil, `{"Version":%q,"Time":"2026-01-02T03:04:05Z"}`, version)
}

// addVersions stores the files of the given versions and adds the versions to the module's list.
func addVersions(t *testing.T, s archive.Store, versions ...string) {
	t.Helper()
	for _, v := range versions {
		mod := "module example.com/Lib\n\ngo 1.20\n"
		if v == "v1.9.0" { // the go.mod that is synthesized for a version without one
			mod = "module example.com/Lib\n"
		}
		for name, text := range map[string]string{".info": string(info(v)), ".mod": mod, ".zip": "zip"} {
			if _, err := s.Create(t.Context(), "example.com/!lib/@v/"+v+name, archive.Bytes([]byte(text))); err != nil {
				t.Fatal(err)
			}
		}
		if err := archive.AddVersion(t.Context(), s, module.Version{Path: path, Version: v}, info(v)); err != nil {
			t.Fatal(err)
		}
	}
}

func wantLists(t *testing.T, s archive.Store, list, latest string) {
	t.Helper()
	got, err := archive.Read(t.Context(), s, "example.com/!lib/@v/list", 1<<20)
	if err != nil && (latest != "" || !errors.Is(err, fs.ErrNotExist)) || strings.Join(strings.Fields(string(got)), " ") != list {
		t.Errorf("the list is %q, %v, want %q", got, err, list)
	}
	got, err = archive.Read(t.Context(), s, "example.com/!lib/@latest", 1<<20)
	if latest == "" && !errors.Is(err, fs.ErrNotExist) || latest != "" && string(got) != string(info(latest)) {
		t.Errorf("@latest is %q, %v, want %s", got, err, latest)
	}
}

func TestListAndLatestReflectAddedAndDroppedVersions(t *testing.T) {
	t.Parallel()
	const pseudo, older = "v0.0.0-20260102030405-abcdefabcdef", "v0.0.0-20250102030405-abcdefabcdef"
	for name, row := range map[string]struct {
		add, drop    []string
		list, latest string
	}{
		"sorted":                         {add: []string{"v1.10.0", "v1.2.0"}, list: "v1.2.0 v1.10.0", latest: "v1.10.0"},
		"twice":                          {add: []string{"v1.0.0", "v1.0.0"}, list: "v1.0.0", latest: "v1.0.0"},
		"release before prerelease":      {add: []string{"v1.0.0", "v1.1.0-rc.1"}, list: "v1.0.0 v1.1.0-rc.1", latest: "v1.0.0"},
		"pseudo-versions are not listed": {add: []string{pseudo, older}, latest: pseudo},
		"+incompatible with go.mod":      {add: []string{"v1.0.0", "v2.0.0+incompatible"}, list: "v1.0.0", latest: "v1.0.0"},
		"+incompatible without go.mod":   {add: []string{"v2.0.0+incompatible", "v1.9.0"}, list: "v1.9.0 v2.0.0+incompatible", latest: "v2.0.0+incompatible"},
		"latest dropped":                 {add: []string{"v1.0.0", "v1.1.0"}, drop: []string{"v1.1.0"}, list: "v1.0.0", latest: "v1.0.0"},
		"another dropped":                {add: []string{"v1.0.0", "v1.1.0"}, drop: []string{"v1.0.0"}, list: "v1.1.0", latest: "v1.1.0"},
		"releases dropped":               {add: []string{"v1.0.0", older, pseudo}, drop: []string{"v1.0.0"}, latest: pseudo},
		"all dropped":                    {add: []string{"v1.0.0"}, drop: []string{"v1.0.0"}},
		"dropped from an empty archive":  {drop: []string{"v1.0.0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, s := range []archive.Store{open(t, bucketURL()), open(t, "file://"+t.TempDir())} {
				addVersions(t, s, row.add...)
				if len(row.drop) > 0 {
					gone := func(v string) bool { return v == row.drop[0] }
					if err := archive.DropVersions(t.Context(), s, path, gone); err != nil {
						t.Fatal(err)
					}
				}
				wantLists(t, s, row.list, row.latest)
			}
		})
	}
}

func TestAddVersionRestoresARemovedListOrLatest(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"@v/list", "@latest"} {
		s := open(t, "file://"+t.TempDir())
		for _, v := range []string{"v1.0.0", "v1.2.0"} {
			if _, err := s.Create(t.Context(), "example.com/!lib/@v/"+v+".zip", archive.Bytes([]byte("zip"))); err != nil {
				t.Fatal(err)
			}
		}
		addVersions(t, s, "v1.0.0", "v1.2.0")
		if err := s.Remove(t.Context(), "example.com/!lib/"+lost); err != nil {
			t.Fatal(err)
		}
		addVersions(t, s, "v1.1.0")
		wantLists(t, s, "v1.0.0 v1.1.0 v1.2.0", "v1.2.0")
	}
}

func TestListAndLatestHonorRetractionsInAnArchivedGoMod(t *testing.T) {
	t.Parallel()
	for retracted, list := range map[string]string{"[v1.0.0, v1.0.1]": "v0.2.0 v1.0.0 v1.0.1", "v1.0.0": "v0.2.0"} {
		s := open(t, "file://"+t.TempDir())
		addVersions(t, s, "v0.2.0", "v1.0.0")
		for name, text := range map[string]string{".info": string(info("v1.0.1")), ".mod": "module " + path + "\nretract " + retracted + "\n"} {
			if _, err := s.Create(t.Context(), "example.com/!lib/@v/v1.0.1"+name, archive.Bytes([]byte(text))); err != nil {
				t.Fatal(err)
			}
		}
		if err := archive.DropVersions(t.Context(), s, path, nil); err != nil {
			t.Fatal(err)
		}
		wantLists(t, s, list, "v0.2.0")
		addVersions(t, s, "v1.0.0")
		wantLists(t, s, list, "v0.2.0")
	}
}
