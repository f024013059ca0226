package upstream_test

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	supported = "sumdb/sum.upstream.test/supported"
	lookup    = "sumdb/sum.upstream.test/lookup/example.com/!big@v1.0.0-!r!c1"
)

// The cases follow initBase in cmd/go. A and B are proxies that respond to requests for /supported
// with the given statuses, and F is a directory.
func TestSumdbSourceIsChosenAsInTheGoCommand(t *testing.T) {
	t.Parallel()
	tests := []struct {
		list, statuses string
		requests       string // requests made by two lookups, in order: A or B for /supported at that proxy, a or b for a lookup there, d for a lookup at the database itself
		reason         cacheapi.Reason
		text           string
	}{
		{"A,B", "200 200", "Aaa", 0, ""},
		{"A,B", "404 200", "ABbb", 0, ""},
		{"A,B", "410 404", "ABdd", 0, ""},
		{"A,direct", "404", "Add", 0, ""},
		{"A,off", "404", "Add", 0, ""},
		{"A,direct", "400", "Add", 0, ""},
		{"A,B", "403 404", "ABAB", cacheapi.Denied, "--sumdb"},
		{"direct", "", "dd", 0, ""},
		{"A,B", "500 200", "AA", cacheapi.Broken, "A says 500"},
		{"A|B", "500 200", "ABbb", 0, ""},
		{"A|B", "500 404", "ABAB", cacheapi.Broken, "A says 500"},
		{"A|direct", "500", "Add", 0, ""},
		{"A|off", "500", "AA", cacheapi.Broken, "A says 500"},
		{"off", "", "", cacheapi.NotCached, "upstream is off"},
		{"F,A", "200", "Aaa", 0, ""},
	}
	for _, test := range tests {
		t.Run(test.list+" "+test.statuses, func(t *testing.T) {
			t.Parallel()
			var trace syncBuffer
			db := upstreamtest.New(t, mods...)
			named := func(name string, s *upstreamtest.Server) string {
				return serve(t, func(w http.ResponseWriter, r *http.Request) {
					if strings.HasSuffix(r.URL.Path, "/supported") {
						name = strings.ToUpper(name)
					} else {
						name = strings.ToLower(name)
					}
					_, _ = trace.Write([]byte(name))
					s.ServeHTTP(w, r)
				})
			}
			replace := []string{"F", "file://" + os.TempDir()}
			for i, status := range strings.Fields(test.statuses) {
				name := "AB"[i : i+1]
				s := upstreamtest.New(t, mods...)
				if code := map[string]int{"400": 400, "403": 403, "404": 404, "410": 410, "500": 500}[status]; code != 0 {
					s.Fault(supported, upstreamtest.Fault{Status: code, Body: name + " says " + status})
				}
				replace = append(replace, name, named(name, s))
			}
			direct, err := url.Parse(named("d", db) + "/direct/" + db.SumdbName())
			if err != nil {
				t.Fatal(err)
			}
			c := client(t, upstream.Config{List: strings.NewReplacer(replace...).Replace(test.list)})
			for range 2 {
				resp, err := c.FetchSumdb(t.Context(), target.MustParse(lookup), direct, cacheapi.Options{})
				if test.text != "" {
					checkError(t, err, test.reason, test.text)
					continue
				}
				if err != nil {
					t.Fatal(err)
				}
				data := readAll(t, resp.Body)
				if !strings.Contains(data, "example.com/Big v1.0.0-RC1/go.mod h1:") {
					t.Errorf("lookup returned %q", data)
				}
			}
			if got := trace.String(); got != test.requests {
				t.Errorf("requests %q, want %q", got, test.requests)
			}
		})
	}
}

