package storage

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The process is killed while the files that it has just served may exist only in its on-disk
// journal, and not yet in the objects directory.
func TestServedSmallFilesSurviveAKill(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	dir := t.TempDir()
	flags := []string{"--data-dir", dir, "--upstream", fake.URL, "--sumdb", fake.SumdbKey()}
	p := harness.Serve(t, flags...)
	names := []string{
		"example.com/m/@v/list", "example.com/m/@latest", "example.com/m/@v/v1.2.0.info", "example.com/m/@v/v1.2.0.mod",
		"sumdb/" + systest.SumdbName + "/lookup/example.com/m@v1.2.0",
	}
	want := map[string]string{}
	for _, name := range names {
		got, err := systest.Fetch(t, p.URL()+"/"+name)
		if err != nil || got.Status != 200 {
			t.Fatalf("%s: %d %q, %v", name, got.Status, got.Body, err)
		}
		want[name] = got.Body
	}
	systest.Eventually(t, "all files to be on disk", func() bool { return onDisk(t, dir, names[2:]) })
	p.Kill()
	fake.Fault("", upstreamtest.Fault{Status: http.StatusBadGateway}) // make upstream fail instead of using --offline, which would list only fully cached versions
	p = harness.Serve(t, flags...)
	for _, name := range names {
		if got, err := systest.Fetch(t, p.URL()+"/"+name); err != nil || got.Body != want[name] {
			t.Errorf("%s after the kill: %d %q, %v, want %q", name, got.Status, got.Body, err, want[name])
		}
	}
}

// onDisk reports whether every named object is in the objects directory or the journal under dir.
func onDisk(t *testing.T, dir string, names []string) bool {
	t.Helper()
	var journal strings.Builder
	files, err := filepath.Glob(filepath.Join(dir, "journal", "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		journal.Write(text)
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, "objects", filepath.FromSlash(name))); err != nil && !strings.Contains(journal.String(), name) {
			return false
		}
	}
	return true
}

// The process is killed as soon as the go command exits, which can be before the zip has been moved
// to the objects directory. A second process, without upstream, must still serve the module.
func TestDownloadedModuleSurvivesAnImmediateKill(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20})
	dir := t.TempDir()
	for _, source := range []string{fake.URL, "off"} {
		p := harness.Serve(t, "--data-dir", dir, "--upstream", source, "--sumdb", fake.SumdbKey())
		harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+fake.SumdbKey()).Must("mod", "download", "example.com/m@latest")
		p.Kill()
	}
}
