package upstream_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream"
)

func TestReceivedCountsCompressedBodiesAlsoOfFailures(t *testing.T) {
	t.Parallel()
	for status, text := range map[int]string{http.StatusOK: "module example.com/m\n", http.StatusNotFound: "not found: no such tag"} {
		var compressed bytes.Buffer
		zw := gzip.NewWriter(&compressed)
		_, _ = io.WriteString(zw, text)
		zw.Close()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			w.Header().Set("Content-Type", "text/plain")
			w.WriteHeader(status)
			w.Write(compressed.Bytes())
		}))
		t.Cleanup(server.Close)
		var received atomic.Int64
		got, err := read(t, client(t, upstream.Config{List: server.URL, Received: func(n int64) { received.Add(n) }}), "example.com/m/@v/v1.0.0.mod")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, text) || received.Load() != int64(compressed.Len()) {
			t.Errorf("status %d: got %q in %d bytes, want %q in %d", status, got, received.Load(), text, compressed.Len())
		}
	}
}
