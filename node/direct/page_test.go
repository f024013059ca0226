package direct_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// page returns a handler that serves the same page for every path.
func page(status int, contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

func html(body string) http.HandlerFunc { return page(http.StatusOK, "text/html; charset=utf-8", body) }

func redirectTo(url string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, url, http.StatusFound) }
}

// needGoToTrustTheServer skips a test in which the go command requests a page from a gitserver.
func needGoToTrustTheServer(t *testing.T) {
	t.Helper()
	if runtime.GOOS == "darwin" {
		t.Skip("the go command ignores SSL_CERT_FILE on macOS")
	}
}

// goListOrigin returns the Origin that the real go command reports for version, which has the form
// path@version, or nil if the command fails.
func goListOrigin(t *testing.T, s *gitserver.Server, version string) json.RawMessage {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-m", "-json", version)
	cmd.Dir = t.TempDir()
	cmd.Env = append(s.Env(), "PATH="+os.Getenv("PATH"), "HOME="+cmd.Dir, "GOPROXY=direct", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GIT_TERMINAL_PROMPT=0")
	out, err := cmd.Output()
	if err != nil {
		return nil
	}
	return originOf(t, out)
}

func originOf(t *testing.T, data []byte) json.RawMessage {
	t.Helper()
	var info struct{ Origin map[string]string }
	if err := json.Unmarshal(data, &info); err != nil {
		t.Fatal(err)
	}
	origin, _ := json.Marshal(info.Origin)
	return origin
}

// The pages are typical of site generators, code hosts and login portals. If the go command treats
// a page as a missing module, Fetch must return NotFound too: 'go get' tries the longest path first
// when it looks for a package's module, and any other error would stop the search.
func TestFetchInterpretsGoImportPagesAsTheGoCommandDoes(t *testing.T) {
	t.Parallel()
	needGoToTrustTheServer(t)
	const (
		lib, deep      = vanityLib + "@v1.0.0", "go.example.com/deep"
		tag            = `<meta name="go-import" content="go.example.com/lib git https://code.example.com/lib.git">`
		sub            = `<meta name="go-import" content="go.example.com/deep git https://code.example.com/mono.git go/deep">`
		code           = `<script>if (a < b && c) { x = '</' + y }</script>`
		exists, absent = cacheapi.Internal, cacheapi.NotFound
	)
	for _, tt := range []struct {
		name, version string
		page          http.HandlerFunc
		want          cacheapi.Reason
	}{
		{"govanityurls", lib, html("<!DOCTYPE html>\n<html>\n<head>\n<meta http-equiv=\"Content-Type\" content=\"text/html; charset=utf-8\"/>\n" + tag +
			"\n<meta name=\"go-source\" content=\"go.example.com/lib _ _ _\">\n</head>\n<body>\nNothing to see here\n</body>\n</html>"), exists},
		{"a 404 page with the tag", lib, page(http.StatusNotFound, "text/html", "<html><head>"+tag+"</head></html>"), exists},
		{"a script after the tag", lib, html("<html><head>" + tag + code + "</head></html>"), exists},
		{"tags of all modules", lib, html(tag + `<meta name="go-import" content="go.example.com/other git https://code.example.com/other.git">`), exists},
		{"a subdirectory", deep + "@v1.0.0", html(sub), exists},
		{"a major version in a subdirectory", deep + "/v2@v2.0.0", html(sub), exists},
		{"minified without quotes", lib, html(`<!doctype html><html><head><link rel=canonical href=https://go.example.com/lib/>` + tag), absent},
		{"a script before the tag", lib, html("<html><head>" + code + tag + "</head></html>"), absent},
		{"a tag in the body", lib, html("<html><body>" + tag + "</body></html>"), absent},
		{"the same tag twice", lib, html(tag + tag), absent},
		{"another charset", lib, html(`<?xml version="1.0" encoding="iso-8859-1"?>` + tag), absent},
		{"an unknown VCS", lib, html(`<meta name="go-import" content="go.example.com/lib pijul https://code.example.com/lib">`), absent},
		{"a repository without https://", lib, html(`<meta name="go-import" content="go.example.com/lib git code.example.com/lib">`), absent},
		{"a conflicting tag on the prefix page", vanityLib + "/v2@v2.0.0", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `<meta name="go-import" content="go.example.com/lib git https://code.example.com%s.git">`, r.URL.Path)
		}, absent},
		{"a parked domain", lib, html("<html><head><title>go.example.com is for sale</title></head><body></body></html>"), absent},
		{"a login page", lib, redirectTo("https://sso.example.com/login?go-get=1"), absent},
		{"a redirect to http", lib, redirectTo("http://go.example.com/lib?go-get=1"), absent},
		{"a server that rejects the query", lib, page(http.StatusBadRequest, "text/html", "<html></html>"), absent},
		{"a CDN error page", lib, page(522, "text/html", "<html><head><title>522</title></head></html>"), cacheapi.Broken},
		{"a challenge for browsers", lib, page(http.StatusForbidden, "text/html", "<html><head><title>Just a moment...</title></head></html>"), cacheapi.Denied},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, _ := vanityHost(t)
			s.Repo("code.example.com/mono").Commit(map[string]string{
				"go/deep/go.mod": "module " + deep + "\n", "go/deep/v2/go.mod": "module " + deep + "/v2\n",
			}, "go/deep/v1.0.0", "go/deep/v2.0.0")
			s.Answer("go.example.com", tt.page)
			s.Answer("sso.example.com", html("<html><head><title>Sign in</title></head></html>"))
			d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
			path, version, _ := strings.Cut(tt.version, "@")
			data, err := fetch(t, d, path+"/@v/"+version+".info")
			if want := goListOrigin(t, s, tt.version); (err == nil) != (want != nil) || err != nil && cacheapi.ReasonOf(err) != tt.want {
				t.Fatalf("got %s, %v, want reason %v; the go command reports %s", data, err, tt.want, want)
			} else if err != nil {
				return
			} else if got := originOf(t, data); !slices.Equal(got, want) {
				t.Errorf("got %s, but the go command reports %s", got, want)
			}
			s.Down("go.example.com")
			if got := mustFetch(t, d, path+"/@v/list"); got != version+"\n" {
				t.Errorf("with the vanity host down: got %q", got)
			}
		})
	}
}
