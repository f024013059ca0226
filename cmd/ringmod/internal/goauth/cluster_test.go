package goauth

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// startGateway starts a gateway that issues tokens of the form CLUSTER/SUBJECT, and accepts those of its cluster.
func (w *workstation) startGateway(cluster string, listed ...string) *httptest.Server {
	s := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		var request oidc.ExchangeRequest
		_ = json.NewDecoder(r.Body).Decode(&request)
		id, err := oidc.ParseUnverified(request.IDToken)
		switch sent := r.Header.Get("Authorization"); {
		case err == nil:
			result := oidc.ExchangeResponse{Token: cluster + "/" + id.Value("sub"), Expiry: id.Expiry}
			if request.ReadOnly {
				result.Token += fmt.Sprint("/read-only/", request.LifetimeSeconds)
			}
			_ = json.NewEncoder(out).Encode(result)
		case sent != "" && !strings.HasPrefix(sent, "Bearer "+cluster+"/"):
			out.WriteHeader(http.StatusUnauthorized)
		default:
			_ = json.NewEncoder(out).Encode(oidc.ClientResponse{Client: oidc.Client{Issuer: w.issuer.URL, ID: "cli"}, Reader: sent, Gateways: listed})
		}
	}))
	w.t.Cleanup(s.Close)
	return s
}

func (w *workstation) signInAt(address string, lifetime time.Duration) {
	w.t.Helper()
	w.gateway = address
	w.signIn(lifetime)
}

func (w *workstation) wantBearer(gateway, status, want string) {
	w.t.Helper()
	if got := w.bearer(gateway, status); got != want {
		w.t.Errorf("%s gets %q, want %q", gateway, got, want)
	}
}

func (w *workstation) wantAccounts(want int) {
	w.t.Helper()
	if files, err := accountFiles(w.Dir); len(files) != want || err != nil {
		w.t.Errorf("got the accounts %v, %v; want %d", files, err, want)
	}
}

// edit changes the account of the latest sign-in.
func (w *workstation) edit(change func(*account)) {
	w.t.Helper()
	file := fileFor(w.Dir, w.gateway)
	a, err := file.read()
	if err == nil {
		change(a)
		err = file.write(a)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// listedURL is a gateway that the tests name but never contact.
const listedURL = "https://127.0.0.1:1"

func TestLoginCoversOnlyTheValidHTTPSURLsOfTheOperator(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a", listedURL+"/", "http://127.0.0.1:2", "127.0.0.1:3", listedURL+"/';x", listedURL+"|direct").URL, time.Hour)
	w.edit(func(a *account) {
		if !slices.Equal(a.Listed, []string{listedURL}) {
			t.Errorf("the account lists %q", a.Listed)
		}
	})
	if got, want := w.output(listedURL, "404"), listedURL+"\n\nAuthorization: Bearer a/first\n\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := w.SignOut(t.Context(), []string{listedURL}); err != nil {
		t.Error(err)
	}
	w.wantAccounts(0)
}

func TestLoginAndRenewalUseAnyGatewayThatResponds(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	near := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) { out.WriteHeader(http.StatusBadGateway) }))
	t.Cleanup(near.Close)
	w.signInAt(near.URL+" | "+w.startGateway("a").URL, 0)
	w.wantBearer(near.URL, "", "a/renewed")
}

func TestSecondLoginToAClusterReplacesTheFirst(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	near := w.startGateway("a").URL
	w.signInAt(near, time.Hour)
	w.signInAt(w.startGateway("a").URL, time.Hour)
	w.wantAccounts(1)
	w.wantBearer(near, "", "a/first")
}

func TestLoginTakesAnotherClustersURLOnlyIfItWasTyped(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	var prompts strings.Builder
	w.Prompts = &prompts
	first, second := w.startGateway("a", listedURL).URL, w.startGateway("b", listedURL).URL
	w.signInAt(first, time.Hour)
	w.edit(func(a *account) { a.Listed = append(a.Listed, second) })
	w.signInAt(second, time.Hour)
	w.wantBearer(first, "", "a/first")
	w.wantBearer(listedURL, "", "a/first")
	w.wantBearer(second, "", "b/first")
	if out := w.output(second, ""); strings.Contains(out, listedURL) {
		t.Errorf("the second login covers the URL: %q", out)
	}
	if got := prompts.String(); !strings.Contains(got, "lists "+listedURL) || !strings.Contains(got, "no longer covers "+second) {
		t.Errorf("the conflicts were not reported:\n%s", got)
	}
}

func TestGatewaysOfTwoClustersCannotShareALogin(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.issuer.SetPerson(oidctest.Claims{"sub": "first"})
	if _, err := w.SignIn(t.Context(), w.startGateway("a").URL+"|"+w.startGateway("b").URL); err == nil {
		t.Error("the sign-in succeeded")
	}
	w.wantAccounts(0)
}

func TestOnlyA401ReplacesAValidToken(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a").URL, time.Hour)
	w.wantBearer(w.gateway, "404", "a/first")
	w.wantBearer(w.gateway, "401", "a/renewed")
	w.issuer.SetPerson(oidctest.Claims{"sub": "too-soon"})
	w.wantBearer(w.gateway, "401", "a/renewed")
}

