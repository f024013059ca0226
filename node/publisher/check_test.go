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

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
)

const goModOfLib = "module example.com/lib\n"

func TestInvalidModuleZipIsRejected(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("/", 16<<20+1)
	broken := moduleZip(t, lib, map[string]string{"go.mod": goModOfLib})
	broken[30+len(lib.String()+"/go.mod")+5] ^= 1 // corrupt the file's data, which follows its header
	for name, tt := range map[string]struct {
		zip  []byte
		want string
	}{
		"not a zip":                  {[]byte("hello"), "(5 bytes) is not a zip"},
		"empty upload":               {nil, "(0 bytes) is not a zip"},
		"another version":            {sampleZip(t, module.Version{Path: lib.Path, Version: "v1.0.1"}, ""), "example.com/lib@v1.0.1"},
		"another module":             {sampleZip(t, module.Version{Path: "example.com/other", Version: "v1.0.0"}, ""), "example.com/other@v1.0.0"},
		"names differ only in case":  {moduleZip(t, lib, map[string]string{"go.mod": goModOfLib, "a.go": "", "A.go": ""}), "case-insensitive"},
		"path traversal":             {moduleZip(t, lib, map[string]string{"go.mod": goModOfLib, "../a.go": ""}), "../a.go"},
		"name reserved on Windows":   {moduleZip(t, lib, map[string]string{"go.mod": goModOfLib, "con": ""}), "Windows"},
		"files outside the module":   {makeZip(t, "lib/go.mod", goModOfLib, "README.md", ""), `"README.md"`},
		"a large go.mod":             {moduleZip(t, lib, map[string]string{"go.mod": goModOfLib + large}), "go.mod"},
		"a large licence":            {moduleZip(t, lib, map[string]string{"go.mod": goModOfLib, "LICENSE": large}), "LICENSE"},
		"a wrong checksum":           {broken, "go.mod"},
		"no go.mod":                  {moduleZip(t, lib, map[string]string{"lib.go": "package lib\n"}), "go mod init example.com/lib"},
		"go.mod of another module":   {moduleZip(t, lib, map[string]string{"go.mod": "module example.com/other\n"}), "the go.mod says 'module example.com/other', not example.com/lib"},
		"a go.mod without module":    {moduleZip(t, lib, map[string]string{"go.mod": "go 1.21\n"}), "the go.mod has no line 'module example.com/lib'"},
		"go.mod with a syntax error": {moduleZip(t, lib, map[string]string{"go.mod": "module (\n"}), "go.mod:1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			p, _ := w.publisher()
			resp, err := publish(t.Context(), p, lib, tt.zip)
			if cacheapi.ReasonOf(err) != cacheapi.Malformed || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, %v, want a Malformed error with %q", resp, err, tt.want)
			}
			w.wantArchived(nil)
		})
	}
}

// makeZip returns a zip. The arguments alternate between file names and contents.
func makeZip(t *testing.T, files ...string) []byte {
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

// Zips made by other tools have extra entries, which would fail 'go mod verify' or leak private
// files if they were kept.
func TestZipsFromOtherToolsAreNormalized(t *testing.T) {
	t.Parallel()
	const root = "example.com/lib@v1.0.0/"
	want := makeZip(t, root+"go.mod", goModOfLib, root+"sub/a.go", "package sub\n")
	for name, content := range map[string][]byte{
		"git archive --prefix":    makeZip(t, root, "", root+"go.mod", goModOfLib, root+"sub/", "", root+"sub/a.go", "package sub\n"),
		"zip -r of the directory": makeZip(t, "go.mod", goModOfLib, "sub/", "", "sub/a.go", "package sub\n"),
		"a code host":             makeZip(t, "lib-main/", "", "lib-main/go.mod", goModOfLib, "lib-main/sub/a.go", "package sub\n"),
		"PowerShell":              makeZip(t, `lib\go.mod`, goModOfLib, `lib\sub\a.go`, "package sub\n"),
		"a checkout":              makeZip(t, ".git/config", "token", "go.mod", goModOfLib, "sub/a.go", "package sub\n", "sub/.git/config", "token"),
		"nested module":           makeZip(t, "v2/go.mod", "module example.com/lib/v2\n", "v2/a.go", "package lib\n", "go.mod", goModOfLib, "sub/a.go", "package sub\n"),
		"vendored packages":       makeZip(t, root+"go.mod", goModOfLib, root+"sub/a.go", "package sub\n", root+"vendor/example.com/x/x.go", "package x\n"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			p, _ := w.publisher()
			w.wantPublish(p, lib, content, created, want)
			w.wantPublish(p, lib, content, unchanged, want)
			w.wantPublish(p, lib, want, unchanged, want)
			w.wantArchived(map[string][]byte{lib.Version: want})
		})
	}
}

