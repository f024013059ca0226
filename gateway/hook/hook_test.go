package hook_test

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
)

const (
	secret = "correct horse battery"
	other  = "whsec_" + "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	push   = `{"ref":"refs/tags/v1.1.0","repository":{"clone_url":"https://example.com/Owner/repo.git","ssh_url":"git@example.com:Owner/repo.git"}}`
)

// refreshRecorder records the refreshes that a Handler requests.
type refreshRecorder struct {
	mu    sync.Mutex
	paths []string
	at    []time.Time
	fail  error
}

func (o *refreshRecorder) record(_ context.Context, s refresh.Subject) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.fail != nil {
		return o.fail
	}
	if !s.Below {
		return errors.New("the refresh omits nested modules")
	}
	o.paths, o.at = append(o.paths, s.Path), append(o.at, time.Now())
	return nil
}

func (o *refreshRecorder) setError(fail error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fail = fail
}

func (o *refreshRecorder) take() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	paths := o.paths
	o.paths = nil
	return paths
}

func secretFile(t testing.TB, lines ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secrets")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func newHandler(t testing.TB, file string) (*hook.Handler, *refreshRecorder) {
	t.Helper()
	secrets, err := hook.OpenSecrets(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	o := &refreshRecorder{}
	return hook.New(hook.Config{Secrets: secrets, Refresh: o.record, Logger: slog.New(slog.DiscardHandler)}), o
}

func sum(key, body string) []byte {
	m := hmac.New(sha256.New, []byte(key))
	m.Write([]byte(body))
	return m.Sum(nil)
}

func githubHeaders(key, body string) map[string]string {
	return map[string]string{"X-GitHub-Event": "push", "X-Hub-Signature-256": "sha256=" + hex.EncodeToString(sum(key, body))}
}

// post sends a webhook and returns the status and body of the response.
func post(t testing.TB, h http.Handler, query, body string, header map[string]string) (status int, text string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/-/hooks/push"+query, strings.NewReader(body))
	for name, value := range header {
		r.Header.Set(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func withHeaders(header map[string]string, more ...string) map[string]string {
	for i := 0; i < len(more); i += 2 {
		header[more[i]] = more[i+1]
	}
	return header
}

func TestOnlyValidAuthenticatedPushWebhooksTriggerARefresh(t *testing.T) {
	t.Parallel()
	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(other, "whsec_"))
	all := []string{"example.com/Owner/repo", "example.com/owner/repo", "example.com/Owner/repo.git", "example.com/owner/repo.git"}
	form := "payload=" + strings.NewReplacer("{", "%7B", "}", "%7D", `"`, "%22", "&", "%26").Replace(push)
	bitbucket := `{"repository":{"full_name":"Owner/repo","links":{"html":{"href":"https://example.com/Owner/repo"}}}}`
	gitlab := `{"project":{"web_url":"https://git.example.com/group/sub/m","git_http_url":"https://git.example.com:8443/group/sub/m.git"}}`
	for _, tt := range []struct {
		name, query, body string
		header            map[string]string
		status            int
		want              []string
		text              string
	}{
		{"GitHub", "", push, githubHeaders(secret, push), 200, slices.Clone(all), "refreshing example.com/Owner/repo"},
		{"GitHub, as a form", "", form, withHeaders(githubHeaders(secret, form), "Content-Type", "application/x-www-form-urlencoded"), 200, slices.Clone(all), ""},
		{"Gitea, as a form", "", form, map[string]string{"X-Gitea-Event": "push", "X-Gitea-Signature": hex.EncodeToString(sum(secret, push)), "Content-Type": "application/x-www-form-urlencoded"}, 200, slices.Clone(all), ""},
		{"Bitbucket", "", bitbucket, map[string]string{"X-Event-Key": "repo:push", "X-Hub-Signature": "sha256=" + hex.EncodeToString(sum(secret, bitbucket))}, 200, slices.Clone(all), ""},
		{"GitLab's signature", "", push, map[string]string{
			"X-Gitlab-Event": "Push Hook", "Webhook-Id": "1", "Webhook-Timestamp": "2", "Webhook-Signature": "v1," + base64.StdEncoding.EncodeToString(sum(string(key), "1.2."+push)),
		}, 200, slices.Clone(all), ""},
		{"a form signed by another secret", "", form, map[string]string{"X-Gitea-Signature": hex.EncodeToString(sum("incorrect horse battery", push)), "Content-Type": "application/x-www-form-urlencoded"}, 403, nil, ""},
		{"the second secret", "", push, githubHeaders(other, push), 200, slices.Clone(all), ""},
		{"Gitea", "", push, map[string]string{"X-Gitea-Event": "create", "X-Gitea-Signature": hex.EncodeToString(sum(secret, push))}, 200, slices.Clone(all), ""},
		{"GitLab's token", "", gitlab, map[string]string{"X-Gitlab-Event": "Tag Push Hook", "X-Gitlab-Token": secret}, 200, []string{"git.example.com/group/sub/m", "git.example.com/group/sub/m.git"}, ""},
		{"standard webhooks", "", push, map[string]string{
			"Webhook-Id": "1", "Webhook-Timestamp": "2", "Webhook-Signature": "v1,bad v1," + base64.StdEncoding.EncodeToString(sum(string(key), "1.2."+push)),
		}, 200, slices.Clone(all), ""},
		{"vanity", "?module=go.example.com/m&module=go.example.com/m&module=example.com/owner/repo&module=go.example.com/n", push, githubHeaders(secret, push), 200, append(slices.Clone(all), "go.example.com/m", "go.example.com/n"), ""},
		{"ping", "", push, withHeaders(githubHeaders(secret, push), "X-GitHub-Event", "ping"), 200, nil, "ignoring"},
		{"no repository", "", "{}", githubHeaders(secret, "{}"), 422, nil, "?module="},
		{"system hook about a user", "", "{}", map[string]string{"X-Gitlab-Event": "System Hook", "X-Gitlab-Token": secret}, 200, nil, ""},
		{"repository at an IP", "", `{"repository":{"clone_url":"https://10.0.0.1/a/b"}}`, githubHeaders(secret, `{"repository":{"clone_url":"https://10.0.0.1/a/b"}}`), 422, nil, ""},
		{"not signed", "", push, map[string]string{"X-GitHub-Event": "push"}, 403, nil, "missing signature"},
		{"signed by another secret", "", push, githubHeaders("incorrect horse battery", push), 403, nil, "invalid signature"},
		{"signed for another body", "", push + " ", githubHeaders(secret, push), 403, nil, ""},
		{"half a signature", "", push, withHeaders(githubHeaders(secret, push), "X-Hub-Signature-256", "sha256="+hex.EncodeToString(sum(secret, push)[:16])), 403, nil, ""},
		{"signature without its prefix", "", push, map[string]string{"X-Hub-Signature-256": hex.EncodeToString(sum(secret, push))}, 403, nil, ""},
		{"wrong GitLab token", "", gitlab, map[string]string{"X-Gitlab-Token": secret + "!"}, 403, nil, ""},
		{"invalid JSON", "", "hello", githubHeaders(secret, "hello"), 400, nil, "JSON"},
		{"invalid module parameter", "?module=../x", push, githubHeaders(secret, push), 400, nil, "?module="},
		{"module parameter without a dot", "?module=com", push, githubHeaders(secret, push), 400, nil, ""},
		{"too long", "", strings.Repeat(" ", 1<<20) + push, githubHeaders(secret, push), 413, nil, "1048576 bytes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h, o := newHandler(t, secretFile(t, "# of the team", secret, "", other))
			status, text := post(t, h, tt.query, tt.body, tt.header)
			got := o.take()
			slices.Sort(got)
			slices.Sort(tt.want)
			if status != tt.status || !slices.Equal(got, tt.want) || !strings.Contains(text, tt.text) {
				t.Errorf("got %d, %q and refreshes %q, want %d, %q and %q", status, text, got, tt.status, tt.text, tt.want)
			}
		})
	}
}

// Code hosts do not retry a webhook, so the handler must retry the refresh. If the handler gives
// up, a redelivery of the webhook is not treated as a duplicate.
func TestFailedRefreshIsRetriedForALimitedTime(t *testing.T) {
	t.Parallel()
	file := secretFile(t, secret)
	for _, tt := range []struct {
		name      string
		down      time.Duration
		refreshed bool
	}{{"a minute", time.Minute, true}, {"an hour", time.Hour, false}} {
		synctest.Test(t, func(t *testing.T) {
			h, o := newHandler(t, file)
			o.setError(errors.New("no node"))
			header := withHeaders(githubHeaders(secret, push), "X-GitHub-Delivery", "one")
			if status, text := post(t, h, "", push, header); status != http.StatusAccepted || !strings.Contains(text, "no node") {
				t.Errorf("without nodes: %d, %q", status, text)
			}
			time.Sleep(tt.down)
			o.setError(nil)
			time.Sleep(time.Minute)
			synctest.Wait()
			if got := len(o.take()) > 0; got != tt.refreshed {
				t.Errorf("nodes down for %s: refreshed %v, want %v", tt.name, got, tt.refreshed)
			}
			if _, text := post(t, h, "", push, header); strings.Contains(text, "duplicate") != tt.refreshed {
				t.Errorf("nodes down for %s, then redelivered: %q", tt.name, text)
			}
		})
	}
}

func TestAtMost64WebhooksAreRetriedConcurrently(t *testing.T) {
	t.Parallel()
	file := secretFile(t, secret)
	synctest.Test(t, func(t *testing.T) {
		h, o := newHandler(t, file)
		o.setError(errors.New("no node"))
		count := map[int]int{}
		for i := range 100 {
			body := strings.Replace(push, "v1.1.0", "v1."+time.Duration(i).String(), 1)
			status, _ := post(t, h, "", body, githubHeaders(secret, body))
			count[status]++
		}
		if count[http.StatusAccepted] != 64 || count[http.StatusServiceUnavailable] != 36 {
			t.Errorf("got status counts %v, want 202 for 64 webhooks and 503 for the rest", count)
		}
		o.setError(nil)
		time.Sleep(15 * time.Minute)
	})
}

func TestWebhookFloodRefreshesAPathAtMostOncePerSecond(t *testing.T) {
	t.Parallel()
	file := secretFile(t, secret)
	synctest.Test(t, func(t *testing.T) {
		h, o := newHandler(t, file)
		var last time.Time
		for i := range 500 {
			body := strings.Replace(push, "v1.1.0", "v1."+time.Duration(i).String(), 1)
			body = strings.ReplaceAll(body, "Owner", "owner")
			go func() {
				for status := 0; status != http.StatusOK; time.Sleep(100 * time.Millisecond) {
					if status, _ = post(t, h, "", body, githubHeaders(secret, body)); status != http.StatusOK && status != http.StatusServiceUnavailable {
						t.Errorf("got status %d", status)
					}
				}
			}()
			last = time.Now()
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		o.mu.Lock()
		defer o.mu.Unlock()
		n := 0
		for i, path := range o.paths {
			if path == "example.com/owner/repo" {
				n++
				if o.at[i].Before(last) && i == len(o.paths)-1 {
					t.Error("the last push was not followed by a refresh")
				}
			}
		}
		took := o.at[len(o.at)-1].Sub(o.at[0])
		if limit := int(took/time.Second) + 1; n < 5 || n > limit {
			t.Errorf("%d refreshes in %v, want at most %d", n, took, limit)
		}
	})
}

func TestSecretsAreReloadedWhenTheFileChanges(t *testing.T) {
	t.Parallel()
	file := secretFile(t, secret)
	h, _ := newHandler(t, file)
	check := func(what, key, body string, want int) {
		t.Helper()
		if status, text := post(t, h, "", body, withHeaders(githubHeaders(key, body), "X-GitHub-Event", "ping")); status != want {
			t.Errorf("%s: %d, %q, want %d", what, status, text, want)
		}
	}
	check("the new secret before it is there", "the new secret, which is long", "{}", 403)
	if err := os.WriteFile(file, []byte(secret+"\nthe new secret, which is long\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("the old one while both are there", secret, "{}", 200)
	check("the new one", "the new secret, which is long", "{}", 200)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	check("when the file is gone", secret, "{}", 200)
	if err := os.WriteFile(file, []byte("the new secret, which is long\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("the old one after its removal", secret, "{}", 403)
}

func TestSecretLineMayHaveAVariableNameQuotesOrAComment(t *testing.T) {
	t.Parallel()
	const secret = "0123456789abcdef0123"
	for _, tt := range []struct{ name, saved, secret string }{
		{"plain", secret, secret},
		{"with a byte-order mark", "\ufeff" + secret, secret},
		{"with a trailing comment", secret + "  # github", secret},
		{"in quotes", `"` + secret + `"`, secret},
		{"with its name", "SECRET=" + secret, secret},
		{"as a shell assignment", "export HOOK_SECRET='" + secret + "' # github", secret},
		// The whole line is also accepted, because the code host may be configured with that exact
		// text as the secret.
		{"with a # in it", "0123456789#abcdef", "0123456789#abcdef"},
		{"with a = in it", "abc=0123456789abcdef", "abc=0123456789abcdef"},
		{"that ends in =", "MDEyMzQ1Njc4OWFiY2RlZg==", "MDEyMzQ1Njc4OWFiY2RlZg=="},
		{"a sentence", "correct horse # battery staple", "correct horse # battery staple"},
		{"quotes that belong to it", `"0123456789abcdef"`, `"0123456789abcdef"`},
		{"too short without its quotes", `"0123456789abcd"`, `"0123456789abcd"`},
	} {
		h, o := newHandler(t, secretFile(t, tt.saved))
		if status, text := post(t, h, "", push, githubHeaders(tt.secret, push)); status != http.StatusOK || len(o.take()) == 0 {
			t.Errorf("%s: got %d, %q", tt.name, status, text)
		}
	}
}

func TestWarningAboutAnAmbiguousSecretLineOmitsTheSecret(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"0123456789abcdef":               "",
		"0123456789abcdef # github":      "",
		"github 0123456789abcdef":        "whitespace",
		"hunter2 # the secret of github": "too short",
	} {
		var log bytes.Buffer
		if _, err := hook.OpenSecrets(secretFile(t, "", line), slog.New(slog.NewTextHandler(&log, nil))); err != nil {
			t.Fatal(err)
		}
		if got := log.String(); want == "" && got != "" || !strings.Contains(got, want) || want != "" && !strings.Contains(got, "line=2") || strings.Contains(got, "hunter2") {
			t.Errorf("%q: logged %q, want %q and the line, but no secret", line, got, want)
		}
	}
}

func TestPlaceholderIsNotAcceptedAsASecret(t *testing.T) {
	t.Parallel()
	const placeholder, body = "${RINGMOD_HOOK_SECRET}", "{}"
	h, _ := newHandler(t, secretFile(t, placeholder))
	if status, text := post(t, h, "", body, githubHeaders(placeholder, body)); status != http.StatusForbidden {
		t.Errorf("got %d: %s", status, text)
	}
}

func TestMissingEmptyOrInvalidSecretFileIsRejected(t *testing.T) {
	t.Parallel()
	for name, file := range map[string]string{
		"none": filepath.Join(t.TempDir(), "none"), "empty": secretFile(t, "# nothing"), "short": secretFile(t, "hunter2"),
		"long": secretFile(t, strings.Repeat("x", 1<<17)),
	} {
		if _, err := hook.OpenSecrets(file, nil); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestWebhookEndpointRejectsGETWith405(t *testing.T) {
	t.Parallel()
	h, _ := newHandler(t, secretFile(t, secret))
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/-/hooks/push", nil))
	if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "POST" {
		t.Errorf("got %d", w.Code)
	}
}

// FuzzHook checks that no correctly signed body causes a panic, or a refresh of anything but a
// module path prefix.
func FuzzHook(f *testing.F) {
	f.Add("", "push", "application/json", []byte(push))
	f.Add("?module=a.b/c", "", "application/x-www-form-urlencoded", []byte("payload=%7B%7D"))
	f.Add("", "Push Hook", "", []byte(`{"project":{"git_ssh_url":"ssh://git@a.b:22/../c"},"repository":{"html_url":"http://a.b/%2e%2e/"}}`))
	f.Add("", "", "", []byte(azurePush))
	f.Add("", "repo:refs_changed", "", []byte(`{"repository":`+dataCenterRepository+`}`))
	file := secretFile(f, secret)
	f.Fuzz(func(t *testing.T, query, event, kind string, body []byte) {
		secrets, err := hook.OpenSecrets(file, nil)
		if err != nil {
			t.Fatal(err)
		}
		var n atomic.Int32 // refreshes run concurrently
		h := hook.New(hook.Config{Secrets: secrets, Refresh: func(_ context.Context, s refresh.Subject) error {
			if n := n.Add(1); n > 100 || s.Check() != nil || !strings.Contains(s.Path, ".") {
				t.Errorf("refresh %d has path %q", n, s.Path)
			}
			return nil
		}})
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/-/hooks/push", bytes.NewReader(body))
		r.URL.RawQuery = strings.TrimPrefix(query, "?")
		r.Header.Set("X-GitHub-Event", event)
		r.Header.Set("Content-Type", kind)
		r.Header.Set("X-Hub-Signature-256", "sha256="+hex.EncodeToString(sum(secret, string(body))))
		h.ServeHTTP(httptest.NewRecorder(), r)
	})
}
