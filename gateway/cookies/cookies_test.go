package cookies_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/internal/auth/oidc"
)

var jar = cookies.Jar{Scheme: "https", Host: "go.test"}

// nextRequest returns a request with the cookies that a browser keeps after these responses.
func nextRequest(responses ...*httptest.ResponseRecorder) *http.Request {
	latest := map[string]*http.Cookie{}
	for _, w := range responses {
		for _, c := range cookiesOf(w) {
			latest[c.Name] = c
		}
	}
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	for _, c := range latest {
		if c.MaxAge >= 0 {
			r.AddCookie(c)
		}
	}
	return r
}

func cookiesOf(w *httptest.ResponseRecorder) []*http.Cookie {
	return (&http.Response{Header: w.Header()}).Cookies()
}

func TestCookiesAreHiddenFromScriptsOtherSitesAndOtherApplications(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		jar          cookies.Jar
		prefix, path string
		secure       bool
	}{
		{jar, "__Host-", "/", true},
		{cookies.Jar{Scheme: "https", Host: "tools.test", Path: "/go"}, "__Secure-", "/go", true},
		{cookies.Jar{Scheme: "http", Host: "localhost"}, "ringmod-", "/", false},
	} {
		w := httptest.NewRecorder()
		tt.jar.SetAttempt(w, cookies.Attempt{})
		if err := tt.jar.SetToken(w, "token"); err != nil {
			t.Fatal(err)
		}
		all := cookiesOf(w)
		if attempt, token := all[0], all[1]; attempt.MaxAge != 15*60 || token.MaxAge != 0 {
			t.Errorf("got %v and %v, want them to last for 15 minutes and until the browser quits", attempt, token)
		}
		for _, c := range all {
			hidden := c.HttpOnly && c.SameSite == http.SameSiteLaxMode && c.Secure == tt.secure
			scoped := strings.HasPrefix(c.Name, tt.prefix) && c.Path == tt.path && c.Domain == ""
			if !hidden || !scoped {
				t.Errorf("%v: got %v", tt.jar, c)
			}
		}
	}
}

func TestNewTokenReplacesEveryPartOfTheOldOne(t *testing.T) {
	t.Parallel()
	const longest = 19_000
	var responses []*httptest.ResponseRecorder
	for _, size := range []int{longest, 3800, 3801, 1, longest} {
		w, token := httptest.NewRecorder(), strings.Repeat("a", size)
		err := jar.SetToken(w, token)
		responses = append(responses, w)
		if got := jar.Token(nextRequest(responses...)); err != nil || got != token {
			t.Errorf("stored %d bytes, got %d, %v", size, len(got), err)
		}
	}
	w := httptest.NewRecorder()
	if jar.SetToken(w, strings.Repeat("a", longest+1)) == nil {
		t.Error("stored a token that does not fit")
	}
	jar.ClearToken(w)
	if left := nextRequest(append(responses, w)...).Cookies(); len(left) > 0 {
		t.Errorf("%d cookies remain after signing out", len(left))
	}
}

func TestAttemptCanBeTakenOnceAndOnlyWithItsState(t *testing.T) {
	t.Parallel()
	want := cookies.Attempt{Attempt: oidc.NewAttempt("https://go.test/callback"), Next: "/-/search"}
	set, taken := httptest.NewRecorder(), httptest.NewRecorder()
	jar.SetAttempt(set, want)
	for i := range 100 { // some of these states share the attempt's cookie
		if _, ok := jar.TakeAttempt(taken, nextRequest(set), fmt.Sprint(i)); ok {
			t.Errorf("took the attempt with the state %d", i)
		}
	}
	if got, ok := jar.TakeAttempt(taken, nextRequest(set, taken), want.State); !ok || got != want {
		t.Errorf("got %+v, %v, want %+v", got, ok, want)
	}
	for _, state := range []string{want.State, ""} {
		if _, ok := jar.TakeAttempt(taken, nextRequest(set, taken), state); ok {
			t.Errorf("took a second attempt with the state %q", state)
		}
	}
}