func TestOlderGatewayGetsTheIDTokenAfterA401(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	older := w.gateway
	w.signInAt(w.startGateway("a").URL+"|"+older, time.Hour)
	w.wantIDToken(older, "401", "renewed")
}

func TestAccountOfAnOlderReleaseGetsASignInTokenButNoURLs(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a", listedURL).URL, time.Hour)
	w.edit(func(a *account) { *a = account{Client: a.Client, Credentials: a.Credentials, Gateway: a.Gateway} })
	w.wantBearer(w.gateway, "", "a/first")
	if file, _ := findAccount(w.Dir, listedURL); file != "" {
		t.Error("the account has learned a URL")
	}
}

func TestHangingProviderDelaysOnlyOneCommandAMinute(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	var requests atomic.Int32
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		<-r.Context().Done()
	}))
	t.Cleanup(hanging.Close)
	w.signInAt(w.startGateway("a").URL, 0)
	w.edit(func(a *account) { a.Issuer = hanging.URL })
	w.wantBearer(w.gateway, "", "a/first")
	w.edit(func(a *account) { a.Renewed = a.Renewed.Add(-retryEvery / 2) })
	w.wantBearer(w.gateway, "", "a/first")
	if got := requests.Load(); got != 1 {
		t.Errorf("the provider got %d requests, want 1", got)
	}
	w.edit(func(a *account) { a.Issuer, a.Renewed = w.issuer.URL, time.Now() })
	w.wantBearer(w.gateway, "401", "a/renewed")
}

func TestNetrcRescuesOnlyRequestsThatTheExpiredLoginWouldFail(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a").URL, 0)
	w.Netrc = writeNetrc(t, "machine "+strings.TrimPrefix(w.gateway, "http://")+" login u password p")
	w.issuer.SetDown(true)
	for token, rescue := range map[string]string{"a/in-grace": "", "refused": "\n\n" + w.gateway + "/m/@v/list\n\nAuthorization: Basic dTpw"} {
		w.edit(func(a *account) { a.Token = token })
		for _, status := range []string{"404", "401"} { // either may be the response to the netrc entry
			w.wantBearer(w.gateway, status, token+rescue)
		}
	}
}

func TestExchangeFollowsNoRedirect(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	t.Cleanup(other.Close)
	gateway := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
	t.Cleanup(gateway.Close)
	if _, err := exchangeAt(t.Context(), gateway.URL, oidc.ExchangeRequest{}, time.Minute); !hasStatus(err, http.StatusTemporaryRedirect) {
		t.Errorf("got %v", err)
	}
}

func TestPrintedTokenIsFreshAndReadOnlyOnRequest(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a").URL, time.Hour)
	for readOnly, want := range map[bool]string{true: "a/renewed/read-only/60\n", false: "a/renewed\n"} {
		var out, notes strings.Builder
		helper := Helper{Accounts: w.Dir, PrintToken: true, Lifetime: time.Minute, ReadOnly: readOnly, Getenv: w.Getenv, Notes: &notes}
		helper.Gateway = w.gateway
		if err := helper.Run(t.Context(), nil, nil, &out); err != nil || out.String() != want || !strings.Contains(notes.String(), "expires in") {
			t.Errorf("got %q, %q, %v; want %q", &out, &notes, err, want)
		}
		w.wantBearer(w.gateway, "", "a/renewed")
	}
}

func TestIDTokenIsNeverPrintedInPlaceOfAReadOnlyToken(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signIn(time.Hour)
	var out strings.Builder
	helper := Helper{Accounts: w.Dir, PrintToken: true, ReadOnly: true, Getenv: w.Getenv, Notes: &out}
	helper.Gateway = w.gateway
	for _, helper.Token = range []string{"", w.issuer.Token(nil)} {
		if err := helper.Run(t.Context(), nil, nil, &out); err == nil || out.Len() > 0 {
			t.Errorf("got %q, %v", &out, err)
		}
	}
}

func TestFirst401AfterAnOutageRenewsTheLogin(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a").URL, 0)
	w.issuer.SetDown(true)
	w.wantBearer(w.gateway, "401", "a/first")
	w.issuer.SetDown(false)
	w.wantBearer(w.gateway, "401", "a/renewed")
}

func TestRefusedRenewalIsNotRepeatedForEach401(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.signInAt(w.startGateway("a").URL, 0)
	w.issuer.SetPerson(nil)
	w.wantBearer(w.gateway, "401", "a/first")
	before := w.issuer.Requests()
	w.wantBearer(w.gateway, "401", "a/first")
	if got := w.issuer.Requests() - before; got != 0 {
		t.Errorf("the provider got %d more requests", got)
	}
}

func TestSeparateClustersBehindOneURLGetTheIDToken(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	servers := []*httptest.Server{w.startGateway("a"), w.startGateway("b")}
	var requests, step atomic.Int64
	balancer := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		servers[requests.Add(step.Load())%2].Config.Handler.ServeHTTP(out, r)
	}))
	t.Cleanup(balancer.Close)
	w.signInAt(balancer.URL, time.Hour)
	w.wantBearer(balancer.URL, "", "a/first")
	step.Store(1)
	w.wantIDToken(balancer.URL, "401", "renewed")
	w.edit(func(a *account) { a.Exchanged = time.Time{} })
	w.wantIDToken(balancer.URL, "", "renewed")
}