func TestCheckRejectsInvalidAndPurgedVersions(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	purged := module.Version{Path: lib.Path, Version: "v1.9.0"}
	w.purge(purged)
	p, _ := w.publisher()
	for _, tt := range []struct {
		module.Version

		reason cacheapi.Reason
		want   string
	}{
		{module.Version{Path: "example.com/lib", Version: "v1"}, cacheapi.Malformed, "v1"},
		{module.Version{Path: "example.com/lib", Version: "main"}, cacheapi.Malformed, "main"},
		{module.Version{Path: "example.com/lib", Version: ""}, cacheapi.Malformed, ""},
		{module.Version{Path: "example.com/lib", Version: "v1.0.0+build"}, cacheapi.Malformed, "v1.0.0+build"},
		{module.Version{Path: "example.com/lib", Version: "v2.0.0"}, cacheapi.Malformed, "v2.0.0"},
		{module.Version{Path: "example.com/lib/v2", Version: "v1.0.0"}, cacheapi.Malformed, "v1.0.0"},
		{module.Version{Path: "example.com/lib", Version: "v2.0.0+incompatible"}, cacheapi.Malformed, "the module path ends in /v2"},
		{module.Version{Path: "lib", Version: "v1.0.0"}, cacheapi.Malformed, "lib"},
		{module.Version{Path: "../lib", Version: "v1.0.0"}, cacheapi.Malformed, "lib"},
		{purged, cacheapi.Purged, "a secret"},
	} {
		if err := p.Check(t.Context(), tt.Version); cacheapi.ReasonOf(err) != tt.reason || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %v and %q", tt.Version, err, tt.reason, tt.want)
		}
	}
	if err := p.Check(t.Context(), lib); err != nil {
		t.Error(err)
	}
}

func TestPublishingRequiresAnArchiveWithConditionalWrites(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	overwriting := &archivetest.Moody{Store: w.store}
	overwriting.Is(func(op, name string) error {
		if op == "created" {
			return w.store.Remove(t.Context(), name) // so that the next Create succeeds too
		}
		return nil
	})
	for want, store := range map[string]archive.Store{"--archive": nil, "If-None-Match": overwriting} {
		p := New(Config{Archive: store, Node: &fakeNode{w, store}, Purges: w.purges, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler)})
		if err := p.Run(t.Context()); err != nil {
			t.Error(err)
		}
		if err := p.Check(t.Context(), lib); cacheapi.ReasonOf(err) != cacheapi.Denied || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a Denied error with %q", err, want)
		}
	}
}

func TestPublicModuleIsRejectedIfTheChecksumDatabaseDoesNotConfirmIt(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		vetErr error
		want   cacheapi.Reason
	}{
		"unknown":       {&cacheapi.Error{Reason: cacheapi.Broken, Err: &cacheapi.Error{Reason: cacheapi.NotFound}}, cacheapi.Denied},
		"hash mismatch": {&cacheapi.Error{Reason: cacheapi.Mismatch}, cacheapi.Denied},
		"down":          {&cacheapi.Error{Reason: cacheapi.Broken, Err: errors.New("connection refused")}, cacheapi.Busy},
		"slow":          {&cacheapi.Error{Reason: cacheapi.Slow}, cacheapi.Busy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.vet = func() error { return tt.vetErr }
			p, _ := w.publisher()
			resp, err := publish(t.Context(), p, lib, sampleZip(t, lib, ""))
			if cacheapi.ReasonOf(err) != tt.want || !strings.Contains(err.Error(), "--private") {
				t.Errorf("got %v, %v, want %v and --private", resp, err, tt.want)
			}
			w.wantArchived(nil)
		})
	}
}
