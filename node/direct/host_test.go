package direct_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

func TestBackoffAfterFailedGoImportDiscoveryDoesNotBlockPathsEndingInDotGit(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1}, "v1.0.0")
	s := gitserver.New(t)
	s.Answer("git.example.com", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
		cfg.Silence = time.Millisecond
		r.withGitConfig("\tinsteadOf = https://git.example.com/team/x\n")(cfg)
	}))
	for i := range 5 { // enough failures to start a backoff, as when go get tries each parent of a path
		wantUnavailable(t, d, fmt.Sprintf("git.example.com/team%d/@v/list", i))
	}
	if _, err := fetch(t, d, "git.example.com/other/@v/list"); !errors.Is(err, hostlimit.ErrLeftAlone) || strings.Contains(err.Error(), "team") {
		t.Errorf("got %v, want a backoff from the HTTPS server that names no other module", err)
	}
	mustFetch(t, d, "git.example.com/team/x.git/@v/v1.0.0.info")
}

// A module path that contains .git is tried over several protocols.
// The node must distinguish a host that rejects the SSH key from a host that is down.
func TestHostThatRespondsOnlyOverSSHIsNotMarkedDown(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ sshOutput, want string }{
		{"root@git.example.com: Permission denied (publickey).", "SSH failed with: root@git.example.com: Permission denied (publickey)"},
		{"ssh: connect to host git.example.com port 22: Connection refused", "Failed to connect"},
	} {
		d, _ := newDirect(t, nil, func(cfg *direct.Config) {
			failingGit(t, "fatal: Failed to connect to git.example.com port 443")(cfg)
			cfg.Private = "git.example.com"
			cfg.Env = append(cfg.Env, "GIT_ALLOW_PROTOCOL=https:ssh", "GIT_SSH_COMMAND="+writeScript(t, "echo '"+test.sshOutput+"' >&2; exit 255"))
		})
		var err error
		for i := range 4 {
			_, err = fetch(t, d, fmt.Sprintf("git.example.com/x%d.git/@v/list", i))
			if cacheapi.ReasonOf(err) != cacheapi.Broken || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		}
		if backoff, down := errors.Is(err, hostlimit.ErrLeftAlone), strings.Contains(test.sshOutput, "refused"); backoff != down {
			t.Errorf("%s: backing off from the host: %v", test.sshOutput, backoff)
		}
	}
}

func TestThrottledVanityHostDoesNotThrottleTheCodeHost(t *testing.T) {
	t.Parallel()
	s, _ := vanityHost(t)
	d, _ := newDirect(t, nil, withServer(s, func(*direct.Config) {}))
	s.Answer("go.example.com", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	if _, err := fetch(t, d, vanityLib+"/@v/v1.0.0.info"); cacheapi.ReasonOf(err) != cacheapi.Busy || !strings.Contains(err.Error(), "go.example.com") {
		t.Errorf("got %v", err)
	}
	mustFetch(t, d, "code.example.com/lib/@v/v1.0.0.info")
}

func TestUnexplainedSSHFailureIsAnOutageAlthoughHTTPSDemandsALogin(t *testing.T) {
	t.Parallel()
	d, _ := newDirect(t, nil, func(cfg *direct.Config) {
		failingGit(t, "fatal: could not read Username for 'https://git.example.com': terminal prompts disabled")(cfg)
		cfg.Private = "git.example.com"
		cfg.Env = append(cfg.Env, "GIT_ALLOW_PROTOCOL=https:ssh", "GIT_SSH_COMMAND="+writeScript(t, "echo 'Gogs: Internal error' >&2; exit 1"))
	})
	if _, err := fetch(t, d, team+".git/@v/list"); cacheapi.ReasonOf(err) != cacheapi.Broken {
		t.Errorf("got %v, want Broken", err)
	}
}
