package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Each client keeps its connection open, as the go command does, and requests an uncached module.
func TestAllClientsAreServedDespiteALowOpenFileLimit(t *testing.T) {
	t.Parallel()
	const clients, files = 300, 128
	fake := upstreamtest.New(t)
	path := func(i int) string { return fmt.Sprintf("example.com/m%03d", i) }
	for i := range clients {
		fake.Add(upstreamtest.Module{Path: path(i), Version: "v1.0.0", Pad: 64 << 10})
	}
	p := harness.ServeFiles(t, files, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--log-level", "warn")
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			client := &http.Client{Transport: &http.Transport{}}
			t.Cleanup(client.CloseIdleConnections)
			for _, kind := range []string{"info", "mod", "zip"} {
				resp, err := client.Get(p.URL() + "/" + path(i) + "/@v/v1.0.0." + kind)
				if err != nil {
					t.Errorf("%s of client %d: %v", kind, i, err)
					return
				}
				text, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || resp.StatusCode != http.StatusOK {
					t.Errorf("%s of client %d: %d %.300s, %v", kind, i, resp.StatusCode, text, err)
				}
			}
		})
	}
	wg.Wait()
	systest.Eventually(t, "the file limit to be logged", func() bool { return strings.Contains(p.Log(), `"files":128`) })
	if status, text := p.Command(t.Context(), "status"); status != 0 {
		t.Errorf("status: %d %s", status, text)
	}
}
