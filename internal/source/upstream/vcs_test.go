package upstream_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// fakeVCS fakes version control. It returns err or, if err is nil, a fixed file.
type fakeVCS struct {
	upstream.VCS

	err      *cacheapi.Error
	requests []string
}

// Fetch implements upstream.Source.
func (v *fakeVCS) Fetch(_ context.Context, t target.Target, _ cacheapi.Options) (*upstream.Response, error) {
	v.requests = append(v.requests, t.String())
	if v.err != nil {
		return nil, v.err
	}
	return &upstream.Response{Body: io.NopCloser(strings.NewReader("vcs")), Size: 3, Source: "direct"}, nil
}

// When all GOPROXY entries fail, an error from version control has the same precedence as one from
// a proxy, except that ErrNoHost does not override a proxy's 404.
func TestVersionControlIsTriedOnlyWhenTheGoCommandWouldTryIt(t *testing.T) {
	t.Parallel()
	const tried = true
	no := func(reason cacheapi.Reason) *cacheapi.Error {
		return &cacheapi.Error{Reason: reason, Source: "direct", Text: "vcs says no"}
	}
	noHost := &cacheapi.Error{Reason: cacheapi.Broken, Source: "direct", Text: "vcs says no", Err: fmt.Errorf("dns: %w", upstream.ErrNoHost)}
	for _, test := range []struct {
		list, private string
		fault         upstreamtest.Fault
		vcs           *cacheapi.Error
		tried         bool
		reason        cacheapi.Reason // if this is zero and the text field is empty, the fetch must succeed
		text          string
	}{
		{"direct", "", upstreamtest.Fault{}, nil, tried, 0, ""},
		{"P,direct", "", upstreamtest.Fault{}, nil, !tried, 0, ""},
		{"P,direct", "", upstreamtest.Fault{Status: 404}, nil, tried, 0, ""},
		{"P,direct", "", upstreamtest.Fault{Status: 410}, no(cacheapi.NotFound), tried, cacheapi.Gone, ""},
		{"P,direct", "", upstreamtest.Fault{Status: 404}, no(cacheapi.Denied), tried, cacheapi.Denied, "vcs says no"},
		{"P,direct", "", upstreamtest.Fault{Status: 404}, noHost, tried, cacheapi.NotFound, "Not Found"},
		{"P,direct", "", upstreamtest.Fault{Status: 403}, nil, !tried, cacheapi.Denied, "403"},
		{"P|direct", "", upstreamtest.Fault{Status: 403}, nil, tried, 0, ""},
		{"P|direct", "", upstreamtest.Fault{Status: 403}, noHost, tried, cacheapi.Broken, "vcs says no"},
		{"P|direct", "", upstreamtest.Fault{Status: 403}, no(cacheapi.NotFound), tried, cacheapi.Denied, "403"},
		{"direct", "", upstreamtest.Fault{}, noHost, tried, cacheapi.Broken, "vcs says no"},
		{"P", "example.com/a", upstreamtest.Fault{}, nil, tried, 0, ""}, // GOPRIVATE implies direct
		{"P,direct", "example.com/a", upstreamtest.Fault{}, no(cacheapi.NotFound), tried, cacheapi.NotFound, "vcs says no"},
		{"P,off", "example.com/a", upstreamtest.Fault{}, nil, !tried, cacheapi.NotCached, "off"},
	} {
		s := upstreamtest.New(t, mods...)
		if test.fault.Status != 0 {
			s.Fault(mod, test.fault)
		}
		v := &fakeVCS{err: test.vcs}
		c := client(t, upstream.Config{List: strings.ReplaceAll(test.list, "P", s.URL), Private: test.private, VCS: v})
		_, err := read(t, c, mod)
		name := fmt.Sprintf("%s, private %q, %d, %v", test.list, test.private, test.fault.Status, test.vcs)
		if (len(v.requests) > 0) != test.tried {
			t.Errorf("%s: version control received %v, want it to be tried: %v", name, v.requests, test.tried)
		}
		if test.text == "" && test.reason == 0 {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if e, ok := err.(*cacheapi.Error); !ok || e.Reason != test.reason || !strings.Contains(e.Text, test.text) { //nolint:errorlint // the error must not be wrapped
			t.Errorf("%s: got %v, want %v with %q", name, err, test.reason, test.text)
		}
		if test.private != "" && len(s.Requests()) > 0 {
			t.Errorf("%s: a private path was sent to the proxy: %q", name, s.Requests())
		}
	}
}

// optionsVCS records the options of the last fetch.
type optionsVCS struct {
	upstream.VCS

	got cacheapi.Options
}

func (v *optionsVCS) Fetch(_ context.Context, _ target.Target, o cacheapi.Options) (*upstream.Response, error) {
	v.got = o
	return &upstream.Response{Body: http.NoBody}, nil
}

func TestProxiesLackAFileOnlyIfTheyHaveReportedItsAbsence(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		status          int
		delegated, want bool
	}{
		{http.StatusNotFound, false, true},
		{http.StatusForbidden, false, false},
		{http.StatusNotFound, true, false}, // a delegated fetch skips the proxies
	} {
		s, v := upstreamtest.New(t), &optionsVCS{}
		s.Fault(mod, upstreamtest.Fault{Status: test.status})
		c := client(t, upstream.Config{List: s.URL + "|direct", VCS: v})
		_, err := c.Fetch(t.Context(), target.MustParse(mod), upstream.Validators{}, cacheapi.Options{Delegated: test.delegated})
		if err != nil || v.got.ProxiesLack != test.want {
			t.Errorf("%+v: got %+v, %v", test, v.got, err)
		}
	}
}
