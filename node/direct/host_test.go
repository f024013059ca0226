package direct_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// discoveryScript returns a fake go command that succeeds if its arguments contain the string
// match. Otherwise it fails go-import discovery with the given message.
func discoveryScript(match, message string) string {
	return fmt.Sprintf(`case "$*" in *%s*) echo '{"Version":"v1.0.0","Origin":{"VCS":"git","URL":"https://github.com/a/b"}}';; `+
		`*) echo 'go: unrecognized import path "x": %s' >&2; exit 1;; esac`, match, message)
}

func TestBackoffAfterFailedGoImportDiscoveryDoesNotBlockPathsEndingInDotGit(t *testing.T) {
	t.Parallel()
	d, _ := newDirect(t, nil, script(t, discoveryScript(".git",
		`https fetch: Get "https://git.example.com/x?go-get=1": dial tcp 192.0.2.1:443: connect: connection refused`)))
	for i := range 5 { // enough failures to start a backoff, as when go get tries each parent of a path
		_, err := fetch(t, d, fmt.Sprintf("git.example.com/team%d/@v/list", i))
		if cache.ReasonOf(err) != cache.Broken || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("a parent: got %v", err)
		}
	}
	if _, err := fetch(t, d, "git.example.com/other/@v/list"); !errors.Is(err, polite.ErrLeftAlone) {
		t.Errorf("no backoff from the HTTPS server: %v", err)
	}
	mustFetch(t, d, "git.example.com/team/x.git/@v/v1.0.0.info")
}

// For a module path that contains .git, the go command does not report why each protocol failed.
// The node must still distinguish a host that rejects the SSH key from a host that is down.
func TestHostThatRespondsOnlyOverSSHIsNotMarkedDown(t *testing.T) {
	programs, path := t.TempDir(), os.Getenv("PATH")
	t.Setenv("PATH", programs+":"+path)
	for _, test := range []struct{ sshOutput, want string }{
		{"root@git.example.com: Permission denied (publickey).", "SSH failed with: root@git.example.com: Permission denied (publickey)"},
		{"ssh: connect to host git.example.com port 22: Connection refused", "Failed to connect"},
	} {
		git := "#!/bin/sh\ncase \"$*\" in *ssh://*) echo '" + test.sshOutput + "' >&2;; *) echo 'fatal: Failed to connect to git.example.com port 443' >&2;; esac\nexit 128\n"
		gitserver.WriteProgram(t, filepath.Join(programs, "git"), git)
		d, _ := newDirect(t, nil, script(t, "echo 'go: no secure protocol found for repository' >&2; exit 1"))
		var err error
		for i := range 4 {
			_, err = fetch(t, d, fmt.Sprintf("git.example.com/x%d.git/@v/list", i))
			if cache.ReasonOf(err) != cache.Broken || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		}
		if backoff, down := errors.Is(err, polite.ErrLeftAlone), strings.Contains(test.sshOutput, "refused"); backoff != down {
			t.Errorf("%s: backing off from the host: %v", test.sshOutput, backoff)
		}
	}
}

func TestThrottledVanityHostDoesNotThrottleTheCodeHost(t *testing.T) {
	t.Parallel()
	d, _ := newDirect(t, nil, script(t, discoveryScript("@v1.0.0", "reading https://vanity.example.com/x?go-get=1: 429 Too Many Requests")))
	mustFetch(t, d, "vanity.example.com/x/@v/v1.0.0.info") // its repository is on github.com
	if _, err := fetch(t, d, "vanity.example.com/x/@v/v1.0.1.info"); cache.ReasonOf(err) != cache.Busy || !strings.Contains(err.Error(), "vanity.example.com") {
		t.Errorf("got %v", err)
	}
	mustFetch(t, d, "github.com/a/b/@v/v1.0.0.info")
}
