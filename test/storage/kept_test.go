package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/poll"
)

// mirroredStore adds n versions to a mirror, and writes their files to a directory in the GOPROXY layout.
func mirroredStore(t testing.TB, mirror *upstreamtest.Server, prefix string, n int, size int64) (dir string, modules []upstreamtest.Module) {
	t.Helper()
	dir = t.TempDir()
	for i := range n {
		m := upstreamtest.Module{Path: fmt.Sprintf("example.com/%s%d", prefix, i), Version: "v1.0.0", Pad: size}
		mirror.Add(m)
		modules = append(modules, m)
		for name, data := range harness.Files(mirror, m) {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, data, 0o666)); err != nil {
				t.Fatal(err)
			}
		}
	}
	return dir, modules
}

func zipName(m upstreamtest.Module) string { return m.Path + "/@v/" + m.Version + ".zip" }

// awaitRelease waits until a node keeps no more than the given number of versions.
func awaitRelease(t testing.TB, dataDir string, kept int, limit time.Duration) time.Duration {
	t.Helper()
	return poll.Until(t, limit, "the release of the imports", func() error {
		files, err := os.ReadDir(filepath.Join(dataDir, "kept"))
		if len(files) > kept {
			return fmt.Errorf("%d versions are kept", len(files))
		}
		return err
	})
}

// The withdrawn versions were cached before their import, which therefore does not upload them.
func TestImportIsKeptOnlyIfTheMirrorHasLostIt(t *testing.T) {
	t.Parallel()
	const size, withdrawn = 256 << 10, 2
	mirror, data := upstreamtest.New(t), t.TempDir()
	dir, imported := mirroredStore(t, mirror, "old", 20, size)
	_, downloads := mirroredStore(t, mirror, "new", 60, size)
	p := harness.Serve(t, "--upstream", mirror.URL, "--sumdb", mirror.SumdbKey(), "--data-dir", data, "--disk-limit", "10MiB")
	for _, m := range imported[:withdrawn] {
		for name := range harness.Files(mirror, m) {
			getBody(t, p, name)
		}
		mirror.Remove(m.Path, m.Version)
	}
	wantImport(t, p, dir, 0)
	awaitRelease(t, data, withdrawn, time.Minute)
	for _, m := range downloads {
		getBody(t, p, zipName(m))
	}
	for i, m := range imported {
		if _, err := os.Stat(filepath.Join(data, "objects", zipName(m))); (err == nil) != (i < withdrawn) {
			t.Errorf("%s: %v", m.Path, err)
		}
	}
}

func TestFullOfflineServerPassesVerification(t *testing.T) {
	t.Parallel()
	mirror := upstreamtest.New(t)
	_, modules := mirroredStore(t, mirror, "m", 40, 256<<10)
	outside := harness.NewGo(t, "GOPROXY="+mirror.URL, "GOSUMDB="+mirror.SumdbKey())
	download := []string{"mod", "download"}
	for _, m := range modules {
		download = append(download, m.Path+"@"+m.Version)
	}
	outside.Must(download...)
	data := t.TempDir()
	flags := []string{"--offline", "--sumdb", mirror.SumdbKey(), "--data-dir", data}
	p := harness.Serve(t, append(flags, "--disk-limit", "8MiB")...)
	wantImport(t, p, outside.ModCache, 1, "does not fit")
	p.Stop()

	p = harness.Serve(t, append(flags, "--disk-limit", "4MiB")...) // as if another program had filled the disk
	download = download[:2]
	for _, m := range modules {
		if _, err := os.Stat(filepath.Join(data, "objects", m.Path, "@v", m.Version+".info")); err == nil {
			download = append(download, m.Path+"@"+m.Version)
		}
	}
	if len(download) < 10 {
		t.Fatalf("only %q were imported", download[2:])
	}
	poll.Until(t, 30*time.Second, "the report of a full disk", func() error {
		if _, text := p.Command(t.Context(), "status"); !strings.Contains(text, "disk-unevictable") {
			return errors.New(text)
		}
		return nil
	})
	harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+mirror.SumdbKey()).Must(download...)
}

// BenchmarkRelease imports 10,000 versions that a mirror on loopback has, and waits until none is kept.
func BenchmarkRelease(b *testing.B) {
	mirror := upstreamtest.New(b)
	dir, _ := mirroredStore(b, mirror, "m", 10_000, 8<<10)
	for b.Loop() {
		data := b.TempDir()
		p := harness.Serve(b, "--upstream", mirror.URL, "--sumdb", mirror.SumdbKey(), "--data-dir", data)
		start := time.Now()
		if status, text := p.Command(b.Context(), "import", dir); status != 0 {
			b.Fatal(text)
		}
		b.ReportMetric(time.Since(start).Seconds(), "s/import")
		b.ReportMetric(awaitRelease(b, data, 0, 30*time.Minute).Seconds(), "s/release")
		p.Stop()
	}
}
