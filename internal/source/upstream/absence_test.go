package upstream_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

func TestImportUsesTheChecksumDatabaseOnlyForPublicRecordsThatItLacks(t *testing.T) {
	t.Parallel()
	for _, bundleErr := range []error{nil, upstream.ErrNotBrought, io.ErrUnexpectedEOF, &cacheapi.Error{Reason: cacheapi.NotFound}} {
		s := upstreamtest.New(t, mods...)
		db, err := url.Parse(s.URL + "/direct/" + s.SumdbName())
		if err != nil {
			t.Fatal(err)
		}
		o := cacheapi.Options{Purpose: purpose.Import, Import: &cacheapi.Import{Open: func(context.Context, target.Target) (io.ReadCloser, int64, error) { return http.NoBody, 0, bundleErr }}}
		for name, cfg := range map[string]upstream.Config{
			"public":              {List: s.URL},
			"offline":             {List: "off"},
			"private":             {List: s.URL, Private: "example.com/Big"},
			"private and proxied": {List: s.URL, Private: "example.com/Big", Unproxied: func(string) bool { return false }},
		} {
			before := len(s.Requests())
			resp, err := client(t, cfg).FetchSumdb(t.Context(), target.MustParse(lookup), db, o)
			if err == nil {
				_ = resp.Body.Close()
			}
			sent, want := len(s.Requests()) > before, name == "public" && errors.Is(bundleErr, upstream.ErrNotBrought)
			if sent != want || (err == nil) != (want || bundleErr == nil) {
				t.Errorf("%s, bundle error %v: got %v, sent = %v", name, bundleErr, err, sent)
			}
		}
	}
}

func TestFileIsMissingOnlyIfBothTheProxyAndVersionControlLackIt(t *testing.T) {
	t.Parallel()
	for _, status := range []int{400, 401, 403, 404, 405, 407, 410, 451, 500, 501} {
		s := upstreamtest.New(t)
		s.Fault(mod, upstreamtest.Fault{Status: status})
		for reason, lacks := range map[cacheapi.Reason]bool{
			cacheapi.NotFound: true, cacheapi.Gone: true,
			cacheapi.Internal: false, cacheapi.Denied: false, cacheapi.Busy: false, cacheapi.Broken: false, cacheapi.Slow: false,
		} {
			c := client(t, upstream.Config{List: s.URL + "|direct", VCS: &fakeVCS{err: &cacheapi.Error{Reason: reason}}})
			want := lacks && (status == http.StatusNotFound || status == http.StatusGone)
			if _, err := read(t, c, mod); err == nil || cacheapi.ReasonOf(err).Absent() != want {
				t.Errorf("%d and %v: got %v", status, reason, err)
			}
		}
	}
}
