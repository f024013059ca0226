package oidc_test

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

const issuerURL = "https://issuer.test"

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func want(t *testing.T, v *oidc.Verifier, token string, want error) {
	t.Helper()
	if _, err := v.Verify(t.Context(), token, []string{issuerURL}); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

// inBubble runs f in virtual time, and then lets pending fetches finish.
func inBubble(t *testing.T, f func(t *testing.T, issuer *oidctest.Issuer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f(t, oidctest.New(t, issuerURL))
		time.Sleep(time.Minute)
	})
}

func TestSkewIsOneMinute(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, issuer *oidctest.Issuer) {
		t.Helper()
		v, now := oidc.NewVerifier(oidc.Config{Transport: issuer}), time.Now().Unix()
		want(t, v, issuer.Token(oidctest.Claims{"exp": now - 59}), nil)
		want(t, v, issuer.Token(oidctest.Claims{"exp": now - 60}), oidc.ErrExpired)
		want(t, v, issuer.Token(oidctest.Claims{"nbf": now + 60}), nil)
		want(t, v, issuer.Token(oidctest.Claims{"nbf": now + 61}), oidc.ErrTooEarly)
		want(t, v, issuer.Token(oidctest.Claims{"exp": nil}), oidc.ErrMalformed)
	})
}

func TestUntrustedIssuerIsNotContacted(t *testing.T) {
	t.Parallel()
	other := oidctest.New(t, "https://other.test")
	want(t, oidc.NewVerifier(oidc.Config{Transport: other}), other.Token(nil), oidc.ErrIssuer)
	if n := other.Requests(); n != 0 {
		t.Errorf("got %d requests, want none", n)
	}
}

func TestUnknownKeysAreRateLimitedWithoutFailingRotation(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, issuer *oidctest.Issuer) {
		t.Helper()
		v := oidc.NewVerifier(oidc.Config{Transport: issuer})
		unknown := oidctest.New(t, issuerURL).Token(nil)
		start := time.Now()
		var clients sync.WaitGroup
		for range 20 {
			clients.Go(func() {
				for time.Since(start) < time.Minute {
					want(t, v, unknown, oidc.ErrSignature)
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		time.Sleep(31 * time.Second)
		old := issuer.Token(nil)
		issuer.Rotate()
		want(t, v, issuer.Token(nil), nil)
		want(t, v, old, nil)
		clients.Wait()
		if n := issuer.Requests() / 2; n > 16 {
			t.Errorf("got %d fetches in a minute, want at most 16", n)
		}
	})
}

func TestRotationWorksWithoutKeyIDs(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, issuer *oidctest.Issuer) {
		t.Helper()
		v := oidc.NewVerifier(oidc.Config{Transport: issuer})
		want(t, v, issuer.Token(nil), nil)
		issuer.Rotate()
		want(t, v, issuer.Sign(jose.SigningKey{Algorithm: jose.RS256, Key: issuer.Key().Key}, nil), nil)
	})
}

func TestHangingIssuerDelaysOnlyUnknownKeys(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, issuer *oidctest.Issuer) {
		t.Helper()
		start := time.Now()
		v := oidc.NewVerifier(oidc.Config{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
			if time.Since(start) == 0 {
				return issuer.RoundTrip(r)
			}
			<-r.Context().Done()
			return nil, r.Context().Err()
		})})
		want(t, v, issuer.Token(nil), nil)
		time.Sleep(time.Hour)
		want(t, v, issuer.Token(nil), nil)
		if waited := time.Since(start) - time.Hour; waited != 0 {
			t.Errorf("a known key waited %v", waited)
		}
		issuer.Rotate()
		for range 10 {
			want(t, v, issuer.Token(nil), oidc.ErrUnavailable)
		}
		if waited := time.Since(start) - time.Hour; waited > 12*time.Second {
			t.Errorf("ten requests waited %v", waited)
		}
	})
}

