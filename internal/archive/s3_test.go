package archive_test

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestReadsAcceptChargesOnlyIfConfigured(t *testing.T) {
	t.Setenv("AWS_REGION", "us-east-1")
	for _, want := range []string{"", "requester"} {
		var matching atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Amz-Request-Payer") == want {
				matching.Add(1)
			}
			w.WriteHeader(http.StatusForbidden)
		}))
		t.Cleanup(server.Close)
		t.Setenv("AWS_ENDPOINT_URL_S3", server.URL)
		t.Setenv("AWS_REQUEST_PAYER", want)
		s := open(t, bucketURL())
		_, _ = s.Open(t.Context(), "a")
		if _ = maps.Collect(s.List(t.Context(), "", "")); matching.Load() != 2 {
			t.Errorf("%d of 2 requests had the header %q", matching.Load(), want)
		}
	}
}
