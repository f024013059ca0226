package forwarded_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ringmod/ringmod/gateway/forwarded"
)

func TestOnlyADirectRequestOverLoopbackIsLocal(t *testing.T) {
	t.Parallel()
	isLocal := func(edit func(*http.Request)) bool {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:8080/", nil)
		r.RemoteAddr = "127.0.0.1:50000"
		r.Header.Set("User-Agent", "Go-http-client/1.1")
		edit(r)
		return forwarded.IsLocal(r)
	}
	for host, want := range map[string]bool{
		"127.0.0.1": true, "127.0.0.2:8080": true, "localhost": true, "LocalHost.:8080": true, "[::1]:8080": true, "[::1]": true,
		"": false, "0.0.0.0:8080": false, "pages.test:8080": false, "localhost.pages.test": false, "127.0.0.1.pages.test:8080": false,
	} {
		if got := isLocal(func(r *http.Request) { r.Host = host }); got != want {
			t.Errorf("host %q: got %t", host, got)
		}
	}
	for peer, want := range map[string]bool{"[::1]:50000": true, "[::ffff:127.0.0.1]:50000": true, "192.0.2.1:50000": false, "@": false} {
		if got := isLocal(func(r *http.Request) { r.RemoteAddr = peer }); got != want {
			t.Errorf("peer %q: got %t", peer, got)
		}
	}
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-IP", "Via", "True-Client-IP", "X-Envoy-Internal"} {
		if isLocal(func(r *http.Request) { r.Header.Set(name, "127.0.0.1") }) {
			t.Errorf("a request with %s is local", name)
		}
	}
	if isLocal(func(r *http.Request) { r.ProtoMinor = 0 }) {
		t.Error("an HTTP/1.0 request is local")
	}
}
