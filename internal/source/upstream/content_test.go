package upstream_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

// A 200 response with implausible content, such as a login page, is a failure, so the next GOPROXY
// entry is tried only if the separator is "|".
func TestInvalidBodyInA200ResponseCountsAsAnUpstreamFailure(t *testing.T) {
	t.Parallel()
	const login = "<!doctype html><title>Sign in</title>"
	good := upstreamtest.New(t, mods...)
	for name, fault := range map[string]upstreamtest.Fault{
		"starting":     {Body: "starting\n"},
		"login page":   {Body: login, ContentType: "text/html"},
		"hidden login": {Body: login},
		"JSON":         {Body: `{"errors":[{"status":200}]}`, ContentType: "application/json"},
		"nothing":      {Body: " "},
	} {
		for _, target := range []string{list, mod, zip, "example.com/a/@latest", "example.com/a/@v/v1.0.0.info", "example.com/a/@v/main.info"} {
			if name == "nothing" && target == list {
				continue // an empty list is valid
			}
			s := upstreamtest.New(t, mods...)
			s.Fault("", fault)
			_, err := read(t, client(t, upstream.Config{List: s.URL + "," + good.URL}), target)
			if e := checkError(t, err, cacheapi.Broken, ""); e.Source != hostOf(t, s.URL) {
				t.Errorf("%s for %s: source %q, want %q", name, target, e.Source, hostOf(t, s.URL))
			}
			if target == "example.com/a/@v/main.info" {
				continue // the fallback server cannot resolve this query
			}
			if _, err := read(t, client(t, upstream.Config{List: s.URL + "|" + good.URL}), target); err != nil {
				t.Errorf("%s for %s, with a fallback after |: %v", name, target, err)
			}
		}
	}
}

func TestInvalidSumdbDataIsAttributedToTheProxy(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault("", upstreamtest.Fault{Body: "welcome\n"})
	for _, name := range []string{lookup, "sumdb/sum.upstream.test/latest"} {
		_, err := read(t, client(t, upstream.Config{List: s.URL}), name)
		if e := checkError(t, err, cacheapi.Broken, "checksum database sum.upstream.test: response is not valid checksum database data"); e.Source != hostOf(t, s.URL) {
			t.Errorf("source %q", e.Source)
		}
	}
}

func TestVersionListKeepsOnlyValidVersionsOfTheModule(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ path, body, want string }{
		{"example.com/a", "v1.0.0\nv4.0.0\nlatest\n", "v1.0.0\n"},
		{"example.com/a", "v1.0.0\r\n\r\n1.1.0\nv1.2\nrelease/v2\nv2.0.0+incompatible", "v1.0.0\r\nv1.2\nv2.0.0+incompatible"},
		{"example.com/a/v2", "v1.0.0\nv2.1.0\nv3.0.0\n", "v2.1.0\n"},
		{"gopkg.in/a.v1", "v1.0.0\nv2.1.0\n", "v1.0.0\n"},
		{"example.com/a", "v4.0.0\n", ""},
		{"example.com/a", "1.0.0\nrelease-2\n", ""},
		{"example.com/a", "v0.0.0-20200102030405-0123456789ab 2020-01-02T03:04:05Z\n", "v0.0.0-20200102030405-0123456789ab 2020-01-02T03:04:05Z\n"},
		{"example.com/a", "", ""},
	} {
		s := upstreamtest.New(t)
		s.Fault("", upstreamtest.Fault{Status: 200, Body: test.body + "\n"})
		got, err := read(t, client(t, upstream.Config{List: s.URL}), test.path+"/@v/list")
		if err != nil || strings.TrimRight(got, "\n") != strings.TrimRight(test.want, "\n") {
			t.Errorf("%s, %q: got %q, %v, want %q", test.path, test.body, got, err, test.want)
		}
	}
}

// serveFiles starts an upstream that serves static files under example.com/a/.
func serveFiles(t *testing.T, files map[string]string) (base string) {
	t.Helper()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, ok := files[strings.TrimPrefix(r.URL.Path, "/example.com/a/")]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "text/plain")
		_, _ = w.Write([]byte(body))
	})
}

func TestMissingOrInvalidLatestResponseIsDerivedFromTheVersionList(t *testing.T) {
	t.Parallel()
	const (
		old         = "v0.0.0-20210102030405-0123456789ab"
		recent      = "v0.0.0-20220102030405-0023456789ab"
		otherMajor  = `{"Version":"v4.0.0"}`
		synthesized = "module example.com/a\n"
		full        = "module example.com/a\n\ngo 1.20\n"
	)
	for name, test := range map[string]struct{ list, latest, mod, want string }{
		"highest release":                     {"v1.10.0\nv1.9.0\nv1.11.0-rc1\n", "", "", "v1.10.0"},
		"highest prerelease":                  {"v1.0.0-rc2\nv1.0.0-rc10\n", "", "", "v1.0.0-rc2"},
		"newest pseudo-version":               {old + "\n" + recent + "\n", "", "", recent},
		"newest by the list's timestamps":     {old + " 2023-01-01T00:00:00Z\n" + recent + " 2022-01-01T00:00:00Z\n", "", "", old},
		"incompatible, without go.mod":        {"v1.0.0\nv2.0.0+incompatible\nv3.0.0+incompatible\n", "", synthesized, "v3.0.0+incompatible"},
		"incompatible, with go.mod":           {"v1.0.0\nv2.0.0+incompatible\n", "", full, "v1.0.0"},
		"only incompatible":                   {"v2.0.0+incompatible\n", "", "", "v2.0.0+incompatible"},
		"@latest names another major version": {"v1.0.0\nv4.0.0\n", otherMajor, "", "v1.0.0"},
		"source supports @latest":             {"v1.0.0\nv1.1.0\n", `{"Version":"v1.0.0"}`, "", "v1.0.0"},
		"no versions":                         {"", "", "", ""},
	} {
		files := map[string]string{"@v/list": test.list, "@v/v1.0.0.mod": test.mod}
		if test.latest != "" {
			files["@latest"] = test.latest
		}
		info := `{"Version":"` + test.want + `","Time":"2020-01-01T00:00:00Z"}`
		if test.latest == "" || test.latest == otherMajor {
			files["@v/"+test.want+".info"] = info
		} else {
			info = test.latest
		}
		got, err := read(t, client(t, upstream.Config{List: serveFiles(t, files)}), "example.com/a/@latest")
		switch {
		case test.want == "":
			checkError(t, err, cacheapi.NotFound, "404")
		case err != nil || got != info:
			t.Errorf("%s: got %q, %v, want %q", name, got, err, info)
		}
	}
}

