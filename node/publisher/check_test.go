package publisher

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archive/archivetest"
	"github.com/ringmod/ringmod/node/verify"
)

const goModOfLib = "module example.com/lib\n"

func TestZipThatNoGoCommandAcceptsIsRefused(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("/", 16<<20+1)
	broken := packed(t, lib, map[string]string{"go.mod": goModOfLib})
	broken[30+len(lib.String()+"/go.mod")+5] ^= 1 // behind the header of its file
	for name, tt := range map[string]struct {
		zip  []byte
		want string
	}{
		"no zip":                   {[]byte("hello"), "(5 bytes) is not a zip"},
		"nothing":                  {nil, "(0 bytes) is not a zip"},
		"another version":          {source(t, module.Version{Path: lib.Path, Version: "v1.0.1"}, ""), "example.com/lib@v1.0.1"},
		"another module":           {source(t, module.Version{Path: "example.com/other", Version: "v1.0.0"}, ""), "example.com/other@v1.0.0"},
		"names equal but for case": {packed(t, lib, map[string]string{"go.mod": goModOfLib, "a.go": "", "A.go": ""}), "case-insensitive"},
		"a name that leads out":    {packed(t, lib, map[string]string{"go.mod": goModOfLib, "../a.go": ""}), "../a.go"},
		"a name for no Windows":    {packed(t, lib, map[string]string{"go.mod": goModOfLib, "con": ""}), "Windows"},
		"files beside it":          {zipped(t, "lib/go.mod", goModOfLib, "README.md", ""), `"README.md"`},
		"a large go.mod":           {packed(t, lib, map[string]string{"go.mod": goModOfLib + large}), "go.mod"},
		"a large licence":          {packed(t, lib, map[string]string{"go.mod": goModOfLib, "LICENSE": large}), "LICENSE"},
		"a wrong checksum":         {broken, "go.mod"},
		"no go.mod":                {packed(t, lib, map[string]string{"lib.go": "package lib\n"}), "go mod init example.com/lib"},
		"the go.mod of another":    {packed(t, lib, map[string]string{"go.mod": "module example.com/other\n"}), "the go.mod says 'module example.com/other', not example.com/lib"},
		"a go.mod without module":  {packed(t, lib, map[string]string{"go.mod": "go 1.21\n"}), "the go.mod has no line 'module example.com/lib'"},
		"a go.mod that is none":    {packed(t, lib, map[string]string{"go.mod": "module (\n"}), "go.mod:1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			p, _ := w.publisher()
			resp, err := publish(t.Context(), p, lib, tt.zip)
			if cache.ReasonOf(err) != cache.Malformed || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, %v, want that it is malformed, and %q", resp, err, tt.want)
			}
			w.wantArchived(nil)
		})
	}
}

