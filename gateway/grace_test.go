package gateway_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestGraceCoversOnlyReadsOfPublicModules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", "*,!example.com/excluded group=go admin publish=*,example.com/{repository},example.com/own/{sub}"))
		id, token := c.idToken(nil), c.signIn(nil)
		c.issuer.SetDown(true)
		time.Sleep(tokenLife)
		c.get(token, publicFile, 200)
		c.get(id, publicFile, 401)
		c.publish(token, 401)
		for _, path := range []string{
			privateFile, "/cached-only" + privateFile, "/sumdb/sum.golang.org/lookup/" + secretModule + "@v1.0.0",
			"/example.com/excluded/@v/list", "/example.com/own/published/@v/list",
		} {
			c.get(token, path, 401)
		}
		for _, path := range []string{"/-/api/v1/modules", "/-/index/private", "/-/vulndb", "/-/search", "/-/sign-in/client", "/"} {
			if got := c.get(token, path, 200); strings.Contains(got, "git.example.com") || strings.HasSuffix(got, "admin") {
				t.Errorf("%s: got %q", path, got)
			}
		}
		c.privateErr = errors.New("unknown")
		c.get(token, publicFile, 503)

		c.settings.SetTokens(peopleFile("grace-modules=all", allGrants))
		c.get(token, privateFile, 200)
		c.publish(token, 401)
		r := do(c.gateway, http.MethodGet, "/-/search", "Cookie", "ringmod-token-0="+token, "Sec-Fetch-Mode", "navigate")
		if got := body(t, r); got != "/-/search "+secretModule {
			t.Errorf("got %q, want the private module and no admin", got)
		}
	})
}

func TestGraceEndsAtItsLimitAndAfterRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		token := c.signIn(nil)
		time.Sleep(tokenLife)
		for _, want := range []int{401, 200, 401, 200} {
			c.issuer.SetDown(want == 200)
			before := c.issuer.Requests()
			for range 50 {
				c.get(token, publicFile, want)
			}
			if n := c.issuer.Requests() - before; n > 6 {
				t.Errorf("50 requests caused %d to the provider", n)
			}
			time.Sleep(5 * time.Second)
		}
		c.settings.SetTokens(peopleFile("grace=off", allGrants))
		c.get(token, publicFile, 401)
		c.settings.SetTokens(peopleFile("", allGrants))
		time.Sleep(24*time.Hour - 2*time.Minute)
		c.get(token, publicFile, 200)
		time.Sleep(time.Minute)
		c.get(token, publicFile, 401)
	})
}

func TestOnlyAnOutageStartsGrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		token := c.signIn(nil)
		respond := func(status int, text string) fault {
			return func(*http.Request) (*http.Response, error) {
				return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(text))}, nil
			}
		}
		fail := func(err error) fault { return func(*http.Request) (*http.Response, error) { return nil, err } }
		slow := func(r *http.Request) (*http.Response, error) {
			time.Sleep(4 * time.Second)
			return c.issuer.RoundTrip(r)
		}
		for i, tt := range []struct {
			fault          fault
			want, reported int
		}{
			{respond(502, ""), 200, 1},
			{slow, 401, 0},
			{fail(io.EOF), 200, 1},
			{respond(404, ""), 401, 1},
			{respond(200, `{"issuer":"https://issuer.test/"}`), 401, 1},
			{fail(&tls.CertificateVerificationError{Err: errors.New("unknown CA")}), 401, 1},
		} {
			c.fault.Store(&tt.fault)
			time.Sleep(tokenLife)
			c.get(token, publicFile, tt.want)
			if got := c.tokens.Status().GetIssuers(); len(got) != tt.reported {
				t.Errorf("fault %d: the status has %v", i, got)
			}
		}
	})
}

func TestHangingProviderDelaysOnlyTheFirstRequestsInGrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		token := c.signIn(nil)
		c.fault.Store(new(func(r *http.Request) (*http.Response, error) { //nolint:unparam // the signature of a transport
			<-r.Context().Done()
			return nil, r.Context().Err()
		}))
		time.Sleep(tokenLife)
		limit := 10 * time.Second
		for range 40 {
			start := time.Now()
			c.get(token, publicFile, 200)
			if took := time.Since(start); took > limit {
				t.Errorf("a request took %v, want at most %v", took, limit)
			}
			limit = time.Second
			time.Sleep(3 * time.Second)
		}
		time.Sleep(time.Minute) // lets the last probe end
	})
}
