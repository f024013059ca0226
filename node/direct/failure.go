package direct

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/node/direct/internal/layout"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

var errDiscovery = errors.New("go-import discovery failed")

// hostError is the failure of a request to a host. Requests for several modules can share it, and
// request.explain words it for one of them.
type hostError struct {
	verdict

	output    string // without secrets
	url       string // of the repository; empty for a go-import page
	hasLogin  bool   // the request had a login for HTTPS
	discovery bool   // it was for a go-import page
	fetching  bool   // it was for objects of a repository that had just been listed
	anonymous bool   // git has used HTTP, and sent no login
	webPage   bool   // the host has sent a web page instead of refs
	location  string // the target of a redirect that git has not followed

	anonymousAt string // the scheme and host of a server that has refused this node's own request, which had no login

	throttled  string // the name of the host, if that is now throttled
	retryAfter time.Duration
}

func (e *hostError) Error() string { return e.output }

func notFound(text string) error {
	return &cacheapi.Error{Reason: cacheapi.NotFound, Source: source, Text: textfmt.Line(text, 2*maxLine)}
}

// isInvalid reports whether err means that an intact commit has no valid module.
func isInvalid(err error) bool {
	_, invalid := errors.AsType[layout.InvalidError](err)
	return invalid || errors.Is(err, modpack.ErrInvalid)
}

// isAbsent reports whether err means that the repository lacks a version.
func isAbsent(err error) bool { return isInvalid(err) || cacheapi.ReasonOf(err).Absent() }

func internalError(op string, err error) error {
	return &cacheapi.Error{Reason: cacheapi.Internal, Source: source, Text: "internal error while fetching from version control", Err: errors.Join(errors.New(op), err)}
}

// explain converts any error to a *cacheapi.Error for the client.
func (r *request) explain(ctx context.Context, err error) error {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return new(*e) // other requests may share it
	}
	if reason, ok := errors.AsType[refusal](err); ok {
		return r.explainRefusal(reason)
	}
	if e, ok := errors.AsType[*hostError](err); ok {
		return r.explainHostError(ctx, new(*e))
	}
	switch {
	case ctx.Err() != nil:
		return &cacheapi.Error{Reason: cacheapi.Slow, Source: source, Text: "request canceled before a response arrived", Err: ctx.Err()}
	case isInvalid(err):
		return notFound(r.summarize(err.Error()))
	case errors.Is(err, command.ErrStalled):
		return &cacheapi.Error{Reason: cacheapi.Slow, Source: source, Text: "version control command timed out", Err: context.DeadlineExceeded}
	case errors.Is(err, shared.ErrStopped):
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), Err: err}
	}
	e := &cacheapi.Error{Reason: cacheapi.Broken, Source: source, Text: r.summarize(err.Error())}
	if hint := matchVerdict(err.Error()).hint; hint != "" {
		e.Source, e.Text, e.Err = "", hint+": "+e.Text, egress.ErrLocal
	}
	return e
}

// explainHostError may modify failure. If the host may be hiding a private module's repository from this
// node, the result is Denied, because clients treat NotFound as final.
func (r *request) explainHostError(ctx context.Context, failure *hostError) error {
	switch {
	case failure.fetching && failure.reason.Absent(): // the listing has shown that the repository exists
		failure.reason = cacheapi.Broken
	case failure.fetching, !failure.ambiguous:
	case failure.reason == cacheapi.Denied && !r.private && r.isMissing(ctx, failure.url):
		failure.reason = cacheapi.NotFound
	case failure.reason.Absent() && r.private && r.authenticated(failure):
		failure.reason = cacheapi.Denied
	}
	e := &cacheapi.Error{Reason: failure.reason, Source: cmp.Or(failure.throttled, source), Text: r.summarize(failure.output), RetryAfter: failure.retryAfter}
	if failure.hint != "" && failure.reason == cacheapi.Broken { // the problem is on this node, not on a host
		e.Source = ""
	}
	advice, mayBeMistyped := r.advice(ctx, failure)
	if advice != "" {
		e.Text = advice + ": " + e.Text
	}
	if mayBeMistyped {
		r.log.InfoContext(ctx, "private repository not found or not readable", "module", r.target.Path, "cause", e.Text)
		e.Text = checkSpelling
		if !r.authenticated(failure) {
			e.Text += "; if it is right, ask the proxy operator to add credentials for " + r.suggestedPattern()
		}
	}
	switch {
	case r.lacksHost(ctx, failure):
		e.Err = upstream.ErrNoHost
	case failure.unreachable, failure.failsRoute:
		e.Err = egress.ErrUnreachable
	}
	if failure.hint != "" {
		e.Err = errors.Join(egress.ErrLocal, e.Err)
	}
	if failure.discovery {
		e.Err = errors.Join(errDiscovery, e.Err)
	}
	return e
}

const checkSpelling = "no such repository, or the proxy may not read it: check the spelling"

// authenticated reports whether the request had credentials for the host. If it had none, a "not
// found" is reliable, because a host that hides a repository demands credentials first.
func (r *request) authenticated(failure *hostError) bool {
	return r.entry.HasSecret() || failure.hasLogin || strings.Contains(failure.output, overSSH) // SSH always authenticates
}