// zipped returns a zip of these names, each with its text behind it.
func zipped(t *testing.T, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := 0; i < len(files); i += 2 {
		w, err := z.Create(files[i])
		if err == nil {
			_, err = io.WriteString(w, files[i+1])
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// What the zip of another program has beside the module fails 'go mod verify', or was not meant for others.
func TestZipOfAnyProgramBecomesThatOfTheGoCommand(t *testing.T) {
	t.Parallel()
	const root = "example.com/lib@v1.0.0/"
	want := zipped(t, root+"go.mod", goModOfLib, root+"sub/a.go", "package sub\n")
	for name, content := range map[string][]byte{
		"git archive --prefix": zipped(t, root, "", root+"go.mod", goModOfLib, root+"sub/", "", root+"sub/a.go", "package sub\n"),
		"zip -r of the folder": zipped(t, "go.mod", goModOfLib, "sub/", "", "sub/a.go", "package sub\n"),
		"a code host":          zipped(t, "lib-main/", "", "lib-main/go.mod", goModOfLib, "lib-main/sub/a.go", "package sub\n"),
		"PowerShell":           zipped(t, `lib\go.mod`, goModOfLib, `lib\sub\a.go`, "package sub\n"),
		"a checkout":           zipped(t, ".git/config", "token", "go.mod", goModOfLib, "sub/a.go", "package sub\n", "sub/.git/config", "token"),
		"modules within":       zipped(t, "v2/go.mod", "module example.com/lib/v2\n", "v2/a.go", "package lib\n", "go.mod", goModOfLib, "sub/a.go", "package sub\n"),
		"vendored packages":    zipped(t, root+"go.mod", goModOfLib, root+"sub/a.go", "package sub\n", root+"vendor/example.com/x/x.go", "package x\n"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			p, _ := w.publisher()
			w.want(p, lib, content, created, want)
			w.want(p, lib, content, held, want)
			w.want(p, lib, want, held, want)
			w.wantArchived(map[string][]byte{lib.Version: want})
		})
	}
}

func TestNameThatIsNoVersionIsRefusedBeforeItsZip(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	purged := module.Version{Path: lib.Path, Version: "v1.9.0"}
	w.purge(purged)
	p, _ := w.publisher()
	for _, tt := range []struct {
		module.Version

		reason cache.Reason
		want   string
	}{
		{module.Version{Path: "example.com/lib", Version: "v1"}, cache.Malformed, "v1"},
		{module.Version{Path: "example.com/lib", Version: "main"}, cache.Malformed, "main"},
		{module.Version{Path: "example.com/lib", Version: ""}, cache.Malformed, ""},
		{module.Version{Path: "example.com/lib", Version: "v1.0.0+build"}, cache.Malformed, "v1.0.0+build"},
		{module.Version{Path: "example.com/lib", Version: "v2.0.0"}, cache.Malformed, "v2.0.0"},
		{module.Version{Path: "example.com/lib/v2", Version: "v1.0.0"}, cache.Malformed, "v1.0.0"},
		{module.Version{Path: "example.com/lib", Version: "v2.0.0+incompatible"}, cache.Malformed, "the module path ends in /v2"},
		{module.Version{Path: "lib", Version: "v1.0.0"}, cache.Malformed, "lib"},
		{module.Version{Path: "../lib", Version: "v1.0.0"}, cache.Malformed, "lib"},
		{purged, cache.Purged, "a secret"},
	} {
		if err := p.Check(t.Context(), tt.Version); cache.ReasonOf(err) != tt.reason || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %v and %q", tt.Version, err, tt.reason, tt.want)
		}
	}
	if err := p.Check(t.Context(), lib); err != nil {
		t.Error(err)
	}
}

func TestNothingIsPublishedWhereNothingDecides(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	careless := &archivetest.Moody{Store: w.store}
	careless.Is(func(op, name string) error {
		if op == "created" {
			return w.store.Remove(t.Context(), name) // so that the next one creates it, too
		}
		return nil
	})
	for want, store := range map[string]archive.Store{"--archive": nil, "If-None-Match": careless} {
		p := New(Config{Archive: store, Node: &node{w, store}, Purges: w.purges, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler)})
		if err := p.Run(t.Context()); err != nil {
			t.Error(err)
		}
		if err := p.Check(t.Context(), lib); cache.ReasonOf(err) != cache.Denied || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want that it is denied, and %q", err, want)
		}
	}
}

func TestChecksumDatabaseDecidesAboutPublicModules(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		says error
		want cache.Reason
	}{
		"unknown":     {&cache.Error{Reason: cache.Broken, Err: &cache.Error{Reason: cache.NotFound}}, cache.Denied},
		"other bytes": {&cache.Error{Reason: cache.Mismatch}, cache.Denied},
		"down":        {&cache.Error{Reason: cache.Broken, Err: errors.New("connection refused")}, cache.Busy},
		"slow":        {&cache.Error{Reason: cache.Slow}, cache.Busy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.vet = func() error { return tt.says }
			p, _ := w.publisher()
			resp, err := publish(t.Context(), p, lib, source(t, lib, ""))
			if cache.ReasonOf(err) != tt.want || !strings.Contains(err.Error(), "--private") {
				t.Errorf("got %v, %v, want %v and --private", resp, err, tt.want)
			}
			w.wantArchived(nil)
		})
	}
}
