package upstream_test

import (
	"context"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// The cases follow TryProxies in cmd/go. In each GOPROXY list, A, B and C stand for proxies that
// return the given statuses, F for an empty directory, and M for a missing directory.
func TestGOPROXYListFallsThroughLikeTheGoCommand(t *testing.T) {
	t.Parallel()
	tests := []struct {
		list, statuses string // statuses of A, B, C
		requested      string
		reason         cacheapi.Reason // expected reason; ignored if the text field is empty, which means success
		text           string
	}{
		{"A,B", "200 200", "A", 0, ""},
		{"A,B", "404 200", "AB", 0, ""},
		{"A,B", "410 200", "AB", 0, ""},
		{"A|B", "404 200", "AB", 0, ""},
		{"A,B", "500 200", "A", cacheapi.Broken, "500"},
		{"A|B", "500 200", "AB", 0, ""},
		{"A|B", "403 200", "AB", 0, ""},
		{"A,B", "403 200", "A", cacheapi.Denied, "403"},
		{"A,B", "404 404", "AB", cacheapi.NotFound, "B says 404"},
		{"A,B", "410 404", "AB", cacheapi.Gone, "A says 410"},
		{"A,B", "404 410", "AB", cacheapi.Gone, "B says 410"},
		{"A,B", "404 500", "AB", cacheapi.Broken, "500"},
		{"A|B", "500 404", "AB", cacheapi.Broken, "A says 500"},
		{"A|B", "403 500", "AB", cacheapi.Broken, "B says 500"},
		{"A|B", "500 403", "AB", cacheapi.Denied, "B says 403"},
		{"A|B,C", "500 404 404", "ABC", cacheapi.Broken, "A says 500"},
		{"A|B,C", "500 403 200", "AB", cacheapi.Denied, "B says 403"},
		{"A|B,C", "500 404 200", "ABC", 0, ""},
		{"A,off", "404", "A", cacheapi.NotFound, "A says 404"},
		{"A|off", "500", "A", cacheapi.Broken, "A says 500"},
		{"off", "", "", cacheapi.NotCached, "upstream is off"},
		{"", "", "", cacheapi.NotCached, "upstream is off"},
		{"off,A", "200", "", cacheapi.NotCached, "upstream is off"},
		{"direct", "", "", cacheapi.Broken, "requires a node"},
		{"direct,A", "200", "", cacheapi.Broken, "requires a node"},
		{"A,direct", "404", "A", cacheapi.NotFound, "A says 404 (\"direct\" was not tried)"},
		{"A,direct", "410", "A", cacheapi.Gone, "was not tried"},
		{"A,direct", "500", "A", cacheapi.Broken, "A says 500"},
		{"A|direct", "500", "A", cacheapi.Broken, "A says 500"},
		{"F,A", "200", "A", 0, ""},
		{"F,A", "404", "A", cacheapi.NotFound, "A says 404"},
		{"F", "", "", cacheapi.NotFound, "not found: " + mod},
		{"M,A", "200", "", cacheapi.Broken, "directory does not exist"},
		{"M|A", "200", "A", 0, ""},
		{" A , B ", "404 200", "AB", 0, ""},
		{"A,,B", "404 200", "AB", 0, ""},
	}
	dir := t.TempDir()
	for _, test := range tests {
		t.Run(test.list+" "+test.statuses, func(t *testing.T) {
			t.Parallel()
			var servers []*upstreamtest.Server
			replace := []string{"F", "file://" + dir, "M", "file:///nowhere/at/all"}
			for i, status := range strings.Fields(test.statuses) {
				name := "ABC"[i : i+1]
				s := upstreamtest.New(t, mods...)
				if code := map[string]int{"404": 404, "410": 410, "403": 403, "500": 500}[status]; code != 0 {
					s.Fault("", upstreamtest.Fault{Status: code, Body: name + " says " + status})
				}
				servers = append(servers, s)
				replace = append(replace, name, s.URL)
			}
			c := client(t, upstream.Config{List: strings.NewReplacer(replace...).Replace(test.list)})
			got, err := read(t, c, mod)
			if test.text != "" {
				checkError(t, err, test.reason, test.text)
			} else if err != nil || got != "module example.com/a\n" {
				t.Errorf("got %q, %v", got, err)
			}
			requested := ""
			for i, s := range servers {
				requested += strings.Repeat("ABC"[i:i+1], len(s.Requests()))
			}
			if requested != test.requested {
				t.Errorf("requests went to %q, want %q", requested, test.requested)
			}
		})
	}
}

func TestInvalidGOPROXYListIsRejectedWithoutLeakingSecrets(t *testing.T) {
	t.Parallel()
	tests := []struct{ list, want string }{
		{",", "no entries"},
		{" | ", "contains no entries"},
		{"https://ok.test,foo", "upstream entry 2 (foo): missing scheme"},
		{"/srv/proxy", "missing scheme"},
		{"ftp://host.test/x", "upstream entry 1 (ftp://host.test/…): scheme must be"},
		{"file://host/x", "only a path"},
		{"file:///x?y=secret", "only a path"},
		{"https://", "missing host"},
		{"https:/host.test", "missing host"},
		{"https://me:secret@ho st.test", "upstream entry 1 (https://ho st.test): not a valid URL"},
		{"https://me:secret%zz@host.test/a", "upstream entry 1 (https://host.test/…): not a valid URL"},
		{"https://me:se/cret@host.test/a", "upstream entry 1 (https://host.test/…): not a valid URL"},
		{"http://me:secret@host.test", "upstream entry 1 (http://host.test): credentials would be sent unencrypted: use https"},
	}
	for _, test := range tests {
		_, err := upstream.New(upstream.Config{List: test.list})
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "cret@") {
			t.Errorf("%q: %v, want %q", test.list, err, test.want)
		}
	}
}