// isMissing reports whether an unauthenticated request for a repository's web page returns 404 or
// 410. Hosts that hide private repositories also demand credentials for nonexistent ones, so the go
// command makes the same check (see loadRefs in cmd/go/internal/modfetch/codehost).
func (d *Direct) isMissing(ctx context.Context, url string) bool {
	if !strings.HasPrefix(url, "https://") {
		return false
	}
	status, err := d.cfg.Status(ctx, url)
	return err == nil && (status == http.StatusNotFound || status == http.StatusGone)
}

// advice returns a hint on how the node's operator can fix the problem, or "". mayBeMistyped reports whether a
// mistake in a private module's path would have the same effect.
func (r *request) advice(ctx context.Context, failure *hostError) (_ string, mayBeMistyped bool) {
	pattern := r.suggestedPattern()
	mayBeHidden := failure.reason == cacheapi.NotFound && (failure.ambiguous || failure.discovery)
	switch {
	case failure.hint != "":
		return failure.hint, false
	case mayBeHidden && r.private && !r.authenticated(failure):
		return "no credentials were sent because the module has no entry in the --credentials file", true
	case mayBeHidden && r.private:
		return "", true
	case failure.reason == cacheapi.NotFound && failure.ambiguous && !r.private:
		return "repository not found or not visible; if it is private, ask the proxy operator to add " + pattern + " to --private", false
	case failure.reason != cacheapi.Denied || strings.Contains(failure.output, notAllowed):
		return "", false
	case !r.private:
		return "the host denied access; if the module is private, ask the proxy operator to add " + pattern + " to --private and a token, " +
			"password or SSH key for it to the --credentials file", false
	}
	return r.credentialAdvice(ctx, failure, pattern)
}

// credentialAdvice is the advice for a private module whose host has denied access. pattern is for a new entry.
func (r *request) credentialAdvice(ctx context.Context, failure *hostError, pattern string) (_ string, mayBeMistyped bool) {
	const file = " in the --credentials file"
	_, known := r.knownLocation(ctx, r.target.Path)
	loginStoppedWorking := r.outcomeOf(failure) == prober.LoginRequired && r.cfg.Prober.HasSupplied(r.sourceOf(ctx, known))
	switch e, withheld := r.entry, whyWithheld(r.entry, failure); {
	case withheld != "":
		return withheld, false
	case !e.HasSecret() && (failure.rejectsLogin() || loginStoppedWorking):
		return "the host rejected this node's credentials from its netrc file, SSH configuration or --git-config", false
	case !e.HasSecret() && r.authenticated(failure):
		return "repository not found or not visible to this node's account; ask the proxy operator to add " + pattern +
			" with a token, password or SSH key to the --credentials file", failure.ambiguous
	case !e.HasSecret():
		return "this node has no credentials for the repository; ask the proxy operator to add " + pattern + " with a token, password or SSH key to the --credentials file", failure.ambiguous
	case failure.discovery && e.SSHKey != "" && e.Password == "":
		return e.Pattern + " has an SSH key" + file + ", but the host requires HTTPS authentication to locate the repository; " +
			"add a token, a password or a repository to that entry", false
	case pemfile.IsEncrypted([]byte(e.SSHKey)):
		return "the SSH key for " + e.Pattern + file + " " + secret.ErrPassphrase.Error(), false
	case failure.ambiguous && !failure.hasLogin:
		return "repository not found, or the SSH key for " + e.Pattern + file + " has no read access; to locate repositories in GitLab subgroups, " +
			"add a token to that entry", true
	case failure.ambiguous && !failure.rejected:
		return "repository not found, or the credentials for " + e.Pattern + file + " have no access to it", true
	default:
		return "the host rejected the credentials for " + e.Pattern + file, false
	}
}

const maxLine = 300 // limits the command output in an error message, in bytes

var (
	urlCredentials = regexp.MustCompile(`://[^/\s]*@`)
	// inClone matches the go command's report of a VCS command that failed in a clone.
	inClone = regexp.MustCompile(`\b(git|hg|svn|bzr|fossil) [^\n]* in \S*/vcs/[0-9a-f]{64}: exit status \d+`)
	// boilerplate matches separators, progress messages and generic advice.
	boilerplate = regexp.MustCompile(`^(remote: *)?=*$|^downloading |^(remote: )?((Enumerating|Counting|Compressing|Receiving) objects|Resolving deltas|Total \d)|^Please make sure you have the correct|^and the repository exists|^Confirm the import path|^If this is a private repo`)
)

// summarize reduces error output to one line, without local paths or credentials in URLs.
func (r *request) summarize(text string) string {
	text = strings.ReplaceAll(inClone.ReplaceAllString(text, "$1"), r.cfg.Dir, "…")
	var parts []string
	for part := range strings.Lines(text) {
		part = strings.TrimPrefix(strings.TrimSpace(part), "go: ")
		if part = strings.TrimPrefix(part, r.target.Path+"@"+r.target.Version+": "); !boilerplate.MatchString(part) {
			parts = append(parts, strings.TrimRight(strings.TrimPrefix(part, "remote: "), ".:"))
		}
	}
	line := textfmt.Line(urlCredentials.ReplaceAllString(strings.ToValidUTF8(strings.Join(parts, ": "), ""), "://"), maxLine)
	return cmp.Or(line, "the command failed with no output")
}
