package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// largeZip is larger than the socket and gRPC buffers, so the server has not yet read the end of
// the zip from disk when a client receives the response header.
var largeZip = upstreamtest.Module{Path: "example.com/large", Version: "v1.0.0", Pad: 40 << 20}

const largeZipName = "example.com/large/@v/v1.0.0.zip"

// downloadWhileDamaged requests largeZip, starting at offset. Once the response has begun, it
// corrupts the end of the copies in dataDirs. It returns the body.
func downloadWhileDamaged(t *testing.T, p *harness.Process, zip []byte, offset int, dataDirs ...string) ([]byte, error) {
	t.Helper()
	for _, dir := range dataDirs {
		waitForCopy(t, dir, zip)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL()+"/"+largeZipName, nil)
	if err != nil {
		t.Fatal(err)
	}
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	resp, err := p.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	for _, dir := range dataDirs {
		f, err := os.OpenFile(filepath.Join(dir, "objects", largeZipName), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		at := len(zip) - 1000
		_, err = f.WriteAt([]byte{^zip[at]}, int64(at))
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return io.ReadAll(resp.Body)
}

func waitForCopy(t *testing.T, dataDir string, zip []byte) {
	t.Helper()
	systest.Eventually(t, "an intact copy is stored", func() bool {
		stored, _ := os.ReadFile(filepath.Join(dataDir, "objects", largeZipName))
		return bytes.Equal(stored, zip)
	})
}

func TestStandaloneServerRefetchesAZipCorruptedDuringADownload(t *testing.T) {
	t.Parallel()
	fake, dir := upstreamtest.New(t), t.TempDir()
	fake.Add(largeZip)
	zip := fake.Zip(largeZip.Path, largeZip.Version)
	p := systest.ServeVerifying(t, fake, dir)
	if _, err := systest.Digest(t.Context(), p.URL()+"/"+largeZipName); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []int{0, 12345} {
		if got, err := downloadWhileDamaged(t, p, zip, offset, dir); err != nil || !bytes.Equal(got, zip[offset:]) {
			t.Fatalf("offset %d: got %d bytes that differ from the zip, %v", offset, len(got), err)
		}
	}

	// If upstream no longer has the zip, the client gets a correct prefix and an error.
	waitForCopy(t, dir, zip)
	p.Stop()
	p = systest.ServeVerifying(t, upstreamtest.New(t), dir)
	if got, err := downloadWhileDamaged(t, p, zip, 0, dir); err == nil || !bytes.HasPrefix(zip, got) {
		t.Errorf("got %d of %d bytes and %v, want a correct prefix and an error", len(got), len(zip), err)
	}
}

func TestGatewayResumesDownloadWhenStoredCopiesAreCorruptedMidway(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	fake.Add(largeZip)
	zip := fake.Zip(largeZip.Path, largeZip.Version)
	c, gateways := systest.StartCluster(t, fake, 2, 2)
	c.Place(fake, largeZip)
	// The second gateway has no spool, so it reads only as fast as its client. Either replica may
	// serve the zip, so the test corrupts both copies. The download then has to resume from a new
	// fetch.
	for _, offset := range []int{0, 12345} {
		if got, err := downloadWhileDamaged(t, gateways[1], zip, offset, c.DataDir("n1"), c.DataDir("n2")); err != nil || !bytes.Equal(got, zip[offset:]) {
			t.Fatalf("offset %d: got %d bytes that differ from the zip, %v", offset, len(got), err)
		}
	}
}