func TestDisplayedProxyURLsOmitCredentialsAndPaths(t *testing.T) {
	t.Parallel()
	c := client(t, upstream.Config{List: "https://me:secret@a.test/secret/go | b.test:8443/?token=secret,http://me:secret@localhost/,file:///srv/go,direct,ignored"})
	got := strings.Join(c.Entries(), " ")
	want := "https://a.test/… https://b.test:8443/… http://localhost file:///srv/go direct"
	if got != want || c.Offline() {
		t.Errorf("got %s, want %s", got, want)
	}
	if c := client(t, upstream.Config{List: "off"}); !c.Offline() {
		t.Error("off is not offline")
	}
}

func TestPrivateModulePathsAreNotSentToProxiesByDefault(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	dir := t.TempDir()
	tests := []struct {
		list   string
		target string
		reason cacheapi.Reason
		text   string
	}{
		{"P", mod, cacheapi.Broken, "example.com/a from version control: this requires a node"},
		{"P|P", zip, cacheapi.Broken, "requires a node"},
		{"P,direct", list, cacheapi.Broken, "requires a node"},
		{"P,off", mod, cacheapi.NotCached, "upstream is off"},
		{"P,F", mod, cacheapi.NotFound, "was not tried"},
		{"F,P", "example.com/a/@latest", cacheapi.NotFound, "was not tried"},
		{"P", "sumdb/" + s.SumdbName() + "/lookup/example.com/a@v1.0.0", cacheapi.Denied, "is private"},
	}
	for _, test := range tests {
		list := strings.NewReplacer("P", s.URL, "F", "file://"+dir).Replace(test.list)
		c := client(t, upstream.Config{List: list, Private: "other.test,example.com/a"})
		_, err := read(t, c, test.target)
		checkError(t, err, test.reason, test.text)
	}
	if got := s.Requests(); len(got) != 0 {
		t.Errorf("private module paths were sent upstream: %q", got)
	}
	c := client(t, upstream.Config{List: s.URL, Private: "example.com/a"})
	if _, err := read(t, c, "example.com/!big/@v/list"); err != nil {
		t.Errorf("a public module: %v", err)
	}
}

func TestOnlyPrivateModulesAreFetchedFromThePrivateUpstream(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		private string
		fault   int
		vcs     bool // whether version control is used
		reason  cacheapi.Reason
	}{
		{"P", 0, false, 0},
		{"P", 404, false, cacheapi.NotFound},
		{"P,direct", 404, true, 0},
		{"P,direct", 502, false, cacheapi.Broken},
		{"direct", 0, true, 0},
		{"off", 0, false, cacheapi.NotCached},
	} {
		public, own, v := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...), &fakeVCS{}
		if test.fault != 0 {
			own.Fault(mod, upstreamtest.Fault{Status: test.fault})
		}
		c := client(t, upstream.Config{List: public.URL, PrivateList: strings.ReplaceAll(test.private, "P", own.URL), Private: "example.com/a", VCS: v})
		_, err := read(t, c, mod)
		if e, _ := errors.AsType[*cacheapi.Error](err); (err != nil) != (test.reason != 0) || e != nil && e.Reason != test.reason {
			t.Errorf("%+v: %v", test, err)
		}
		if got := public.Requests(); len(got) > 0 || len(v.requests) > 0 != test.vcs {
			t.Errorf("%+v: the public proxy received %q, version control received %v", test, got, v.requests)
		}
		if _, err := read(t, c, "example.com/!big/@v/list"); err != nil || slices.ContainsFunc(own.Requests(), func(r string) bool { return strings.Contains(r, "big") }) {
			t.Errorf("%+v: a public module: %v, the private proxy received %q", test, err, own.Requests())
		}
	}
}

