package storage

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
)

// backdate removes the version ages from a bundle and sets the modification time of all its files
// to the given time. It returns the result both as a new tar file and as an unpacked directory.
func backdate(t *testing.T, bundle string, to time.Time) (file, dir string) {
	t.Helper()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(bundle)
	check(err)
	file, dir = filepath.Join(t.TempDir(), "backdated.tar"), t.TempDir()
	var out bytes.Buffer
	r, w := tar.NewReader(bytes.NewReader(data)), tar.NewWriter(&out)
	for h, err := r.Next(); !errors.Is(err, io.EOF); h, err = r.Next() {
		check(err)
		content, err := io.ReadAll(r)
		h.ModTime, h.PAXRecords = to, nil
		check(err, w.WriteHeader(h))
		_, err = w.Write(content)
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		check(err, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600), os.Chtimes(name, to, to))
	}
	check(w.Close(), os.WriteFile(file, out.Bytes(), 0o600))
	return file, dir
}

// weekOldVersions returns the versions of example.com/a that p lists as at least a week old.
func weekOldVersions(t *testing.T, p *harness.Process) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL()+"/-/age/7d/example.com/a/@v/list", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := p.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v", resp.Status, body, err)
	}
	return string(body)
}

func TestImportTakesVersionAgesFromTheBundleAndIgnoresFileTimes(t *testing.T) {
	t.Parallel()
	for name, database := range map[string]bool{"checksum database": true, "first-seen time": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			past := time.Now().AddDate(0, -1, 0)
			fake := upstreamtest.New(t,
				upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Time: past},
				upstreamtest.Module{Path: "example.com/a", Version: "v1.1.0", Time: past},
			)
			h1, err := upstreamtest.HashZip(fake.Zip("example.com/a", "v1.0.0"))
			if err != nil {
				t.Fatal(err)
			}
			// The exporting cluster saw v1.0.0 a month ago.
			key := "off"
			history := &ringmodv1.AgeEvidence{Sightings: []*ringmodv1.Sighting{{Module: "example.com/a", Version: "v1.0.0", H1: h1, Time: timestamppb.New(past)}}}
			if database {
				key = fake.SumdbKey()
				history = &ringmodv1.AgeEvidence{Trees: []*ringmodv1.TreeObservation{{Key: key, Size: 1, Time: timestamppb.New(past)}}}
			}
			outside := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", key, "--log-level", "error")
			wantCommand(t, outside, 0, " 0 failed", "warm", "example.com/a@v1.0.0")
			if _, err := ringmodv1.NewAgeServiceClient(outside.Conn()).ImportAges(t.Context(), &ringmodv1.ImportAgesRequest{Evidence: history}); err != nil {
				t.Fatal(err)
			}
			bundle := filepath.Join(t.TempDir(), "deps.tar")
			wantCommand(t, outside, 0, " 0 failed", "export", "-o", bundle, "example.com/a@v1.0.0", "example.com/a@v1.1.0")

			offline := func(dir string) *harness.Process {
				return harness.Serve(t, "--data-dir", dir, "--upstream", "off", "--offline", "--sumdb", key, "--log-level", "error")
			}
			file, dir := backdate(t, bundle, past)
			for _, source := range []string{file, dir} {
				data := t.TempDir()
				inside := offline(data)
				wantCommand(t, inside, 0, " 0 failed", "import", source)
				if got := weekOldVersions(t, inside); got != "" {
					t.Errorf("after importing %s, file times made %q appear a week old", source, got)
				}
				// The modules are already present, so this adds only their ages.
				wantCommand(t, inside, 0, " 0 failed", "import", bundle)
				inside.Stop()
				if got := weekOldVersions(t, offline(data)); got != "v1.0.0\n" {
					t.Errorf("after importing the bundle and restarting, the old versions are %q", got)
				}
			}
		})
	}
}

func TestBundleWithOtherContentForALostVersionIsRefusedEveryTime(t *testing.T) {
	t.Parallel()
	const version = "example.com/a@v1.0.0"
	in := t.TempDir()
	for _, name := range []string{"original", "changed"} {
		fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Files: map[string]string{"a.go": "package " + name}})
		p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error")
		wantCommand(t, p, 0, " 0 failed", "export", "-o", filepath.Join(in, name+".tar"), version)
	}
	offline := func() *harness.Process {
		return harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--offline", "--sumdb", "off", "--log-level", "error")
	}
	lost := offline()
	wantCommand(t, lost, 0, " 0 failed", "import", filepath.Join(in, "original.tar"))
	wantCommand(t, lost, 0, "", "backup", filepath.Join(in, "state"))
	lost.Stop()
	p := offline()
	wantCommand(t, p, 0, "", "restore", filepath.Join(in, "state"))
	for range 2 { // the ages in the bundle must not make its content known
		wantCommand(t, p, 1, " 1 failed", "import", filepath.Join(in, "changed.tar"))
	}
	wantCommand(t, p, 0, " 0 failed", "import", filepath.Join(in, "original.tar"))
}
