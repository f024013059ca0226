package direct

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/credentials"
)

// withHost waits until the limits of a host allow a request, calls send, and records the outcome for the host's backoff.
// It calls send again after a transient failure or a rate limit. resource names the repository or page.
func (r *request) withHost(ctx context.Context, name, resource string, large bool, send func() error) error {
	host, record := r.cfg.Hosts.Host(name, hostlimit.Repository), r.cfg.Hosts.Outcomes().Of(name)
	queue := host.NewRequest(large, queueOptions(r.options, r.entry, resource))
	defer queue.Leave()
	for failures := 0; ; {
		if err := queue.Turn(ctx); err != nil {
			return err
		}
		began := time.Now()
		err := send()
		e, failed := errors.AsType[*hostError](err)
		failed = failed && ctx.Err() == nil
		switch {
		case err == nil:
			record.Clear(outcomes.Errors, workload(large))
		case failed && e.reason == cacheapi.Busy:
			// The host repeats this text for other modules, so it has only the phrase that was recognized.
			e.throttled, e.retryAfter = host.Name(), queue.Refused(host, e.retryAfter, "the host is refusing requests: "+e.matched)
			if !queue.Requeue(ctx, host) {
				return cmp.Or(context.Cause(ctx), err)
			}
			continue
		case failed && r.mayRetry(record, large, e, failures):
			host.Dropped() // a few dropped connections must not mark the host as down
			queue.Leave()
			if work.Sleep(ctx, dropBackoff.Delay(failures)) != nil {
				return err
			}
			failures++
			continue
		}
		r.recordOutcome(ctx, host, queue, resource, began, err)
		return err
	}
}

// queueOptions returns o with the account and group of a request for a repository's URL or a page's import path.
// The group has the form of an import path, so that the refusals of a repository and of its pages are related.
func queueOptions(o cacheapi.Options, entry credentials.Entry, resource string) cacheapi.Options {
	o.Group = resource
	if u, err := url.Parse(resource); err == nil && u.Host != "" {
		o.Group = u.Hostname() + strings.TrimSuffix(u.Path, ".git")
	}
	if entry.HasSecret() {
		o.Account = entry.Pattern
	}
	return o
}

// recordOutcome updates the backoff of a host.
func (r *request) recordOutcome(ctx context.Context, host *hostlimit.Host, queue *hostlimit.Request, resource string, began time.Time, err error) {
	// The host repeats these errors for other modules, so they have only the phrase that was recognized.
	e, ok := errors.AsType[*hostError](err)
	timedOut := errors.Is(err, command.ErrStalled) || (ok && e.reason == cacheapi.Slow && !e.unreachable)
	switch {
	case err == nil, ok && (e.reason.Absent() || e.reason == cacheapi.Denied):
		queue.Accepted(host)
	case ctx.Err() != nil, !r.options.May(purpose.CountAgainstHost):
		host.Dropped()
	case timedOut:
		host.Failed(resource, began, true, &cacheapi.Error{Reason: cacheapi.Slow, Source: source, Text: "no response from " + host.Name()})
	case ok && e.unreachable && !r.lacksHost(ctx, e):
		host.Failed(r.target.String(), began, false, &cacheapi.Error{Reason: e.reason, Source: source, Text: "cannot reach " + host.Name() + ": " + e.matched})
	default:
		host.Dropped()
	}
}

var noHost = anyOf(`no such host`, `Could not resolve host`)

// lacksHost reports whether e is due to a host name in the module path that does not exist.
func (r *request) lacksHost(ctx context.Context, e *hostError) bool {
	if !noHost.MatchString(e.output) {
		return false
	}
	site, _, _ := strings.Cut(r.target.Path, "/")
	_, err := r.cfg.LookupHost(ctx, site)
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}

// checkRobots applies the robots.txt of a repository's host to background requests over HTTP.
func (r *request) checkRobots(ctx context.Context, loc location) error {
	u, err := url.Parse(loc.urls(false)[0])
	if err != nil || r.entry.SSHKey != "" || !strings.HasPrefix(u.Scheme, "http") {
		return err
	}
	return r.cfg.Hosts.Host(u.Hostname(), hostlimit.Repository).Crawl(ctx, u.EscapedPath(), r.robots, r.options)
}

// robots implements hostlimit.GetRobots.
func (r *request) robots(ctx context.Context, host string) (status int, body []byte, _ error) {
	h := r.cfg.Hosts.Host(host, hostlimit.Repository)
	if err := h.Turn(ctx, time.Now().Add(r.cfg.Silence), cacheapi.Options{}); err != nil {
		return 0, nil, err
	}
	defer h.Dropped()
	resp, err := r.get(ctx, r.web, "https://"+host+"/robots.txt", logins{})
	if isRefusal(err) { // as if the host had refused it
		return http.StatusForbidden, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, hostlimit.MaxRobots))
	return resp.StatusCode, body, err
}
