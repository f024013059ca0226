package direct_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

const (
	githubLimit = "GitHub is temporarily limiting some unauthenticated downloads to protect the stability of the platform."
	tokenEntry  = "git.example.com: {token: hunter2}"
)

// anonymousLimits has the ways in which hosts limit git without a login. Each reports whether it has refused r.
var anonymousLimits = map[string]func(http.ResponseWriter, *http.Request) bool{
	"error packet": func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPost {
			return false
		}
		fmt.Fprintf(w, "%04xERR %s", len(githubLimit)+8, githubLimit)
		return true
	},
	"401": func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPost {
			return false
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="GitHub"`)
		w.Header().Set("X-Github-Edge-Message", githubLimit)
		w.WriteHeader(http.StatusUnauthorized)
		return true
	},
	"429": func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("service") {
			return false
		}
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
		return true
	},
}

func (h *host) limitAnonymous(form string) {
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Authorization") != "" || !anonymousLimits[form](w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// wantBusy checks that a listing is throttled, without waiting for the host.
func (h *host) wantBusy(t *testing.T) {
	t.Helper()
	_, err := h.direct.Fetch(t.Context(), target.MustParse(team+"/@v/list"), cacheapi.Options{SkipThrottled: true})
	if cacheapi.ReasonOf(err) != cacheapi.Busy {
		t.Errorf("got %v (%v), want Busy", err, cacheapi.ReasonOf(err))
	}
}

func TestLimitOnAnonymousGitThrottlesOnlyANodeWithoutAToken(t *testing.T) {
	t.Parallel()
	for form := range anonymousLimits {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.limitAnonymous(form)
			h.wantBusy(t)
			h.direct, _ = newDirect(t, nil, withServer(h.Server, withEntry(t, tokenEntry)))
			h.wantRelease(t, "v1.0.0")
		})
	}
}

func TestRefusedRequestIsRepeatedWithTheTokenOnlyOnceAndOnlyForALimit(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		anonymous, authenticated int   // the host's responses
		want                     int32 // requests with the token
	}{
		"limit for everyone": {http.StatusTooManyRequests, http.StatusTooManyRequests, 1},
		"account's quota":    {http.StatusUnauthorized, http.StatusTooManyRequests, 1},
		"overload":           {http.StatusServiceUnavailable, http.StatusServiceUnavailable, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t, withEntry(t, tokenEntry))
			var withToken atomic.Int32
			h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if !r.URL.Query().Has("service") {
					next.ServeHTTP(w, r)
					return
				}
				status := tt.anonymous
				if r.Header.Get("Authorization") != "" {
					withToken.Add(1)
					status = tt.authenticated
				}
				w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
				w.Header().Set("Retry-After", "600")
				w.WriteHeader(status)
			})
			h.wantBusy(t)
			if got := withToken.Load(); got != tt.want {
				t.Errorf("got %d requests with the token, want %d", got, tt.want)
			}
		})
	}
}

func TestRepeatWithTheTokenFollowsARedirectWithinTheHost(t *testing.T) {
	t.Parallel()
	for _, form := range []string{"error packet", "429"} {
		h := newHost(t, withEntry(t, tokenEntry))
		h.Answer(team, metaTag(team+" git https://git.example.com/team/old.git"))
		h.Move("git.example.com/team/old.git", "https://"+team+".git")
		h.limitAnonymous(form)
		h.wantRelease(t, "v1.0.0")
	}
}

func TestRepeatWithTheTokenNeverReachesAnotherHost(t *testing.T) {
	t.Parallel()
	const other = "https://other.example.com/x.git"
	for name, tt := range map[string]struct{ form, repository, gitConfig string }{
		"redirect before the limit": {form: "error packet"},
		"redirect after the limit":  {form: "429"},
		"go-import tag":             {form: "429", repository: other},
		"followRedirects":           {form: "429", gitConfig: "[http \"https://" + team + ".git\"]\n\tfollowRedirects = true\n"},
		"insteadOf":                 {form: "429", gitConfig: "[url \"" + other + "\"]\n\tinsteadOf = https://" + team + ".git\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t, withEntryAndGitConfig(t, tokenEntry, tt.gitConfig))
			h.Repo("other.example.com/x").Commit(filesOf("v1.0.0"), "v1.0.0")
			h.Move(team+".git", other)
			if tt.repository != "" {
				h.Answer(team, metaTag(team+" git "+tt.repository))
			}
			h.limitAnonymous(tt.form)
			h.wantBusy(t)
			if slices.ContainsFunc(h.Requests(), func(r gitserver.Request) bool { return r.Host != "git.example.com" && r.Password != "" }) {
				t.Errorf("another host got the token: %v", h.Requests())
			}
		})
	}
}

func TestCloudflaresErrorsAreRetried(t *testing.T) {
	t.Parallel()
	for _, parameter := range []string{"go-get", "service"} {
		h := newHost(t)
		var failed atomic.Bool
		h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.URL.Query().Has(parameter) && !failed.Swap(true) {
				w.WriteHeader(522)
				return
			}
			next.ServeHTTP(w, r)
		})
		if _, err := fetch(t, h.direct, team+"/@v/list"); err != nil {
			t.Errorf("%s: %v", parameter, err)
		}
	}
}

func TestLockedBitbucketAccountIsReportedAsRejected(t *testing.T) {
	t.Parallel()
	probing, rejected := withProber(t)
	const output = "fatal: remote error: CAPTCHA required\nYour Bitbucket account has been locked. To unlock it and log in again you must\nsolve a CAPTCHA."
	d := failingDirect(t, inClone+output, func(cfg *direct.Config) {
		probing(cfg)
		withEntry(t, tokenEntry)(cfg)
	})
	if _, err := fetch(t, d, team+"/@v/list"); cacheapi.ReasonOf(err) != cacheapi.Denied || !strings.Contains(err.Error(), "CAPTCHA") {
		t.Fatalf("got %v (%v), want Denied with the host's text", err, cacheapi.ReasonOf(err))
	}
	awaitRejected(t, rejected, "git.example.com")
}
