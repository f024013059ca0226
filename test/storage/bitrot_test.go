package storage

import (
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// bitrotTest holds a populated data directory for tests to corrupt, together with the original
// content of the objects in that directory.
type bitrotTest struct {
	fake   *upstreamtest.Server
	dir    string
	want   map[string]string // by target
	random *rand.Rand
}

const (
	bitrotBase   = "example.com/m/@v/v1.0.0"
	bitrotLookup = "sumdb/sum.upstream.test/lookup/example.com/m@v1.0.0"
	bitrotTile   = "sumdb/sum.upstream.test/tile/8/0/000.p/1"
	bitrotLatest = "sumdb/sum.upstream.test/latest"
	bitrotList   = "example.com/m/@v/list"
)

// newBitrotTest populates a data directory from an upstream with a checksum database. The zip is
// too large for a gateway's cache of small files, so with --zip-memory off it is always read from disk.
func newBitrotTest(t *testing.T) *bitrotTest {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	r := &bitrotTest{
		fake:   upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 512 << 10}),
		dir:    t.TempDir(),
		want:   map[string]string{},
		random: rand.New(rand.NewPCG(seed, 0)),
	}
	p := r.serve(t, r.dir, false)
	for _, name := range []string{bitrotBase + ".zip", bitrotBase + ".mod", bitrotBase + ".info", bitrotList, bitrotLookup, bitrotTile, bitrotLatest} {
		got, err := systest.Fetch(t, p.URL()+"/"+name)
		if err != nil || got.Status != http.StatusOK {
			t.Fatalf("filling %s: %d %q, %v", name, got.Status, got.Body, err)
		}
		r.want[name] = got.Body
	}
	p.Stop()
	for _, ext := range []string{".zip", ".mod", ".info"} {
		if got := r.onDisk(bitrotBase + ext); got != r.want[bitrotBase+ext] {
			t.Fatalf("the data directory has %d bytes of %s, want the %d that were served", len(got), ext, len(r.want[bitrotBase+ext]))
		}
	}
	return r
}

// serve starts a new process, with empty memory caches, on the data directory dir.
func (r *bitrotTest) serve(t *testing.T, dir string, offline bool) *harness.Process {
	t.Helper()
	flags := []string{"--data-dir", dir, "--sumdb", r.fake.SumdbKey(), "--log-level", "warn", "--upstream", r.fake.URL, "--zip-memory", "off"}
	if offline {
		flags = append(flags, "--offline")
	}
	return harness.Serve(t, flags...)
}

func (r *bitrotTest) file(name string) string {
	return filepath.Join(r.dir, "objects", filepath.FromSlash(name))
}

func (r *bitrotTest) onDisk(name string) string {
	data, _ := os.ReadFile(r.file(name))
	return string(data)
}

// flip flips a random bit of a file and returns the corrupt content.
func (r *bitrotTest) flip(t *testing.T, path string) (bad string) {
	t.Helper()
	return r.flipWhere(t, path, func(byte) bool { return true })
}

// flipWhere flips one bit of a random byte that satisfies match, and returns the corrupt content.
// Like a failing disk, it changes the file in place and preserves its modification time.
func (r *bitrotTest) flipWhere(t *testing.T, path string, match func(byte) bool) (bad string) {
	t.Helper()
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	data, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	at := r.random.IntN(len(data))
	for !match(data[at]) {
		at = r.random.IntN(len(data))
	}
	data[at] ^= 1 << r.random.IntN(8)
	if _, err := f.WriteAt(data[at:at+1], int64(at)); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, time.Time{}, before.ModTime()); err != nil {
		t.Fatal(err)
	}
	t.Logf("flipped a bit at %d of %d in %s", at, len(data), filepath.Base(path))
	return string(data)
}

// wantCorrect checks that p serves the original content of the named object.
func (r *bitrotTest) wantCorrect(t *testing.T, p *harness.Process, name string) {
	t.Helper()
	got, err := systest.Fetch(t, p.URL()+"/"+name)
	if err != nil || got.Status != http.StatusOK || got.Body != r.want[name] {
		t.Errorf("%s: %d, %d bytes %.80q, %v, want the original %d bytes", name, got.Status, len(got.Body), got.Body, err, len(r.want[name]))
	}
}

// wantCorrectOrMissing checks that an offline process either serves the original content of the
// named object or responds with 404 or 503.
func (r *bitrotTest) wantCorrectOrMissing(t *testing.T, p *harness.Process, name string) (status int) {
	t.Helper()
	got, err := systest.Fetch(t, p.URL()+"/"+name)
	missing := got.Status == http.StatusNotFound || got.Status == http.StatusServiceUnavailable
	if err != nil || !missing && (got.Status != http.StatusOK || got.Body != r.want[name]) {
		t.Errorf("%s offline: %d, %d bytes %.80q, %v, want 404, 503 or the original content", name, got.Status, len(got.Body), got.Body, err)
	}
	return got.Status
}

