package proxy

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/note"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const knownRecord = "sumdb/" + systest.SumdbName + "/lookup/example.com/m@v1.0.0"

// cacheTwoVersions downloads v1.0.0 with a go command and then requests v1.1.0, so that the
// checksum database's tree has two records. Upstream lists no later version, and nothing is left to complete.
func cacheTwoVersions(t *testing.T, p *harness.Process, fake *upstreamtest.Server) {
	t.Helper()
	fake.Fault("example.com/m/@v/list", upstreamtest.Fault{Body: "v1.0.0\nv1.1.0\n"})
	wantVerifiedDownload(t, p, fake)
	fetchFiles(t, p, "@v/v1.1.0.info", "@v/v1.1.0.mod", "@v/v1.1.0.zip", "@v/list")
}

// wantVerifiedDownload checks that a go command with an empty module cache can download and verify
// v1.0.0.
func wantVerifiedDownload(t *testing.T, p *harness.Process, fake *upstreamtest.Server) {
	t.Helper()
	g := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+fake.SumdbKey(), "GONOSUMDB=", "GOPRIVATE=", "GONOPROXY=")
	if out, err := g.Run("mod", "download", "example.com/m@v1.0.0"); err != nil {
		t.Errorf("go mod download of v1.0.0: %v\n%s", err, out)
	}
}

// readObjects returns the content of each committed object in a data directory, by file name.
func readObjects(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	stored := map[string][]byte{}
	for _, file := range systest.FilesBelow(t, filepath.Join(dir, "objects")) {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		stored[file] = data
	}
	return stored
}

// The database returns corrupt tiles or a forked history. The node must report that, store none of
// the data and keep serving cached versions. Fetches must succeed again once the database is
// consistent.
func TestInconsistentChecksumDatabaseIsRejectedAndReported(t *testing.T) {
	t.Parallel()
	flip := func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	corrupt := func(fake *upstreamtest.Server) func() {
		fake.Fault("/tile/", upstreamtest.Fault{Corrupt: flip})
		return fake.Heal
	}
	fork := func(records int) func(*upstreamtest.Server) func() {
		return func(fake *upstreamtest.Server) func() { return fake.ForkSumdb(records) }
	}
	for _, test := range []struct {
		name, reason string
		tamper       func(*upstreamtest.Server) (undo func())
	}{
		{"corrupted tile", "altered", corrupt},
		{"fork that is older", "forked", fork(0)},
		{"fork of the same size", "forked", fork(1)},
		{"fork that is newer", "forked", fork(300)},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, systest.FourVersions()...)
			dir := t.TempDir()
			p := systest.ServeVerifying(t, fake, dir)
			cacheTwoVersions(t, p, fake)
			p.Stop() // commits pending writes
			before := readObjects(t, dir)
			p = systest.ServeVerifying(t, fake, dir)
			undo := test.tamper(fake)
			for _, name := range []string{"example.com/m/@v/v1.2.0.zip", "example.com/m/@v/v1.2.0.mod", "sumdb/" + systest.SumdbName + "/lookup/example.com/m@v1.2.0"} {
				got, err := systest.Fetch(t, p.URL()+"/"+name)
				if err != nil || got.Status != http.StatusBadGateway || !strings.Contains(got.Body, systest.SumdbName) {
					t.Errorf("%s: %d %q, %v, want 502 that names the database", name, got.Status, got.Body, err)
				}
			}
			wantVerifiedDownload(t, p, fake)
			if n := p.Metric(`ringmod_sumdb_refused_total{reason="` + test.reason + `"`); n == 0 {
				t.Errorf("ringmod_sumdb_refused_total does not count %q", test.reason)
			}
			systest.Eventually(t, "a line in the log", func() bool { return strings.Contains(p.Log(), "checksum database returned inconsistent data") })
			status, out, _ := harness.Run(t, nil, "status", "--addr", p.GRPC)
			if status != 1 || !strings.Contains(out, "\nfailing   Checksum database "+systest.SumdbName+" failed verification") || !strings.Contains(out, "("+test.reason+")") {
				t.Errorf("ringmod status: %d\n%s", status, out)
			}
			t.Logf("ringmod status: %s", systest.Tail(strings.TrimSpace(out), 1))
			p.Stop()
			if after := readObjects(t, dir); !maps.EqualFunc(before, after, bytes.Equal) {
				t.Errorf("stored files changed: %d now, %d before the database became inconsistent", len(after), len(before))
			}
			undo()
			p = systest.ServeVerifying(t, fake, dir)
			if got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/v1.2.0.zip"); err != nil || got.Status != http.StatusOK {
				t.Errorf("after the database recovered: %d %q, %v", got.Status, got.Body, err)
			}
		})
	}
}

