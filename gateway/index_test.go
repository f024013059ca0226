package gateway_test

import (
	"context"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestIndexAcceptsCommonTimeFormatsAndRejectsBadQueries(t *testing.T) {
	t.Parallel()
	var gotSince int64
	g := newGateway(t, gateway.Config{Cache: newFakeCache(t), Index: func(_ context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
		gotSince = req.GetSince()
		return &ringmodv1.ModuleIndexResponse{}, nil
	}})
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC).UnixMicro()
	for query, want := range map[string]int64{
		"": 0, "since=": 0, "since=0001-01-01T00:00:00Z": 0, // pkgsite sends the zero time when its database is empty
		"since=2026-01-02T03:04:05Z": at, "since=2026-01-02T03:04:05.000007Z": at + 7, "since=2026-01-02T03:04:05.000007999Z": at + 7,
		"since=2026-01-02T05:04:05%2B02:00": at, "since=2026-01-02T05:04:05+02:00": at,
		"since=" + url.QueryEscape("2026-01-02 05:04:05+02:00"): at, "since=2026-01-02+05:04:05+02:00": at, // the format of 'date --rfc-3339=seconds'
		"since=2026-01-02": -1, "since=1767323045": -1, "limit=0": -1, "limit=-1": -1, "limit=9999": 0,
	} {
		gotSince = -1
		r := do(g, http.MethodGet, "/-/index?"+query)
		if _ = body(t, r); gotSince != want || (r.StatusCode == http.StatusOK) != (want >= 0) {
			t.Errorf("%s: got status %d and since=%d, want since=%d", query, r.StatusCode, gotSince, want)
		}
	}
}

func TestIndexRoutesForwardTheLimitAndThePrivateFlag(t *testing.T) {
	t.Parallel()
	var got *ringmodv1.ModuleIndexRequest
	g := newGateway(t, gateway.Config{
		Cache: newFakeCache(t), PublicURL: &url.URL{Scheme: "https", Host: "example.com", Path: "/go"},
		Index: func(_ context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
			got = req
			return &ringmodv1.ModuleIndexResponse{}, nil
		},
	})
	for path, private := range map[string]bool{"/-/index": false, "/-/index/private": true, "/index": false} {
		for _, prefix := range []string{"", "/go"} {
			got = nil
			r := do(g, http.MethodGet, prefix+path+"?limit=10&since=0001-01-01T00%3A00%3A00Z")
			if _ = body(t, r); r.StatusCode != http.StatusOK || got.GetLimit() != 10 || got.GetIncludePrivate() != private {
				t.Errorf("%s: got %d for %v, want include_private=%v", prefix+path, r.StatusCode, got, private)
			}
		}
	}
}

func TestUnavailableIndexIsNotAnEmptyOne(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Index: func(context.Context, *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy}
	}})
	if r := do(g, http.MethodGet, "/-/index"); r.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("got %d %q", r.StatusCode, body(t, r))
	}
}
