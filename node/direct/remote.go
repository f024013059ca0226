package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct/internal/clone"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

const (
	// maxSilence is how long git may report no progress.
	maxSilence = 2 * time.Minute
	// firstSilence replaces it for the first try of a fetch, because a new connection often ends a stall.
	firstSilence = 30 * time.Second
	// listingTimeout replaces it for 'git ls-remote', which reports none. Over HTTP, git itself notices a stall.
	listingTimeout = 10 * time.Minute
	// maxListing limits the output of 'git ls-remote', which is about 70 bytes for each ref.
	maxListing = 512 << 20
	// largeListing is the size of git's packet trace from which a listing is worth reusing. That takes a few thousand refs,
	// which with protocol version 0 include those of pull requests.
	largeListing = 512 << 10
)

// runGit runs a git command whose remote "origin" is at url, with the module's credentials. If git fails, the error is a *hostError.
// anonymous reports whether it has succeeded over HTTP without sending a login.
func (r *request) runGit(ctx context.Context, loc location, url string, c command.Command) (anonymous bool, err error) {
	err = r.withFewCAs(loc.hostname(), url, func(config string) (err error) {
		if r.private {
			anonymous, err = r.runPrivateGit(ctx, url, config, c)
		} else {
			anonymous, err = r.runPublicGit(ctx, loc, url, config, c)
		}
		return err
	})
	return anonymous, err
}

func originSetting(url string) string { return "[remote \"origin\"]\n\turl = " + quoteGit(url) + "\n" }

func (r *request) runPrivateGit(ctx context.Context, url, config string, c command.Command) (anonymous bool, err error) {
	err = r.withCredentials(ctx, withoutScheme(url), func(e credentials.Entry) error {
		logins := r.logins(ctx, e, false)
		run := func(origin string, unasked netrc.Machine) error {
			v, err := r.startVisit(ctx, e, config+originSetting(origin), logins)
			if err != nil {
				return err
			}
			defer r.endVisit(ctx, v)
			if unasked.Password != "" {
				if err := v.sendLoginUnasked(origin, unasked); err != nil {
					return err
				}
			}
			anonymous, err = r.runGitIn(ctx, v, url, c)
			return err
		}
		err := run(url, netrc.Machine{})
		if limit, ok := errors.AsType[*hostError](err); ok && limit.quota && limit.anonymous && e.Password != "" {
			return repeatWithLogin(url, logins, limit, run)
		}
		return err
	})
	return anonymous, err
}

// runGitIn runs git once, with the configuration of v.
func (r *request) runGitIn(ctx context.Context, v *visit, url string, c command.Command) (anonymous bool, err error) {
	if input, ok := c.Stdin.(io.Seeker); ok { // an earlier try may have read it
		_, _ = input.Seek(0, io.SeekStart)
	}
	trace := v.file("http")
	c.Program, c.MaxSilence = "git", cmp.Or(c.MaxSilence, maxSilence)
	c.Env = slices.Concat(v.helperEnv, r.environ(r.access), v.env, c.Env, httpTraceEnv(trace))
	err = r.run(ctx, c)
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		output := v.scrub(exit.Stderr)
		failure := &hostError{verdict: matchVerdict(output), output: output, url: url, hasLogin: v.hadLogin(), anonymous: wasAnonymous(trace)}
		failure.applyHTTPTrace(trace)
		return false, failure
	}
	return err == nil && wasAnonymous(trace), err
}

// exchange describes what a git command has sent and received.
type exchange struct {
	traced    int64 // the size of git's packet trace, which omits packs
	anonymous bool  // see request.runGit
}

// connect is like runGit, but limits pending SSH logins.
func (r *request) connect(ctx context.Context, loc location, url string, c command.Command) (x exchange, _ error) {
	server, err := r.sshServer(ctx, loc, url)
	if err != nil {
		return x, err
	}
	trace, err := os.CreateTemp(r.visitsDir(), "packets-*")
	if err != nil {
		return x, fmt.Errorf("creating git's trace file: %w", err)
	}
	defer func() {
		_ = trace.Close()
		_ = os.Remove(trace.Name())
	}()
	if server != "" {
		done, err := r.admitLogin(ctx, server, trace)
		if err != nil {
			return x, err
		}
		defer done()
	}
	c.Env = append(slices.Clip(c.Env), "GIT_TRACE_PACKET="+trace.Name(), "GIT_TRACE_BARE=1")
	x.anonymous, err = r.runGit(ctx, loc, url, c)
	x.traced = fileSize(trace)
	r.cfg.Received(x.traced)
	return x, err
}

