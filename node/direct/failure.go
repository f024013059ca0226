package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/node/upstream"
)

const (
	// noProtocol is the go command's error for any failure to reach a repository whose module path
	// contains .git.
	noProtocol = "no secure protocol found for repository"
	// unrecognized is the prefix of every error from go-import discovery, in which the go command
	// locates a repository by requesting https://<module>?go-get=1.
	unrecognized = "unrecognized import path"
)

var (
	errUnreachable = egress.ErrUnreachable
	errDiscovery   = errors.New("go-import discovery failed")
)

func (d *Direct) classify(ctx context.Context, t target.Target, v *visit, text string) error {
	text = v.scrub(text)
	a := d.assess(ctx, t, v, strings.ReplaceAll(text, t.Path+"@"+t.Version, "")) // remove the client-chosen query, which could resemble an error message
	e := &cache.Error{Reason: a.reason, Source: source, Text: d.summarize(t, text), Err: d.cause(ctx, a)}
	if a.hint != "" && a.reason == cache.Broken { // the problem is on this node, not on a host
		e.Source = ""
	}
	if advice := a.advice(); advice != "" {
		e.Text = advice + ": " + e.Text
	}
	return e
}

// assess classifies error output. If the host may be hiding a private module's repository from this
// node, the result is Denied, because clients treat NotFound as final.
func (d *Direct) assess(ctx context.Context, t target.Target, v *visit, output string) assessment {
	if remote := d.remote(ctx, t, output); remote != "" {
		d.origins.record(t.Path, remote)
	}
	a := assessment{matchVerdict(output), t.Path, output, privacy.Patterns(d.cfg.Private).Match(t.Path), v}
	switch {
	case a.ambiguous && a.reason == cache.Denied && !a.private && d.isMissing(ctx, d.origins.find(t.Path)):
		a.reason = cache.NotFound
	case a.ambiguous && a.reason == cache.NotFound && a.private && a.authenticated():
		a.reason = cache.Denied
	case a.unreachable && strings.Contains(output, noProtocol):
		if sshOutput := d.diagnose(ctx, t, v, "ssh"); !matchVerdict(sshOutput).unreachable { // the host is reachable over SSH
			a.unreachable, a.hint = false, "the host is unreachable over HTTPS, and SSH failed with: "+d.summarize(t, v.scrub(sshOutput))
		}
	}
	return a
}

// cause returns the underlying error of a failed command. It wraps upstream.ErrNoHost if the host
// does not exist or errUnreachable if it is unreachable, and also errDiscovery if discovery failed.
func (d *Direct) cause(ctx context.Context, a assessment) error {
	err := errors.New("go command failed")
	if a.unreachable {
		err = errUnreachable
	}
	if noHost.MatchString(a.output) {
		host, _, _ := strings.Cut(a.path, "/")
		_, lookupErr := d.cfg.LookupHost(ctx, host)
		if dns, ok := errors.AsType[*net.DNSError](lookupErr); ok && dns.IsNotFound {
			err = upstream.ErrNoHost
		}
	}
	if strings.Contains(a.output, unrecognized) {
		err = fmt.Errorf("%w: %w", errDiscovery, err)
	}
	return err
}

var (
	noHost    = anyOf(`no such host`, `Could not resolve host`)
	cloneHash = regexp.MustCompile(`cache/vcs/([0-9a-f]{64})`)
)

// remote returns the URL of the repository to which the error output refers, or "" if unknown.
func (d *Direct) remote(ctx context.Context, t target.Target, output string) string {
	if root, _, ok := strings.Cut(t.Path+"/", ".git/"); ok && strings.Contains(output, noProtocol) {
		return "https://" + root
	}
	clone := cloneHash.FindStringSubmatch(output)
	if clone == nil {
		return ""
	}
	key, _ := os.ReadFile(filepath.Join(d.modCache(ctx, t.Path), "cache", "vcs", clone[1]+".info")) // the file may have been removed
	_, url, _ := strings.Cut(string(key), ":")
	return strings.TrimSpace(url)
}

type assessment struct {
	verdict

	path    string // module path
	output  string
	private bool
	visit   *visit
}

// authenticated reports whether the command had credentials for the host. If it had none, a "not
// found" is reliable, because a host that hides a repository demands credentials first.
func (a assessment) authenticated() bool {
	return a.visit.entry != nil || a.visit.hasLogin || strings.Contains(a.output, "Could not read from remote repository") // git's message for SSH, which always authenticates
}

