package httpclient

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestMain lets the test binary act as a GOAUTH command, whose token changes after a rejection.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != "goauth" {
		os.Exit(m.Run())
	}
	token := "first"
	if len(os.Args) > 2 {
		token = "renewed"
	}
	fmt.Printf("https://gateway.test\n\nAuthorization: %s\n\n", token)
}

// recorder is an http.RoundTripper that responds with status, and records each request's credentials and body.
type recorder struct {
	status   int
	location string
	sent     []string
}

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(req.Body)
	r.sent = append(r.sent, req.Header.Get("Authorization")+":"+string(body))
	w := httptest.NewRecorder()
	if len(r.sent) == 1 {
		w.Header().Set("Location", r.location)
		w.WriteHeader(r.status)
	}
	return w.Result(), nil
}

func TestCredentialsReachOnlyTheHostThatGOAUTHNames(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	const gateway = "https://gateway.test/x"
	for name, tc := range map[string]struct {
		url, own, location string
		likeGo             bool
		status             int
		want               []string
	}{
		"named host":                   {url: gateway, status: 200, want: []string{"first:zip"}},
		"401 renews, with the body":    {url: gateway, status: 401, want: []string{"first:zip", "renewed:zip"}},
		"409 is final":                 {url: gateway, status: 409, want: []string{"first:zip"}},
		"404 renews like go":           {url: gateway, status: 404, want: []string{"first:zip", "renewed:zip"}},
		"own token has precedence":     {url: gateway, own: "own", status: 401, want: []string{"own:zip"}},
		"without TLS":                  {url: "http://gateway.test/x", status: 401, want: []string{":zip"}},
		"another port":                 {url: "https://gateway.test:8443/x", status: 401, want: []string{":zip"}},
		"another host":                 {url: "https://other.test/x", status: 401, want: []string{":zip"}},
		"redirect is returned":         {url: gateway, status: 307, location: "/y", want: []string{"first:zip"}},
		"own token stays on its host":  {url: gateway, own: "own", likeGo: true, status: 307, location: "https://sub.gateway.test/", want: []string{"own:zip", ":zip"}},
		"own token stays on its port":  {url: gateway, own: "own", likeGo: true, status: 307, location: "https://gateway.test:8443/", want: []string{"own:zip", ":zip"}},
		"own token stays on its https": {url: gateway, own: "own", likeGo: true, status: 307, location: "http://gateway.test/", want: []string{"own:zip"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, tc.url, strings.NewReader("zip"))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", tc.own)
			r := &recorder{status: tc.status, location: tc.location}
			if resp, err := New(Config{GOAUTH: `"` + self + `" goauth`, Transport: r, LikeGo: tc.likeGo}).Do(req); err == nil {
				resp.Body.Close()
			}
			if !slices.Equal(r.sent, tc.want) {
				t.Errorf("sent %q, want %q", r.sent, tc.want)
			}
		})
	}
}
