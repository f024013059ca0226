package gatewayclient

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestTokenSourcesHavePrecedence(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		w.Header().Set("Sent", user+":"+password)
	}))
	defer server.Close()
	dir := t.TempDir()
	for name, text := range map[string]string{"netrc": "machine 127.0.0.1 login me password from-netrc\n", "token": "\ufefffrom-file\r\n", "empty": "\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("NETRC", filepath.Join(dir, "netrc"))
	withUser := strings.Replace(server.URL, "://", "://you:from-url@", 1)
	for _, tt := range []struct {
		flags        Flags
		goauth, want string
	}{
		{Flags{Gateway: withUser, TokenFile: filepath.Join(dir, "token"), Token: "from-env"}, "", "token:from-file"},
		{Flags{Gateway: withUser, Token: "from-env"}, "off", "token:from-env"},
		{Flags{Gateway: withUser}, "", "you:from-url"},
		{Flags{Gateway: server.URL}, "", "me:from-netrc"},
		{Flags{Gateway: server.URL}, "off", ":"},
		{Flags{Gateway: server.URL, TokenFile: filepath.Join(dir, "empty")}, "", "error"},
		{Flags{Gateway: strings.Replace(server.URL, "127.0.0.1", "localhost", 1)}, "", ":"},
	} {
		t.Setenv("GOAUTH", tt.goauth)
		got := "error"
		if c, err := Open(t.Context(), tt.flags, t.Logf); err == nil {
			resp, err := c.do(t.Context(), http.MethodGet, c.URL(), nil)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			got = resp.Header.Get("Sent")
		}
		if got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestOnlyGatewaysReceiveQueriesAndTokens(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.RequestURI() != "/sumdb/sum.golang.org/supported" || r.Header.Get("Authorization") != "" {
			t.Errorf("another proxy received %s with %v", r.URL, r.Header)
		}
	}))
	defer other.Close()
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Status", "ringmod; fwd=bypass")
		switch _, token, _ := r.BasicAuth(); {
		case token != "secret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/go/-/api/v1/uses":
			w.Write([]byte(`{"retention_days": 90, "newer_field": 1}`))
		default:
			http.Redirect(w, r, other.URL+r.URL.RequestURI(), http.StatusTemporaryRedirect)
		}
	}))
	defer gateway.Close()
	t.Setenv("NETRC", filepath.Join(t.TempDir(), "netrc"))

	t.Setenv("GOPROXY", other.URL+",off,"+gateway.URL)
	if _, err := Connect(t.Context(), Flags{Token: "secret"}, t.Logf); !errors.Is(err, ErrNoGateway) {
		t.Errorf("without a gateway before off: got %v", err)
	}
	if _, err := Connect(t.Context(), Flags{Gateway: other.URL}, t.Logf); err == nil {
		t.Error("--gateway accepted another proxy")
	}

	t.Setenv("GOPROXY", other.URL+"|"+gateway.URL+"/go/")
	c, err := Connect(t.Context(), Flags{Token: "secret"}, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	query, resp := map[string]string{"module": "corp.example.com/private"}, &ringmodv1.UsesResponse{}
	if err := c.Call(t.Context(), "uses", query, nil, resp); err != nil || resp.GetRetentionDays() != 90 {
		t.Errorf("got %v, %v", resp, err)
	}
	if err := c.Call(t.Context(), "moved", query, nil, resp); err == nil {
		t.Error("a redirect succeeded")
	}
}

func TestGatewayURLOmitsThePrefixesOfModuleRequests(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/-/age/7d": "", "/go/-/age/36h/": "/go", "/-/age/7d/cached-only": "", "/go/cached-only": "/go", "/age/7d": "/age/7d",
	} {
		if u, err := (Flags{Gateway: "https://go.example.com" + path}).URL(); err != nil || u.Path != want {
			t.Errorf("%s: got %v, %v; want the path %q", path, u, err, want)
		}
	}
}