// fileSize returns 0 if the size is unknown.
func fileSize(f *os.File) int64 {
	info, err := f.Stat()
	if err != nil {
		return 0
	}
	return info.Size()
}

// withoutScheme returns the host and path of a URL.
func withoutScheme(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return text
	}
	return u.Host + u.Path
}

// listRefs requests a listing of the refs that the flags of 'git ls-remote' in kinds select. It tries the URLs that loc
// can stand for, starting with the preferred one if that is among them.
func (r *request) listRefs(ctx context.Context, loc location, preferred string, kinds ...string) (l listing, err error) {
	urls := r.urlsOf(loc)
	slices.SortStableFunc(urls, func(a, b string) int { return sliceutil.TrueFirst(a == preferred, b == preferred) })
	err = r.withHost(ctx, loc.hostname(), loc.URL, false, func() error {
		var failures []*hostError
		for _, url := range urls {
			l, err = r.listRefsAt(ctx, loc, url, kinds)
			e, failed := errors.AsType[*hostError](err)
			if !failed || e.reason == cacheapi.Busy {
				return err
			}
			// Without a message, a failure of the fallback protocol may only mean that SSH is disabled.
			isSilentSSH := strings.HasPrefix(strings.TrimSpace(e.output), "fatal: "+overSSH)
			if !isSilentSSH || len(failures) == 0 || failures[0].unreachable {
				failures = append(failures, e)
			}
		}
		e := mostTelling(failures)
		if e.reason == cacheapi.Broken { // any of the protocols may work next time
			for _, other := range failures {
				e.transience = max(e.transience, other.transience)
			}
		}
		return e
	})
	return l, err
}

// mostTelling returns the failure of the first protocol over which the host has responded. If that is not the
// first one, the host may serve the repository over another once it is reachable, so the result is an outage.
// It is also one if a host that demands a login fails over SSH with an unknown message.
func mostTelling(failures []*hostError) *hostError {
	lacksLogin := failures[0].reason == cacheapi.Denied && !failures[0].hasLogin && prompted.MatchString(failures[0].output)
	if i := slices.IndexFunc(failures, func(e *hostError) bool { return e.matched == overSSH }); i >= 0 && lacksLogin {
		return failures[i]
	}
	i := slices.IndexFunc(failures, func(e *hostError) bool { return !e.unreachable })
	if i <= 0 {
		return failures[0]
	}
	e := failures[i]
	scheme, _, _ := strings.Cut(e.url, "://")
	e.reason, e.output = cacheapi.Broken, "the host is unreachable over other protocols, and "+strings.ToUpper(scheme)+" failed with: "+e.output
	return e
}

// ignoredRedirect matches the failure of a git that was redirected only after it had sent its login.
var ignoredRedirect = anyOf(`HTTP 30[1278]`, `returned error: 30[1278]`)

func (r *request) listRefsAt(ctx context.Context, loc location, url string, kinds []string) (listing, error) {
	l := listing{url: url, fetchURL: url}
	list := func() error {
		var parser refs.Parser
		x, err := r.connect(ctx, loc, l.fetchURL, command.Command{
			Args:   slices.Concat([]string{"ls-remote", "-q"}, kinds, []string{"origin"}),
			Stdout: command.Lines(parser.Add), MaxOutput: maxListing, MaxSilence: listingTimeout,
			Env: []string{"GIT_HTTP_LOW_SPEED_LIMIT=1", fmt.Sprint("GIT_HTTP_LOW_SPEED_TIME=", maxSilence.Seconds())},
		})
		l.refs, l.large, l.anonymous = parser.Listing(), x.traced >= largeListing, x.anonymous
		return err
	}
	err := list()
	if e, ok := errors.AsType[*hostError](err); ok && r.private && ignoredRedirect.MatchString(e.output) {
		if l.fetchURL, _ = r.advertisement(ctx, url); l.fetchURL != url {
			err = list()
		}
	}
	// Git takes any page without tabs for an empty repository.
	e, failed := errors.AsType[*hostError](err)
	empty := err == nil && len(l.refs) == 0
	unparsable := failed && strings.Contains(e.output, "is this a git repository")
	mayBePage := empty || unparsable
	if mayBePage && strings.HasPrefix(l.fetchURL, "http") {
		_, pageErr := r.advertisement(ctx, l.fetchURL)
		err = cmp.Or(pageErr, err)
	}
	return l, err
}