func TestFetchSumdbSupportsEveryEndpoint(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	c := client(t, upstream.Config{List: s.URL})
	for name, want := range map[string]string{
		supported:                        "",
		"sumdb/sum.upstream.test/latest": "go.sum database tree\n",
		lookup:                           "example.com/Big v1.0.0-RC1 h1:",
	} {
		if got, err := read(t, c, name); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	if got, err := read(t, c, "sumdb/sum.upstream.test/tile/8/0/000.p/1"); err != nil || len(got) != 32 {
		t.Errorf("tile: %d bytes, %v", len(got), err)
	}
	_, err := read(t, c, "sumdb/sum.upstream.test/lookup/example.com/none@v1.0.0")
	checkError(t, err, cacheapi.NotFound, "")
	if got := s.Count("/supported"); got != 1 {
		t.Errorf("%d requests for /supported, want 1", got)
	}
}

// There is no server; the dial error shows which port was used.
func TestSumdbIsContactedOverHTTPSByDefault(t *testing.T) {
	t.Parallel()
	c := client(t, upstream.Config{List: "direct", Timeouts: upstream.Timeouts{Retry: time.Millisecond}})
	_, err := read(t, c, "sumdb/sum.upstream.test/latest")
	checkError(t, err, cacheapi.Broken, "refusing to connect to sum.upstream.test:443")
}

func TestConcurrentLookupsCheckForSumdbSupportOnce(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	c := client(t, upstream.Config{List: s.URL})
	var wg sync.WaitGroup
	for range 30 {
		wg.Go(func() {
			if _, err := read(t, c, lookup); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := s.Count("/supported"); got != 1 {
		t.Errorf("%d requests for /supported, want 1", got)
	}
}

func TestFailingRouteToTheSumdbIsChosenAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, dial := inMemory(t)
		c := client(t, upstream.Config{List: s.URL, Dial: dial})
		s.Fault(lookup, upstreamtest.Fault{Status: http.StatusForbidden})
		for range 2 {
			_, _ = read(t, c, lookup)
			time.Sleep(11 * time.Second)
		}
		if got := s.Count("/supported"); got != 2 {
			t.Errorf("%d requests for /supported, want 2", got)
		}
	})
}

func TestLookupFallsThroughAPipeWhenTheChosenProxyFails(t *testing.T) {
	t.Parallel()
	for separator, wantFailure := range map[string]bool{"|": false, ",": true} {
		first, second := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...)
		c := client(t, upstream.Config{List: first.URL + separator + second.URL, Timeouts: upstream.Timeouts{Retry: time.Millisecond}})
		if _, err := read(t, c, lookup); err != nil {
			t.Fatal(err)
		}
		first.Fault(lookup, upstreamtest.Fault{Status: http.StatusInternalServerError})
		if _, err := read(t, c, lookup); (err != nil) != wantFailure {
			t.Errorf("separator %q: got error %v, want one: %v", separator, err, wantFailure)
		}
	}
}

func TestLookupsWaitOnlyOnceForAProxyThatHangsBeforeAPipe(t *testing.T) {
	t.Parallel()
	for name, isAbsent := range map[string]bool{"found at the next": false, "absent at the next": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				first, dialFirst := inMemory(t)
				next, dialNext := inMemory(t)
				c := fallbackClient(t, hostlimit.Config{},
					func(ctx context.Context) (net.Conn, error) { return dialFirst(ctx, "", "") },
					func(ctx context.Context) (net.Conn, error) { return dialNext(ctx, "", "") })
				if _, err := read(t, c, lookup); err != nil {
					t.Fatal(err)
				}
				first.Reset()
				first.Fault("sumdb/", upstreamtest.Fault{DelayHeader: time.Hour})
				if isAbsent {
					next.Fault(lookup, upstreamtest.Fault{Status: http.StatusNotFound})
				}
				for range 3 {
					if _, err := read(t, c, lookup); isAbsent {
						checkError(t, err, cacheapi.NotFound, "")
					} else if err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Minute)
				}
				if got := first.Requests(); len(got) != 1 {
					t.Errorf("the hanging proxy got %v, want one request", got)
				}
			})
		})
	}
}