// The database, or a cache in front of it, returns an outdated tree head. Clients must get the
// newest known head, and the node must report the problem.
func TestOutdatedChecksumTreeHeadIsRejectedAndReported(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	dir := t.TempDir()
	p := systest.ServeVerifying(t, fake, dir)
	latest := p.URL() + "/sumdb/" + systest.SumdbName + "/latest"
	cacheTwoVersions(t, p, fake)
	old, err := systest.Fetch(t, latest)
	if err != nil || old.Status != http.StatusOK {
		t.Fatalf("latest: %d %q, %v", old.Status, old.Body, err)
	}
	if got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/v1.2.0.zip"); err != nil || got.Status != http.StatusOK {
		t.Fatalf("v1.2.0: %d %q, %v", got.Status, got.Body, err)
	}
	p.Stop()
	fake.Fault("/latest", upstreamtest.Fault{Body: old.Body})
	p = systest.ServeVerifying(t, fake, dir, "--log-level", "warn")
	got, err := systest.Fetch(t, p.URL()+"/sumdb/"+systest.SumdbName+"/latest")
	if err != nil || got.Status != http.StatusOK || !strings.HasPrefix(got.Body, "go.sum database tree\n3\n") {
		t.Errorf("latest: %d %q, %v, want the tree of 3 records", got.Status, got.Body, err)
	}
	if n := p.Metric(`ringmod_sumdb_refused_total{reason="older"`); n != 1 {
		t.Errorf("%v older heads were counted, want 1", n)
	}
	systest.Eventually(t, "a line in the log", func() bool { return strings.Contains(p.Log(), "outdated tree head") })
	_, out, _ := harness.Run(t, nil, "status", "--addr", p.GRPC)
	if want := "tree head of 2 records, older than the known head of 3 records (older)"; !strings.Contains(out, want) {
		t.Errorf("ringmod status does not contain %q:\n%s", want, out)
	}
	wantVerifiedDownload(t, p, fake)
	if got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/v1.3.0.zip"); err != nil || got.Status != http.StatusOK {
		t.Errorf("a version that is not known yet: %d %q, %v", got.Status, got.Body, err)
	}
}

// secondDatabase starts a checksum database that has a record for every version, and returns its
// --sumdb value.
func secondDatabase(t *testing.T) string {
	t.Helper()
	signer, verifier, err := note.GenerateKey(rand.Reader, "sum.second.test")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(sumdb.NewServer(sumdb.NewTestServer(signer, func(path, version string) ([]byte, error) {
		return fmt.Appendf(nil, "%[1]s %[2]s h1:second\n%[1]s %[2]s/go.mod h1:second\n", path, version), nil
	})))
	t.Cleanup(server.Close)
	return verifier + " " + server.URL
}

// One of two databases is unreachable. Its cached records must still be served, and the other
// database must be unaffected.
func TestOnlyUncachedLookupsInAnUnreachableChecksumDatabaseFail(t *testing.T) {
	t.Parallel()
	fake, second := upstreamtest.New(t, systest.FourVersions()...), secondDatabase(t)
	dir := t.TempDir()
	p := systest.ServeVerifying(t, fake, dir, "--sumdb", second)
	cacheTwoVersions(t, p, fake)
	p.Stop()
	fake.Fault("/sumdb/", upstreamtest.Fault{Drop: true})
	p = systest.ServeVerifying(t, fake, dir, "--sumdb", second)
	wantVerifiedDownload(t, p, fake)
	for name, status := range map[string]int{
		knownRecord: http.StatusOK,
		"sumdb/" + systest.SumdbName + "/lookup/example.com/m@v1.3.0": http.StatusBadGateway,
		"sumdb/sum.second.test/lookup/example.com/other@v1.3.0":       http.StatusOK,
		"sumdb/sum.second.test/latest":                                http.StatusOK,
	} {
		if got, err := systest.Fetch(t, p.URL()+"/"+name); err != nil || got.Status != status {
			t.Errorf("%s: %d %q, %v, want %d", name, got.Status, got.Body, err, status)
		}
	}
}
