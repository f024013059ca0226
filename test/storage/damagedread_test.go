package storage

import (
	"bytes"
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

// largeZip exceeds the socket and gRPC buffers, so its end is still unread when a client has the header.
var largeZip = upstreamtest.Module{Path: "example.com/large", Version: "v1.0.0", Pad: 40 << 20}

const largeZipName = "example.com/large/@v/v1.0.0.zip"

// downloadWhileDamaged requests largeZip from an offset, corrupts the end of the copy in dataDir once the
// response has begun, and returns the body.
func downloadWhileDamaged(t *testing.T, p *harness.Process, dataDir string, zip []byte, offset int) ([]byte, error) {
	t.Helper()
	waitForCopy(t, dataDir, zip)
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
	f, err := os.OpenFile(filepath.Join(dataDir, "objects", largeZipName), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	at := len(zip) - 1000
	if _, err := f.WriteAt([]byte{^zip[at]}, int64(at)); err != nil {
		t.Fatal(err)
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

func TestServeReplacesZipDamagedDuringDownload(t *testing.T) {
	t.Parallel()
	fake, dir := upstreamtest.New(t), t.TempDir()
	fake.Add(largeZip)
	zip := fake.Zip(largeZip.Path, largeZip.Version)
	p := systest.ServeVerifying(t, fake, dir)
	if _, err := systest.Digest(t.Context(), p.URL()+"/"+largeZipName); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []int{0, 12345} {
		if got, err := downloadWhileDamaged(t, p, dir, zip, offset); err != nil || !bytes.Equal(got, zip[offset:]) {
			t.Fatalf("offset %d: got %d bytes that differ from the zip, %v", offset, len(got), err)
		}
	}

	// Without a source, the client gets a correct prefix and an error.
	waitForCopy(t, dir, zip)
	p.Stop()
	p = systest.ServeVerifying(t, upstreamtest.New(t), dir)
	if got, err := downloadWhileDamaged(t, p, dir, zip, 0); err == nil || !bytes.HasPrefix(zip, got) {
		t.Errorf("got %d of %d bytes and %v, want a correct prefix and an error", len(got), len(zip), err)
	}
}

func TestGatewayResumesZipDamagedDuringDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	fake.Add(largeZip)
	zip := fake.Zip(largeZip.Path, largeZip.Version)
	c, gateways := systest.StartCluster(t, fake, 2, 2)
	c.Place(fake, largeZip)
	// The second gateway has no spool, so it reads only as fast as its client. It prefers the first replica.
	dir := c.DataDir(c.Replicas("default", largeZipName)[0])
	for _, offset := range []int{0, 12345} {
		if got, err := downloadWhileDamaged(t, gateways[1], dir, zip, offset); err != nil || !bytes.Equal(got, zip[offset:]) {
			t.Fatalf("offset %d: got %d bytes that differ from the zip, %v", offset, len(got), err)
		}
		// A hedged request may have been served by the other replica; opening the file finds the damage too.
		if _, err := systest.Digest(t.Context(), gateways[1].URL()+"/"+largeZipName); err != nil {
			t.Fatal(err)
		}
	}
	waitForCopy(t, dir, zip)
}
