package storage

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// largeZip is larger than the buffers of a new connection and of gRPC, so the server has not yet
// read the end of the zip while a client reads only its start.
var largeZip = upstreamtest.Module{Path: "example.com/large", Version: "v1.0.0", Pad: 16 << 20}

const (
	largeZipName = "example.com/large/@v/v1.0.0.zip"
	rangeStart   = 12345

	// The offsets at which tests damage a copy of largeZip, relative to a client that has paused.
	alreadyRead = 20_000
	pausedAt    = 30_000
	queued      = 40_000 // the server has sent it, or passed it to the kernel
	unsent      = 15 << 20
)

// damageTest is an upstream with largeZip, and the processes that serve it.
type damageTest struct {
	t       *testing.T
	fake    *upstreamtest.Server
	zip     []byte
	node    *harness.Process
	dataDir string
	front   *harness.Process // the same as node, unless there is a separate gateway
	tls     *tls.Config      // nil for plain HTTP
}

func newDamageTest(t *testing.T) *damageTest {
	t.Helper()
	fake := upstreamtest.New(t, largeZip)
	return &damageTest{t: t, fake: fake, zip: fake.Zip(largeZip.Path, largeZip.Version), dataDir: t.TempDir()}
}

// deployment describes the processes of a damageTest.
type deployment struct {
	separate, https bool
	nodeFlags       []string
	frontEnv        []string
}

// run runs test in parallel with plain HTTP and with HTTPS.
func (d deployment) run(t *testing.T, test func(*damageTest)) {
	t.Helper()
	for scheme, https := range map[string]bool{"http": false, "https": true} {
		t.Run(map[bool]string{false: "serve", true: "gateway"}[d.separate]+" "+scheme, func(t *testing.T) {
			t.Parallel()
			d := d
			d.https = https
			test(d.start(t))
		})
	}
}

// runBoth is like run, with "ringmod serve" and with a separate gateway.
func (d deployment) runBoth(t *testing.T, test func(*damageTest)) {
	t.Helper()
	for _, d.separate = range []bool{false, true} {
		d.run(t, test)
	}
}

func (d deployment) start(t *testing.T) *damageTest {
	t.Helper()
	x := newDamageTest(t)
	var frontFlags []string
	if d.https {
		cert, key := systest.Certificate(t)
		frontFlags, x.tls = []string{"--tls-cert", cert, "--tls-key", key}, &tls.Config{RootCAs: x509.NewCertPool()}
		if text, err := os.ReadFile(cert); err != nil || !x.tls.RootCAs.AppendCertsFromPEM(text) {
			t.Fatalf("reading the certificate: %v", err)
		}
	}
	nodeFlags := append([]string{"--data-dir", x.dataDir, "--upstream", x.fake.URL}, d.nodeFlags...)
	if !d.separate {
		x.node = harness.ServeEnv(t, d.frontEnv, slices.Concat(nodeFlags, frontFlags, []string{"--sumdb", x.fake.SumdbKey()})...)
		x.front = x.node
		return x
	}
	c := harness.NewCluster(t, "--sumdb", x.fake.SumdbKey())
	x.node = c.StartNode(harness.Spec{Name: "n1", Flags: nodeFlags})
	x.front = c.StartGateway(harness.Spec{Name: "g1", Flags: append(frontFlags, "--upstream", "off"), Env: d.frontEnv})
	c.WaitConverged()
	return x
}

// download is a response whose client has paused.
type download struct {
	t    *testing.T
	from int
	want []byte
	body io.Reader // includes the bytes before the pause
}

// begin requests largeZip on a new connection, as a range unless from is 0, and reads up to pausedAt.
func (x *damageTest) begin(from int) download {
	x.t.Helper()
	scheme := "http://"
	if x.tls != nil {
		scheme = "https://"
	}
	req, err := http.NewRequestWithContext(x.t.Context(), http.MethodGet, scheme+x.front.HTTP+"/"+largeZipName, nil)
	if err != nil {
		x.t.Fatal(err)
	}
	if from > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", from))
	}
	resp, err := (&http.Transport{TLSClientConfig: x.tls.Clone(), ForceAttemptHTTP2: true, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		x.t.Fatal(err)
	}
	x.t.Cleanup(func() { resp.Body.Close() })
	head := make([]byte, max(1, pausedAt-from))
	if n, err := io.ReadFull(resp.Body, head); err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		x.t.Fatalf("from %d: %s, %.200q, %v", from, resp.Status, head[:n], err)
	}
	return download{x.t, from, x.zip[from:], io.MultiReader(bytes.NewReader(head), resp.Body)}
}