func TestSavedKeysSurviveRestartUnlessExposedOrOld(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, issuerURL)
	cfg := oidc.Config{Transport: issuer, Dir: filepath.Join(t.TempDir(), "keys")}
	want(t, oidc.NewVerifier(cfg), issuer.Token(nil), nil)
	issuer.SetDown(true)
	want(t, oidc.NewVerifier(cfg), issuer.Token(nil), nil)

	files, _ := filepath.Glob(filepath.Join(cfg.Dir, "*"))
	if runtime.GOOS != "windows" {
		if err := os.Chmod(cfg.Dir, 0o777); err != nil {
			t.Fatal(err)
		}
		want(t, oidc.NewVerifier(cfg), issuer.Token(nil), oidc.ErrUnavailable)
		if err := os.Chmod(cfg.Dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chtimes(files[0], time.Time{}, time.Now().AddDate(0, 0, -8)); err != nil {
		t.Fatal(err)
	}
	want(t, oidc.NewVerifier(cfg), issuer.Token(nil), oidc.ErrUnavailable)
}

func TestInvalidDiscoveryYieldsNoKeys(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, issuerURL)
	for _, document := range []string{
		`{"issuer": "https://issuer.test", "jwks_uri": "http://issuer.test/keys"}`,
		`{"issuer": "https://issuer.test", "jwks_uri": "http://localhost/keys"}`,
		`{"issuer": "https://other.test", "jwks_uri": "https://issuer.test/keys"}`,
		`{"issuer": "https://issuer.test", "jwks_uri": "https://issuer.test/keys"}` + strings.Repeat(" ", 2<<20),
	} {
		v := oidc.NewVerifier(oidc.Config{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == "/keys" {
				return issuer.RoundTrip(r)
			}
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(document))}, nil
		})})
		want(t, v, issuer.Token(nil), oidc.ErrUnavailable)
	}
}

func FuzzParseUnverified(f *testing.F) {
	f.Add(oidctest.New(f, issuerURL).Token(nil))
	f.Add("eyJhbGciOiJub25lIn0.e30.")
	f.Fuzz(func(t *testing.T, raw string) {
		token, err := oidc.ParseUnverified(raw)
		if err == nil && token.Expiry.IsZero() || err != nil && !errors.Is(err, oidc.ErrMalformed) && !errors.Is(err, oidc.ErrAlgorithm) {
			t.Errorf("got %+v, %v", token, err)
		}
	})
}

// replacing serves the issuer, except for the given response at one path.
func replacing(issuer *oidctest.Issuer, path string, status int, body string) *oidc.Verifier {
	return oidc.NewVerifier(oidc.Config{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path != path {
			return issuer.RoundTrip(r)
		}
		return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader(body))}, nil
	})})
}

const discoveryPath = "/.well-known/openid-configuration"

func TestIssuerMustBeAnExactAndSecureURL(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"https://issuer.test/tenant": true, "http://localhost:5556": true,
		"http://issuer.test": false, "ftp://issuer.test": false, "https:///tenant": false, "https://%": false, "https://user@issuer.test": false,
		"https://*.issuer.test": false, "https://issuer.test?a": false, issuerURL + discoveryPath: false,
	} {
		if err := oidc.CheckIssuer(text); (err == nil) != want {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestLoopbackIssuerMayUseHTTPOnlyOnLoopback(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "http://localhost")
	for host, want := range map[string]error{"localhost": nil, "other.test": oidc.ErrUnavailable} {
		v := replacing(issuer, discoveryPath, http.StatusOK, `{"issuer": "http://localhost", "jwks_uri": "http://`+host+`/keys"}`)
		if _, err := v.Verify(t.Context(), issuer.Token(nil), []string{issuer.URL}); !errors.Is(err, want) {
			t.Errorf("keys at %s: got %v, want %v", host, err, want)
		}
	}
}

func TestOnlyAPublicSigningKeyForTheTokensAlgorithmVerifiesIt(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, issuerURL)
	private := issuer.Key()
	public := private.Public().Key
	for name, row := range map[string]struct {
		key    jose.JSONWebKey
		status int
		want   error
	}{
		"any algorithm":     {jose.JSONWebKey{Key: public}, http.StatusOK, nil},
		"another algorithm": {jose.JSONWebKey{Key: public, Algorithm: "PS256"}, http.StatusOK, oidc.ErrSignature},
		"encryption key":    {jose.JSONWebKey{Key: public, Use: "enc"}, http.StatusOK, oidc.ErrUnavailable},
		"private key":       {private, http.StatusOK, oidc.ErrUnavailable},
		"error response":    {private.Public(), http.StatusNotFound, oidc.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			row.key.KeyID = private.KeyID
			keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{row.key}})
			if err != nil {
				t.Fatal(err)
			}
			want(t, replacing(issuer, "/keys", row.status, string(keys)), issuer.Token(nil), row.want)
		})
	}
}

func TestTruncatedOrSymmetricallySignedTokenIsRejected(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, issuerURL)
	v := oidc.NewVerifier(oidc.Config{Transport: issuer})
	want(t, v, issuer.Token(nil)[:100], oidc.ErrMalformed)
	want(t, v, issuer.Sign(jose.SigningKey{Algorithm: jose.HS256, Key: make([]byte, 32)}, nil), oidc.ErrAlgorithm)
}