func TestLatestVersionAtAFileUpstreamIsDerivedFromTheVersionList(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"list": "v1.0.0\n", "v1.0.0.info": `{"Version":"v1.0.0"}`} {
		path := filepath.Join(dir, "example.com", "a", "@v", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := read(t, client(t, upstream.Config{List: "file://" + dir}), "example.com/a/@latest"); err != nil || got != `{"Version":"v1.0.0"}` {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestNotFoundResponseWithAFailureMessageCountsAsAnUpstreamFailure(t *testing.T) {
	t.Parallel()
	const unable = "\tfatal: unable to access 'https://github.com/a/b/': "
	good := upstreamtest.New(t, mods...)
	for text, isFailure := range map[string]bool{
		"not found: fetch timed out":                    true,
		"not found: example.com/a@v1.0.0: bad upstream": true,
		"not found: git fetch -f origin: exit status 128:\n" + unable + "Failed to connect to github.com port 443":      true,
		"not found: git fetch -f origin: exit status 128:\n" + unable + "The requested URL returned error: 503":         true,
		"not found: unrecognized import path: https fetch: Get \"https://a.test\": dial tcp 192.0.2.1:443: i/o timeout": true,
		"not found: example.com/a@v1.0.0: invalid version: unknown revision v1.0.0":                                     false,
		"not found: module github.com/a/timeout: no matching versions for query \"latest\"":                             false,
		"not found: fatal: could not read Username for 'https://github.com': terminal prompts disabled":                 false,
		"not found: unrecognized import path \"a.test/b\": https fetch: dial tcp: lookup a.test: no such host":          false,
		"not found: github.com/a/connection-refused/v2: go.mod has non-.../v2 module path at revision v2.0.0":           false,
		"410 Gone": false,
	} {
		for _, status := range []int{http.StatusNotFound, http.StatusGone} {
			s := upstreamtest.New(t, mods...)
			s.Fault("", upstreamtest.Fault{Status: status, Body: text})
			_, err := read(t, client(t, upstream.Config{List: s.URL}), mod)
			if got := !cacheapi.ReasonOf(err).Absent(); err == nil || got != isFailure {
				t.Errorf("%d %q: %v, want a failure: %v", status, text, err, isFailure)
			}
			if got := cacheapi.Details(err).PartlyAbsent; got != isFailure {
				t.Errorf("%d %q: PartlyAbsent is %v", status, text, got)
			}
			if _, err := read(t, client(t, upstream.Config{List: s.URL + "," + good.URL}), mod); err != nil {
				t.Errorf("%d %q: the next source was not tried: %v", status, text, err)
			}
		}
	}
	s, empty := upstreamtest.New(t, mods...), upstreamtest.New(t)
	s.Fault("", upstreamtest.Fault{Status: 404, Body: "not found: fetch timed out"})
	_, err := read(t, client(t, upstream.Config{List: s.URL + "," + empty.URL}), mod)
	if e := checkError(t, err, cacheapi.Broken, "404 Not Found: not found: fetch timed out"); e.Source != hostOf(t, s.URL) {
		t.Errorf("source %q", e.Source)
	}
}

func TestErrorQuotesTheMessageFromATextHTMLOrJSONBody(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ contentType, body, want string }{
		{"text/plain", "no license", "403 Forbidden: no license"},
		{"", "no license", "403 Forbidden: no license"},
		{"text/html", "<html><head><title>\n Blocked &amp; logged </title></head>…", "403 Forbidden: Blocked & logged"},
		{"text/html", "<html><title>403 Forbidden</title>", "403 Forbidden"},
		{"text/html", "<html><p>403", "403 Forbidden"},
		{"application/json", "{\n \"errors\": [{\n \"status\": 403,\n \"message\": \"policy \\\"P1\\\"\"}]}", `403 Forbidden: policy "P1"`},
		{"application/json", `{"error": {"code": 403, "message": "no license"}}`, "403 Forbidden: no license"},
		{"application/zip", "PK", "403 Forbidden"},
	} {
		base := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["Content-Type"] = []string{test.contentType}
			w.WriteHeader(http.StatusForbidden)
			_, _ = w.Write([]byte(test.body))
		})
		_, err := read(t, client(t, upstream.Config{List: base}), mod)
		if e := checkError(t, err, cacheapi.Denied, ""); e.Text != test.want {
			t.Errorf("%q as %q: got %q, want %q", test.body, test.contentType, e.Text, test.want)
		}
	}
}