// advertisement sends git's first request itself. It returns the URL to which a renamed repository has
// moved, or else url, and an error if the response is a web page.
func (r *request) advertisement(ctx context.Context, url string) (moved string, pageErr error) {
	_ = r.withCredentials(ctx, withoutScheme(url), func(e credentials.Entry) error {
		logins := r.logins(ctx, e, true)
		resp, err := r.get(ctx, r.web, strings.TrimSuffix(url, "/")+refsRequest, logins)
		if err != nil {
			return err
		}
		if base, ok := strings.CutSuffix(resp.Request.URL.String(), refsRequest); ok {
			moved = base
		}
		switch contentType := resp.Header.Get("Content-Type"); {
		case strings.HasPrefix(contentType, "application/x-git"):
		case isSignIn(resp):
			pageErr = signInError(url, logins.covers(withoutScheme(url)))
		case resp.StatusCode == http.StatusOK && contentType != "":
			pageErr = webPageError(url)
		}
		return resp.Body.Close()
	})
	return cmp.Or(moved, url), pageErr
}

// webPageError is the failure of a request for the repository at url that a bot filter or maintenance page has answered.
func webPageError(url string) *hostError {
	return &hostError{verdict: verdict{reason: cacheapi.Broken}, url: url, webPage: true, output: "the host sent a web page instead of the repository's refs"}
}

func isWebPageError(err error) bool {
	e, ok := errors.AsType[*hostError](err)
	return ok && e.webPage
}

// remote returns the repository of a.listed, for fetches that may outlive a.
func (a *attempt) remote() clone.Remote {
	r, loc, url := a.request, a.loc, a.listed.fetchURL
	return clone.Remote{URL: a.listed.url, Plain: a.repeated, Fetch: func(ctx context.Context, dir string, refspecs []string, depth int) error {
		args := []string{"fetch", "--progress", "--no-tags", "--no-prune", "--no-write-fetch-head", "--stdin"}
		if depth > 0 {
			args = append(args, fmt.Sprint("--depth=", depth))
		}
		fetch := func(silence time.Duration) error {
			return r.withHost(ctx, loc.hostname(), loc.URL, true, func() error {
				clone.RemoveLeftovers(dir)
				_, err := r.connect(ctx, loc, url, command.Command{
					Args: append(args, "origin"), Env: []string{"GIT_DIR=" + dir}, Stdin: strings.NewReader(strings.Join(refspecs, "\n") + "\n"), MaxSilence: silence,
				})
				r.cfg.Received(clone.FetchedBytes(dir))
				return err
			})
		}
		err := fetch(firstSilence)
		if errors.Is(err, command.ErrStalled) {
			err = fetch(maxSilence)
		}
		return fetchFailure(err)
	}}
}

// fetchFailure adds to err the error of package clone that it stands for, if any.
func fetchFailure(err error) error {
	e, ok := errors.AsType[*hostError](err)
	if !ok {
		return err
	}
	e.fetching = true
	switch {
	case strings.Contains(e.output, noShallow):
		return errors.Join(clone.ErrNoShallow, e)
	case hashRefused.MatchString(e.output):
		return errors.Join(clone.ErrHashRefused, e)
	case strings.Contains(e.output, "fatal: couldn't find remote ref HEAD"):
		return errors.Join(clone.ErrNoHead, e)
	}
	return e
}