func TestFileURLUpstreamServesFilesAndClassifiesErrors(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	dir := filepath.Join(t.TempDir(), "a folder")
	put := func(name string, data []byte) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	put(zip, s.Zip("example.com/a", "v1.0.0"))
	put("example.com/!big/@v/v1.0.0-!r!c1.mod", s.Mod("example.com/Big", "v1.0.0-RC1"))
	put("example.com/a/@v/v1.1.0.info", make([]byte, 1<<20+1))
	put("example.com/a/@v/list/not-a-file", nil)
	put("example.com/b", nil)
	c := client(t, upstream.Config{List: (&url.URL{Scheme: "file", Path: dir}).String(), Private: "example.com"})
	if got, err := read(t, c, zip); err != nil || got != string(s.Zip("example.com/a", "v1.0.0")) {
		t.Errorf("zip: %d bytes, %v", len(got), err)
	}
	if got, err := read(t, c, "example.com/!big/@v/v1.0.0-!r!c1.mod"); err != nil || got != "module example.com/Big\n" {
		t.Errorf("escaped: %q, %v", got, err)
	}
	for name, want := range map[string]cacheapi.Reason{
		mod:                            cacheapi.NotFound,
		"example.com/b/@v/list":        cacheapi.NotFound,
		list:                           cacheapi.Broken,
		"example.com/a/@v/v1.1.0.info": cacheapi.Broken,
	} {
		_, err := read(t, c, name)
		e := checkError(t, err, want, "")
		if strings.TrimPrefix(e.Source, "file://") != dir && e.Source != "file:///"+dir { // Windows paths need the third slash
			t.Errorf("source %q", e.Source)
		}
	}
	resp, err := c.Fetch(t.Context(), target.MustParse(zip), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	again, err := c.Fetch(t.Context(), target.MustParse(zip), resp.Validators, cacheapi.Options{})
	if err != nil || !again.NotModified {
		t.Errorf("with its validators: %+v, %v", again, err)
	}
}

func TestReadFailsIfALocalUpstreamFileIsTruncated(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, zip)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("PK\x03\x04 and more"), 0o644); err != nil {
		t.Fatal(err)
	}
	c := client(t, upstream.Config{List: "file://" + dir})
	resp, err := c.Fetch(t.Context(), target.MustParse(zip), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := os.Truncate(path, 5); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 100)
	n, err := resp.Body.Read(buf)
	for err == nil {
		n, err = resp.Body.Read(buf)
	}
	checkError(t, err, cacheapi.Broken, "truncated")
	_ = n
}

func TestFetchReportsNotModifiedIfTheValidatorsMatch(t *testing.T) {
	t.Parallel()
	a, b := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...)
	only := client(t, upstream.Config{List: a.URL})
	first, err := only.Fetch(t.Context(), target.MustParse(list), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	first.Body.Close()
	tests := []struct {
		name string
		list string
		v    upstream.Validators
		want bool
	}{
		{"both", a.URL, first.Validators, true},
		{"etag", a.URL, upstream.Validators{ETag: first.ETag}, true},
		{"another etag", a.URL, upstream.Validators{ETag: `"x"`, LastModified: first.LastModified}, false},
		{"time", a.URL, upstream.Validators{LastModified: first.LastModified}, true},
		{"etag, two entries", a.URL + "," + b.URL, first.Validators, true},
		{"time, two entries", a.URL + "," + b.URL, upstream.Validators{LastModified: first.LastModified}, false},
	}
	for _, test := range tests {
		c := client(t, upstream.Config{List: test.list, PerHost: 1})
		for range 3 { // with PerHost 1, a leaked slot would block the next request
			resp, err := c.Fetch(t.Context(), target.MustParse(list), test.v, cacheapi.Options{})
			if err != nil || resp.NotModified != test.want {
				t.Fatalf("%s: %+v, %v, want NotModified %v", test.name, resp, err, test.want)
			}
			resp.Body.Close()
		}
	}
}

func TestFetchAndFetchSumdbRejectEachOthersTargets(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	c := client(t, upstream.Config{List: s.URL})
	_, err := c.Fetch(t.Context(), target.MustParse("sumdb/x.test/latest"), upstream.Validators{}, cacheapi.Options{})
	checkError(t, err, cacheapi.Malformed, "not a module file")
	_, err = c.FetchSumdb(context.Background(), target.MustParse(mod), nil, cacheapi.Options{}) //nolint:usetesting // no request is sent
	checkError(t, err, cacheapi.Malformed, "not a checksum database request")
}