// advice returns a hint on how the node's operator can fix the problem, or "".
func (a assessment) advice() string {
	const file = " in the --credentials file"
	e := a.visit.entry
	parts := strings.SplitN(a.path, "/", 3)
	pattern := strings.Join(parts[:min(2, len(parts))], "/") // the host and the first path element, usually a team
	switch {
	case a.hint != "":
		return a.hint
	case a.reason == cache.NotFound && a.private && !a.authenticated():
		return "no credentials were sent because the module has no entry" + file
	case a.reason == cache.NotFound && a.ambiguous && !a.private:
		return "repository not found or not visible; if it is private, ask the proxy operator to add " + pattern + " to --private"
	case a.reason != cache.Denied || strings.Contains(a.output, notAllowed):
		return ""
	case !a.private:
		return "the host denied access; if the module is private, ask the proxy operator to add " + pattern + " to --private and a token, " +
			"password or SSH key for it to the --credentials file"
	case e == nil && a.authenticated():
		return "repository not found or not visible to this node's account; ask the proxy operator to add " + pattern +
			" with a token, password or SSH key to the --credentials file"
	case e == nil:
		return "this node has no credentials for the repository; ask the proxy operator to add " + pattern + " with a token, password or SSH key to the --credentials file"
	case e.Password == "" && strings.Contains(a.output, "go-get=1"):
		return e.Pattern + " has an SSH key" + file + ", but the host requires HTTPS authentication to locate the repository; " +
			"add a token or password to that entry"
	case a.ambiguous && e.Password == "":
		return "repository not found, or the SSH key for " + e.Pattern + file + " has no read access; to locate repositories in GitLab subgroups, " +
			"add a token to that entry"
	case a.ambiguous:
		return "repository not found, or the credentials for " + e.Pattern + file + " have no access to it"
	default:
		return "the host rejected the credentials for " + e.Pattern + file
	}
}

const maxLine = 300 // limits the command output in an error message, in bytes

var (
	urlCredentials = regexp.MustCompile(`://[^/\s]*@`)
	// inClone matches the go command's report of a VCS command that failed in a clone.
	inClone = regexp.MustCompile(`\b(git|hg|svn|bzr|fossil) [^\n]* in \S*/vcs/[0-9a-f]{64}: exit status \d+`)
	// boilerplate matches separators, progress messages and generic advice.
	boilerplate = regexp.MustCompile(`^(remote: *)?=*$|^downloading |^Please make sure you have the correct|^and the repository exists|^Confirm the import path|^If this is a private repo`)
)

// summarize reduces error output to one line, without local paths or credentials in URLs.
func (d *Direct) summarize(t target.Target, text string) string {
	text = strings.ReplaceAll(inClone.ReplaceAllString(text, "$1"), d.cfg.Dir, "…")
	var parts []string
	for part := range strings.Lines(text) {
		part = strings.TrimPrefix(strings.TrimSpace(part), "go: ")
		if part = strings.TrimPrefix(part, t.Path+"@"+t.Version+": "); !boilerplate.MatchString(part) {
			parts = append(parts, strings.TrimRight(strings.TrimPrefix(part, "remote: "), ".:"))
		}
	}
	line := textfmt.Line(urlCredentials.ReplaceAllString(strings.ToValidUTF8(strings.Join(parts, ": "), ""), "://"), maxLine)
	return cmp.Or(line, "the go command failed with no output")
}

const pageTimeout = 20 * time.Second

// isMissing reports whether an unauthenticated request for a repository's web page returns 404 or
// 410. Hosts that hide private repositories also demand credentials for nonexistent ones, so the go
// command makes the same check (see loadRefs in cmd/go/internal/modfetch/codehost).
func (d *Direct) isMissing(ctx context.Context, page *url.URL) bool {
	if page == nil || page.Scheme != "https" {
		return false
	}
	status, err := d.cfg.Status(ctx, page.String())
	return err == nil && (status == http.StatusNotFound || status == http.StatusGone)
}

// status is the default for Config.Status.
func (d *Direct) status(ctx context.Context, url string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	if d.cfg.Agent != "" {
		req.Header.Set("User-Agent", d.cfg.Agent)
	}
	client := http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}
