package goauth

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// workstation has a browser in which each sign-in succeeds immediately. Its gateway
// issues no sign-in tokens, like release 0.6.0, and refuses the subject "outsider".
type workstation struct {
	Login

	t       *testing.T
	issuer  *oidctest.Issuer
	gateway string
}

func newWorkstation(t *testing.T) *workstation {
	t.Helper()
	issuer := oidctest.Start(t)
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != oidc.ClientPath {
			http.NotFound(w, r)
			return
		}
		if token, err := oidc.ParseUnverified(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")); err == nil && token.Value("sub") == "outsider" {
			w.WriteHeader(http.StatusForbidden)
		} else if err == nil && token.Value("sub") == "late" {
			w.Header().Set("Date", token.Expiry.Add(2*time.Minute).UTC().Format(http.TimeFormat))
			http.Error(w, "expired: run 'ringmod login'", http.StatusUnauthorized)
			return
		}
		_ = json.NewEncoder(w).Encode(oidc.Client{Issuer: issuer.URL, ID: "cli"})
	}))
	t.Cleanup(gateway.Close)
	visit := func(page string) error {
		resp, err := gateway.Client().Get(page)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	return &workstation{t: t, issuer: issuer, gateway: gateway.URL, Login: Login{
		Dir: t.TempDir() + "/accounts", Out: io.Discard, Prompts: io.Discard, Getenv: func(string) string { return "" },
		Browser: func(page string) error {
			forged := httptest.NewRequest(http.MethodGet, page, nil).FormValue("redirect_uri") + "?state=other&code=other"
			return errors.Join(visit(forged), visit(page))
		},
	}}
}

// signIn gets a token with the subject "first" and the given lifetime. Renewed tokens have the subject "renewed".
func (w *workstation) signIn(lifetime time.Duration) {
	w.t.Helper()
	w.issuer.SetPerson(oidctest.Claims{"sub": "first", "exp": time.Now().Add(lifetime).Unix()})
	if _, err := w.SignIn(w.t.Context(), w.gateway+"/"); err != nil {
		w.t.Fatal(err)
	}
	w.issuer.SetPerson(oidctest.Claims{"sub": "renewed"})
}

// wantToken runs 'ringmod auth --print-token'. An empty subject means that it must fail.
func (w *workstation) wantToken(subject string) {
	w.t.Helper()
	helper := Helper{Accounts: w.Dir, PrintToken: true, Getenv: w.Getenv, Notes: io.Discard}
	helper.Gateway = w.gateway
	var out strings.Builder
	err := helper.Run(w.t.Context(), nil, nil, &out)
	token, _ := oidc.ParseUnverified(strings.TrimSpace(out.String()))
	if (err != nil) != (subject == "") || err == nil && token.Value("sub") != subject {
		w.t.Errorf("got %v, %v; want the subject %q", token, err, subject)
	}
}

// output returns what the go command gets, after a response with the given status if that is not empty.
func (w *workstation) output(gateway, status string) string {
	w.t.Helper()
	var failed failedRequest
	if status != "" {
		failed = failedRequest{gateway + "/m/@v/list", strings.NewReader("HTTP/1.1 " + status + "\n\n")}
	}
	var out strings.Builder
	if err := (&Helper{Accounts: w.Dir, Netrc: w.Netrc}).runAccount(w.t.Context(), gateway, failed, &out); err != nil {
		w.t.Error(err)
	}
	return out.String()
}

func (w *workstation) bearer(gateway, status string) string {
	w.t.Helper()
	_, token, _ := strings.Cut(w.output(gateway, status), "Bearer ")
	return strings.TrimSpace(token)
}

func (w *workstation) wantIDToken(gateway, status, subject string) {
	w.t.Helper()
	if token, err := oidc.ParseUnverified(w.bearer(gateway, status)); err != nil || token.Value("sub") != subject {
		w.t.Errorf("got %v, %v; want the subject %q", token, err, subject)
	}
}

func TestSignInWorksWithAndWithoutABrowserUntilSignOut(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	for _, addresses := range [][]string{{w.gateway}, nil} {
		w.signIn(time.Hour)
		w.wantIDToken(w.gateway, "", "first")
		if err := w.SignOut(t.Context(), addresses); err != nil || w.issuer.Grants() != 0 {
			t.Errorf("signing out: %v, with %d valid grants", err, w.issuer.Grants())
		}
		w.wantToken("")
		w.Browser = nil
	}
}

func TestConcurrentCommandsShareOneRenewal(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signIn(0)
	before := w.issuer.Requests()
	var commands sync.WaitGroup
	for range 16 {
		commands.Go(func() { w.wantIDToken(w.gateway, "", "renewed") })
	}
	commands.Wait()
	if got := w.issuer.Requests() - before; got != 2 {
		t.Errorf("the provider got %d requests, want one for its configuration and one for a token", got)
	}
}

func TestValidTokenIsUsedWhileTheProviderIsDown(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signIn(renewBefore - time.Second)
	w.issuer.SetDown(true)
	w.wantToken("first")
}

func TestRemovedPersonGetsNoNewToken(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signIn(0)
	w.issuer.SetPerson(nil)
	w.wantToken("")
}

func TestRefusedSignInKeepsTheEarlierAccount(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signIn(time.Hour)
	w.issuer.SetPerson(oidctest.Claims{"sub": "outsider"})
	if _, err := w.SignIn(t.Context(), w.gateway); err == nil {
		t.Error("the sign-in succeeded")
	}
	w.wantIDToken(w.gateway, "", "first")
}

func TestSignInNamesTheClockIfANewTokenHasExpired(t *testing.T) {
	t.Parallel()
	for where, claims := range map[string]oidctest.Claims{"here": {"sub": "first", "exp": 1}, "at the gateway": {"sub": "late"}} {
		w := newWorkstation(t)
		w.issuer.SetPerson(claims)
		_, err := w.SignIn(t.Context(), w.gateway)
		if err == nil || !strings.Contains(err.Error(), "clock") || strings.Contains(err.Error(), "ringmod login") {
			t.Errorf("%s: got %v, want an error that names the clock, and does not advise another sign-in", where, err)
		}
	}
}