// finish reads the rest, and returns the error that aborted the download, if any. It fails the test
// if the client received a wrong byte, or if an incomplete response ended without an error.
func (d download) finish() error {
	d.t.Helper()
	got, err := io.ReadAll(d.body)
	if !bytes.HasPrefix(d.want, got) || err == nil && len(got) != len(d.want) {
		d.t.Errorf("from %d: the client received wrong bytes (%d of %d, error: %v)", d.from, len(got), len(d.want), err)
	}
	return err
}

func wantComplete(downloads ...download) {
	for _, d := range downloads {
		d.t.Helper()
		if err := d.finish(); err != nil {
			d.t.Errorf("from %d: the download was aborted: %v", d.from, err)
		}
	}
}

// damage inverts the bytes at the given offsets of a copy of largeZip, and closes it.
func (x *damageTest) damage(f *os.File, offsets ...int) {
	x.t.Helper()
	defer f.Close()
	for _, at := range offsets {
		if _, err := f.WriteAt([]byte{^x.zip[at]}, int64(at)); err != nil {
			x.t.Fatal(err)
		}
	}
}

// stored waits until dataDir has an intact copy of largeZip, and opens it.
func (x *damageTest) stored(dataDir string) *os.File {
	x.t.Helper()
	path := filepath.Join(dataDir, "objects", largeZipName)
	systest.Eventually(x.t, "an intact copy is stored", func() bool {
		stored, _ := os.ReadFile(path)
		return bytes.Equal(stored, x.zip)
	})
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		x.t.Fatal(err)
	}
	x.t.Cleanup(func() { f.Close() })
	return f
}

func TestZipIsFetchedAgainIfItsOnlyCopyIsCorruptedBeforeOrDuringADownload(t *testing.T) {
	t.Parallel()
	deployment{frontEnv: systest.NoSpool}.runBoth(t, func(x *damageTest) {
		wantComplete(x.begin(0))
		for _, from := range []int{0, rangeStart} {
			x.damage(x.stored(x.dataDir), unsent)
			wantComplete(x.begin(from))

			file, paused := x.stored(x.dataDir), x.begin(from)
			x.damage(file, alreadyRead, queued, unsent)
			wantComplete(paused)
		}
		if got := x.fake.Count(".zip"); got < 5 {
			x.t.Errorf("upstream received %d requests for the zip, want one more for each of 4 corrupt copies", got)
		}
	})
}

func TestDownloadIsAbortedIfItsCorruptCopyCannotBeReplaced(t *testing.T) {
	t.Parallel()
	x := deployment{}.start(t)
	wantComplete(x.begin(0))
	file, paused := x.stored(x.dataDir), x.begin(0)
	x.fake.Remove(largeZip.Path, largeZip.Version)
	x.damage(file, queued, unsent)
	if paused.finish() == nil {
		t.Error("the download completed, so the test is ineffective")
	}
}

func TestGatewayResumesDownloadWhenStoredCopiesAreCorruptedMidway(t *testing.T) {
	t.Parallel()
	x := newDamageTest(t)
	c, gateways := systest.StartCluster(t, x.fake, 2, 2)
	c.Place(x.fake, largeZip)
	// The second gateway has no spool, so it reads only as fast as its client. Either replica may
	// serve the zip, so the test corrupts both copies. The download then has to resume from a new
	// fetch.
	x.front = gateways[1]
	for _, from := range []int{0, rangeStart} {
		first, second, paused := x.stored(c.DataDir("n1")), x.stored(c.DataDir("n2")), x.begin(from)
		x.damage(first, queued, unsent)
		x.damage(second, queued, unsent)
		wantComplete(paused)
	}
}
