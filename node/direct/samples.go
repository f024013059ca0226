package direct

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
)

// This file describes code hosts to the prober, and requests its samples.

// sourceOf returns the host of loc, with the credentials that the requested module gets for it. If
// loc is zero, that is the host in the module's path.
func (r *request) sourceOf(ctx context.Context, loc location) prober.Source {
	host, _, _ := strings.Cut(r.target.Path, "/")
	place := r.target.Path
	if loc.URL != "" {
		host, place = loc.hostname(), withoutScheme(loc.urls(false)[0])
	}
	s := prober.Source{Host: host, Name: r.entry.Pattern, Configured: r.private, HasEntry: r.entry.HasSecret()}
	switch {
	case s.HasEntry:
	case r.private:
		s.Name = cmp.Or(longestNamedPrefix(r.cfg.Credentials.GitConfig(ctx), place), host) + " (netrc, SSH or --git-config)"
	default:
		s.Name = "public modules"
	}
	d, want := r.Direct, s
	s.Request = func(ctx context.Context, t target.Target) prober.Result { return d.requestSample(ctx, want, t) }
	s.Fingerprint = d.fingerprint
	return s
}

// fingerprint returns a hash of the credentials for t. It covers the git configuration, but not the files that
// this includes or the output of its helpers.
func (d *Direct) fingerprint(ctx context.Context, t target.Target) [sha256.Size]byte {
	r, known := d.knownLocation(ctx, t.Path)
	e := r.entry
	data := fmt.Appendf(nil, "%x %q %q %q %q", e.Fingerprint(), e.Pattern, e.Hosts, e.SSHHost, known.URL)
	logins := r.logins(ctx, e, false)
	for _, place := range []string{t.Path, withoutScheme(known.URL)} {
		host, path, _ := strings.Cut(place, "/")
		login, _ := logins.find(&url.URL{Scheme: "https", Host: host, Path: "/" + path})
		data = fmt.Appendf(data, " %q %q", login.Login, login.Password)
	}
	if !e.HasSecret() {
		data = append(data, d.cfg.Credentials.GitConfig(ctx)...)
	}
	return sha256.Sum256(data)
}

// configuredURL matches the host and path of a URL in a git configuration, without its login.
var configuredURL = regexp.MustCompile(`\bhttps?://(?:[^/@\s"]*@)?([^/@\s"]+/[^@\s"\]]+)`)

// wasAnonymous reports whether git's HTTP trace has requests, and none of them has a login.
func wasAnonymous(traceFile string) bool {
	trace, _ := os.ReadFile(traceFile) // there is none for SSH
	return len(trace) > 0 && !sentLogin.Match(trace)
}

var sentLogin = regexp.MustCompile(`(?i)=> Send header: Authorization:`)

// longestNamedPrefix returns the longest HOST/PATH in a git configuration that contains a repository, or "".
// Git can have another login for each, through insteadOf, an extra header or a helper.
func longestNamedPrefix(config []byte, repository string) (longest string) {
	for _, match := range configuredURL.FindAllSubmatch(config, -1) {
		prefix := strings.TrimSuffix(string(match[1]), "/")
		if len(prefix) > len(longest) && strings.HasPrefix(repository+"/", prefix+"/") {
			longest = prefix
		}
	}
	return longest
}

// noteListing tells the prober the result of listing the repository at loc.
func (r *request) noteListing(ctx context.Context, loc location, l listing, err error) {
	if err != nil {
		r.noteFailure(ctx, loc, err)
	} else if list, err := target.ForModule(r.target.Path, target.List); err == nil {
		r.cfg.Prober.Supplied(r.sourceOf(ctx, loc), prober.Sample{Group: loc.URL, File: list, Anonymous: l.anonymous})
	}
}

// noteFailure has the host of loc tested if the request may raise an alarm. loc may be zero.
func (r *request) noteFailure(ctx context.Context, loc location, err error) {
	if !r.options.May(purpose.RaiseAlarm) || r.options.SkipThrottled || ctx.Err() != nil {
		return
	}
	r.cfg.Prober.Failed(r.sourceOf(ctx, loc), prober.Sample{Group: cmp.Or(loc.URL, r.target.Path), File: r.target}, r.outcomeOf(err))
}

var errNoTag = &hostError{verdict: verdict{reason: cacheapi.NotFound}, discovery: true, output: "the go-import page has no tag for the module"}

