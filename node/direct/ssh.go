package direct

import (
	"context"
	"crypto/sha256"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
)

const (
	// maxLogins limits the cluster's pending logins at an SSH server. By default, OpenSSH drops connections from 10 on (MaxStartups).
	// Each node may always have one, so a larger cluster can exceed the limit. It then retries the dropped connections.
	maxLogins = 8
	// maxLoginTime is how long a login that hangs delays the next one.
	maxLoginTime      = 10 * time.Second
	loginPollInterval = 10 * time.Millisecond
)

// loginLimits returns this node's share of maxLogins.
func (d *Direct) loginLimits() gate.Limits {
	nodes := 1
	if d.cfg.Others != nil {
		nodes += len(d.cfg.Others())
	}
	return gate.Limits{Slots: max(maxLogins/nodes, 1)}
}

// admitLogin waits until few logins are pending at an SSH server. The caller's own is pending until git
// writes the server's first packet to trace, or until done is called. A transfer therefore holds no slot.
func (d *Direct) admitLogin(ctx context.Context, server string, trace *os.File) (done func(), _ error) {
	logins := &gate.Gate{Limits: d.loginLimits}
	if other, ok, _ := d.sshLogins.PeekOrAdd(server, logins); ok {
		logins = other
	}
	leave, err := logins.Enter(ctx, false, cacheapi.Options{})
	if err != nil {
		return nil, err
	}
	pending, stop := context.WithTimeout(ctx, maxLoginTime)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer leave()
		for fileSize(trace) == 0 {
			if work.Sleep(pending, loginPollInterval) != nil {
				return
			}
		}
	})
	return func() {
		stop()
		watcher.Wait()
	}, nil
}

// routeKey has everything that determines how git rewrites a URL.
type routeKey struct {
	url, sshHost string
	config       [sha256.Size]byte
}

var mayRewriteURLs = regexp.MustCompile(`(?i)insteadof|\[\s*include`)

// sshServer returns the name of the SSH server to which git connects for url, or "" if it uses another protocol.
func (r *request) sshServer(ctx context.Context, loc location, url string) (string, error) {
	if !r.private {
		return "", nil
	}
	config := r.cfg.Credentials.GitConfig(ctx)
	if r.entry.SSHKey == "" && !mayRewriteURLs.Match(config) {
		return sshServerOf(url), nil
	}
	key := routeKey{url, r.entry.SSHHost, sha256.Sum256(config)}
	if server, ok := r.sshServers.Get(key); ok {
		return server, nil
	}
	var rewritten strings.Builder
	_, err := r.runGit(ctx, loc, url, command.Command{Args: []string{"ls-remote", "--get-url", "origin"}, Stdout: &rewritten, MaxOutput: maxOutput})
	if err != nil {
		return "", err
	}
	server := sshServerOf(strings.TrimSpace(rewritten.String()))
	r.sshServers.Add(key, server)
	return server, nil
}

// scpLike matches git's short form of an SSH URL, [USER@]HOST:PATH. A single letter is a Windows drive.
var scpLike = regexp.MustCompile(`^(?:[^/@]*@)?(\[[^/@\]]+\]|[^/:@]{2,}):(?:[^:]|$)`)

func sshServerOf(remote string) string {
	if !strings.Contains(remote, "://") {
		if match := scpLike.FindStringSubmatch(remote); match != nil {
			return strings.ToLower(strings.Trim(match[1], "[]"))
		}
	} else if u, err := url.Parse(remote); err == nil && strings.Contains(u.Scheme, "ssh") {
		return strings.ToLower(u.Hostname())
	}
	return ""
}
