package storage

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// oldStore writes n module zips of about 256 KiB each to a directory in the GOPROXY layout. It
// returns the directory and the hashes of the zips.
func oldStore(t *testing.T, n int) (dir string, zips map[string][32]byte) {
	t.Helper()
	dir, zips = t.TempDir(), map[string][32]byte{}
	source := upstreamtest.New(t)
	for i := range n {
		m := upstreamtest.Module{Path: fmt.Sprintf("%s/m%d", []string{"corp.test", "example.com"}[i%2], i), Version: "v1.0.0", Pad: 256 << 10}
		source.Add(m)
		name, zip := m.Path+"/@v/v1.0.0.zip", source.Zip(m.Path, m.Version)
		zips[name] = sha256.Sum256(zip)
		if err := os.MkdirAll(filepath.Join(dir, m.Path, "@v"), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), zip, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir, zips
}

var smallOffline = []string{"--disk-limit", "4MiB", "--upstream", "off", "--private", "corp.test", "--private-upstream", "off"}

func TestImportLargerThanTheDiskLosesNothingIfThereIsAnArchive(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			dir, zips := oldStore(t, 160)
			c, archive := harness.NewCluster(t), "file://"+t.TempDir()
			for i := range nodes {
				c.StartServe(harness.Spec{Name: fmt.Sprint("n", i), Flags: append([]string{"--archive", archive}, smallOffline...)})
			}
			c.WaitConverged()
			wantImport(t, c.Member("n0"), dir, 0)
			for name, want := range zips {
				if got, err := systest.Digest(t.Context(), c.Member(fmt.Sprint("n", nodes-1)).URL()+"/"+name); err != nil || got != want {
					t.Errorf("%s: wrong content or error: %v", name, err)
				}
			}
			if list := getBody(t, c.Member("n0"), "corp.test/m0/@v/list"); list != "v1.0.0\n" {
				t.Errorf("the list of an evicted module is %q", list)
			}
		})
	}
}

func TestImportLargerThanTheDiskFailsIfThereIsNoArchive(t *testing.T) {
	t.Parallel()
	dir, _ := oldStore(t, 48)
	p := harness.Serve(t, append(slices.Clone(smallOffline), "--data-dir", t.TempDir(), "--sumdb", "off", "--disk-limit", "8MiB")...)
	for range 2 { // a second import must not evict the files of the first
		wantImport(t, p, dir, 1, "--disk-limit")
	}
	if evicted := p.Metric("ringmod_disk_evicted_objects_total"); evicted != 0 {
		t.Errorf("%v objects were evicted", evicted)
	}
}

func TestPurgeOfAPublishedVersionReportsAFailedArchiveDeletion(t *testing.T) {
	t.Parallel()
	bucket := archivetest.NewServer(t)
	p := harness.NewCluster(t).StartServe(harness.Spec{Name: "n", Flags: append([]string{"--archive", "s3://modules"}, smallOffline...), Env: bucket.Environ()})
	const version = "corp.test/lib@v1.0.0"
	run := func(want int, args ...string) string {
		t.Helper()
		status, out, stderr := harness.Run(t, nil, append(args, "--addr", p.GRPC, "--json")...)
		if status != want {
			t.Fatalf("%v: exit status %d, want %d\n%s%s", args, status, want, out, stderr)
		}
		return out
	}
	lib := t.TempDir()
	if err := os.WriteFile(filepath.Join(lib, "go.mod"), []byte("module corp.test/lib\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	run(0, "publish", lib, version)
	var preview struct{ Published []string }
	if err := json.Unmarshal([]byte(run(0, "purge", "--dry-run", version)), &preview); err != nil || !slices.Equal(preview.Published, []string{version}) {
		t.Errorf("the dry run names %q as published, %v", preview.Published, err)
	}
	run(1, "purge", version) // without a terminal, it needs --yes
	getBody(t, p, "corp.test/lib/@v/v1.0.0.mod")

	refuse := archivetest.Refuse(http.StatusForbidden)
	bucket.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodDelete && refuse(s, w, r)
	})
	var purged struct {
		Unconfirmed []string
		Held        struct{ Published []string }
	}
	if err := json.Unmarshal([]byte(run(1, "purge", "--yes", version)), &purged); err != nil || len(purged.Unconfirmed) != 1 || len(purged.Held.Published) != 1 {
		t.Errorf("the purge reports %+v, %v", purged, err)
	}
	run(1, "purge", "--lift", version)
	run(0, "purge", "--lift", "--force", version)
}