// requestSample does what any request for t must do first: it reads the go-import page and lists the
// branches. It fetches no objects, and does not use or change what earlier requests have found.
func (d *Direct) requestSample(ctx context.Context, source prober.Source, t target.Target) prober.Result {
	r, err := d.newRequest(ctx, t, cacheapi.Options{Purpose: purpose.Sample, SkipThrottled: true, Revalidate: true})
	if err != nil {
		return prober.Result{}
	}
	isSameSource := func(loc location) bool {
		now := r.sourceOf(ctx, loc)
		return now.Host == source.Host && now.Name == source.Name
	}

	// Git goes first if its host also serves the page. GitLab counts a failed login for the page, but returns
	// 404, so it would take a second one to recognize the rejection.
	_, known := r.knownLocation(ctx, t.Path)
	gitFirst := r.private && known.unconfirmed && known.URL != "" && strings.HasPrefix(t.Path, known.hostname()+"/") && isSameSource(known)
	var listErr error
	if gitFirst {
		_, listErr = r.listRefs(ctx, known, "", "--heads")
		if result := r.resultOf(listErr); result.Outcome == prober.LoginRejected || ctx.Err() != nil {
			return result
		}
	}

	loc, err := r.locateAfresh(ctx, known)
	isGit := err != nil || loc.VCS == "git"
	switch {
	case !isSameSource(loc), !isGit:
		return prober.Result{Outcome: prober.Obsolete}
	case errors.Is(err, errNoTag) && known.URL != "" && !r.isRefused(ctx, known):
		// A bot filter's page has no tag either. Only the repository tells it from a refusal.
		if !gitFirst {
			_, listErr = r.listRefs(ctx, known, "", "--heads")
		}
		if result := r.resultOf(listErr); result.Outcome == prober.Unavailable {
			return result
		}
		return r.resultOf(err)
	case err != nil:
		return r.resultOf(err)
	case r.isRefused(ctx, loc):
		return prober.Result{Outcome: prober.Obsolete}
	case !gitFirst || loc.URL != known.URL:
		_, listErr = r.listRefs(ctx, loc, "", "--heads")
	}
	return r.resultOf(listErr)
}

func (r *request) resultOf(err error) prober.Result {
	if err == nil {
		return prober.Result{Outcome: prober.Supplied}
	}
	if isRefusal(err) {
		return prober.Result{Outcome: prober.Obsolete}
	}
	result := prober.Result{Outcome: r.outcomeOf(err), Detail: r.summarize(err.Error())}
	if e, ok := errors.AsType[*hostError](err); ok && e.reason == cacheapi.Denied && e.hint == "" {
		result.Detail = cmp.Or(whyWithheld(r.entry, e), result.Detail)
	}
	isKeyRejected := result.Outcome == prober.LoginRejected && strings.Contains(err.Error(), overSSH)
	if isKeyRejected && pemfile.IsEncrypted([]byte(r.entry.SSHKey)) {
		result.Detail = "the SSH key " + secret.ErrPassphrase.Error()
	}
	return result
}

// locateAfresh reads the module's go-import page, if it needs one. With an error, it returns the last known location.
func (r *request) locateAfresh(ctx context.Context, known location) (location, error) {
	if !known.unconfirmed {
		return known, nil
	}
	if err := r.admitSite(ctx); err != nil {
		return known, err
	}
	p, err := r.getPage(ctx, r.target.Path)
	site, _, _ := strings.Cut(r.target.Path, "/")
	isReplaceable := known.URL != "" && known.hostname() != site
	switch {
	case err != nil && isReplaceable && r.outcomeOf(err) == prober.Unavailable:
		return known, nil
	case err != nil:
		return known, err
	}
	tag, err := goimport.Select(p.tags, r.target.Path)
	if err != nil {
		return known, errNoTag
	}
	return location{Tag: tag}, nil
}

// outcomeOf classifies the error of a listing or a go-import page.
func (r *request) outcomeOf(err error) prober.Outcome {
	e, isFromHost := errors.AsType[*hostError](err)
	reason := cacheapi.ReasonOf(err)
	if isFromHost {
		reason = e.reason
	}
	isDenial := reason == cacheapi.Denied || reason.Missing()
	switch {
	case errors.Is(err, credentials.ErrRejected):
		return prober.LoginRejected
	case errors.Is(err, command.ErrStalled), errors.Is(err, context.DeadlineExceeded), reason == cacheapi.Broken, reason == cacheapi.Slow:
		return prober.Unavailable
	case !isFromHost, !isDenial:
		return prober.Inconclusive
	case !r.private:
		return prober.Refused
	case e.rejectsLogin():
		return prober.LoginRejected
	case e.rejected, prompted.MatchString(e.output):
		return prober.LoginRequired
	}
	return prober.NoAccess
}