// wantQuarantined checks that the corrupt copy of the named object is in the quarantine directory.
func (r *bitrotTest) wantQuarantined(t *testing.T, name, bad string) {
	t.Helper()
	suffix := strings.ReplaceAll(name, "/", "%2f")
	for _, file := range systest.FilesBelow(t, filepath.Join(r.dir, "quarantine")) {
		if data, err := os.ReadFile(file); err == nil && string(data) == bad && strings.HasSuffix(file, suffix) {
			return
		}
	}
	t.Errorf("the corrupt copy of %s is not quarantined: %v", name, systest.FilesBelow(t, filepath.Join(r.dir, "quarantine")))
}

// wantRepaired checks that the named object was fetched from upstream once, and waits until its
// file on disk is correct.
func (r *bitrotTest) wantRepaired(t *testing.T, name string) {
	t.Helper()
	if got := r.fake.Count(name); got != 1 {
		t.Errorf("upstream requests for %s after the corruption was detected: %d, want 1", name, got)
	}
	systest.Eventually(t, "the original content of "+name+" on the disk", func() bool { return r.onDisk(name) == r.want[name] })
}

// The test flips a bit in each kind of immutable file while the process is stopped. An offline
// process must not serve the file, and an online one must repair it.
func TestFileCorruptedAtRestIsQuarantinedAndRepaired(t *testing.T) {
	t.Parallel()
	rounds := 20
	if suite.Short() {
		rounds = 1
	}
	for _, name := range []string{bitrotBase + ".zip", bitrotBase + ".mod", bitrotBase + ".info", bitrotLookup, bitrotTile} {
		t.Run(strings.ReplaceAll(name, "/", "_"), func(t *testing.T) {
			t.Parallel()
			r := newBitrotTest(t)
			for round := range rounds {
				bad := r.flip(t, r.file(name))
				if round%2 == 0 {
					p := r.serve(t, r.dir, true)
					if status := r.wantCorrectOrMissing(t, p, name); status == http.StatusOK {
						t.Errorf("%s offline: got 200 although the only copy is corrupt", name)
					}
					p.Stop()
				}
				r.fake.Reset()
				p := r.serve(t, r.dir, false)
				r.wantCorrect(t, p, name)
				r.wantQuarantined(t, name, bad)
				r.wantRepaired(t, name)
				p.Stop()
				p = r.serve(t, r.dir, true)
				r.wantCorrect(t, p, name)
				p.Stop()
			}
		})
	}
}

// The test flips a bit in a zip that the process has just verified and served.
func TestZipCorruptedAfterServingIsQuarantinedAndRepaired(t *testing.T) {
	t.Parallel()
	rounds := 100
	if suite.Short() {
		rounds = 3
	}
	const name = bitrotBase + ".zip"
	r := newBitrotTest(t)
	p := r.serve(t, r.dir, false)
	for range rounds {
		r.wantCorrect(t, p, name)
		r.wantCorrect(t, p, name)
		bad := r.flip(t, r.file(name))
		r.fake.Reset()
		r.wantCorrect(t, p, name)
		r.wantQuarantined(t, name, bad)
		r.wantRepaired(t, name)
	}
	p.Stop()
	p = r.serve(t, r.dir, true)
	r.wantCorrect(t, p, name)
	r.flip(t, r.file(name))
	if status := r.wantCorrectOrMissing(t, p, name); status == http.StatusOK {
		t.Error("offline: got 200 although the only copy is corrupt")
	}
}

// The test flips a bit in index.db, before startup or while the process runs.
func TestNodeWithACorruptIndexServesCorrectContent(t *testing.T) {
	t.Parallel()
	rounds := 120
	if suite.Short() {
		rounds = 4
	}
	r := newBitrotTest(t)
	for round := range rounds {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(r.dir)); err != nil {
			t.Fatal(err)
		}
		offline, running := round%2 == 0, round%4 < 2
		index := filepath.Join(dir, "index.db")
		var p *harness.Process
		if running {
			p = r.serve(t, dir, offline)
		}
		r.flipWhere(t, index, func(b byte) bool { return b != 0 || round%3 == 0 }) // prefer nonzero bytes, because most of the file is unused and zero
		if !running {
			p = r.serve(t, dir, offline)
		}
		r.readAll(t, p, offline)
		p.Stop()
		p = r.serve(t, dir, offline) // restart with the index that the first process left
		r.readAll(t, p, offline)
		p.Stop()
	}
}

// readAll checks that p serves the original content of every object. An offline process may instead
// report an object as missing, unless it is the version's .info, .mod or .zip file.
func (r *bitrotTest) readAll(t *testing.T, p *harness.Process, offline bool) {
	t.Helper()
	for name := range r.want {
		if offline && !strings.HasPrefix(name, bitrotBase) {
			r.wantCorrectOrMissing(t, p, name)
		} else {
			r.wantCorrect(t, p, name)
		}
	}
}
