package direct

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/polite"
)

// maxHostWait is the longest wait for a host's throttling.
const maxHostWait = 10 * time.Second

// withHost waits until the limits of a host allow a request, calls send, and records the outcome for the host's backoff.
// It calls send again after a transient failure. resource names the repository or page.
func (r *request) withHost(ctx context.Context, name, resource string, large bool, send func() error) error {
	host, record := r.cfg.Hosts.Host(name, polite.Repository), r.cfg.Hosts.Outcomes().Of(name)
	for earlier := 0; ; earlier++ {
		var pause time.Duration
		var retry bool
		err := r.withSlot(ctx, host, resource, large, func() error {
			began := time.Now()
			err := send()
			e, failed := errors.AsType[*hostError](err)
			if err == nil {
				record.Clear(outcomes.Errors, workload(large))
			} else if failed && ctx.Err() == nil {
				pause, retry = r.planRetry(record, large, e, earlier)
			}
			if retry && e.transience != overloaded { // a few dropped connections must not mark the host as down
				host.Dropped()
			} else {
				r.recordOutcome(ctx, host, began, pause, err)
			}
			return err
		})
		if !retry || work.Sleep(ctx, pause) != nil {
			return err
		}
	}
}

func (r *request) withSlot(ctx context.Context, host *polite.Host, resource string, large bool, send func() error) error {
	o := r.options
	o.Group = resource
	leave, err := host.EnterWith(ctx, large, time.Now().Add(maxHostWait), o)
	if err != nil {
		return err
	}
	defer leave()
	if err := host.TurnWith(ctx, time.Now().Add(maxHostWait), r.options); err != nil {
		return err
	}
	return send()
}

// recordOutcome updates the backoff of a host. If it is busy, a pause that is not zero replaces the usual one.
func (r *request) recordOutcome(ctx context.Context, host *polite.Host, began time.Time, pause time.Duration, err error) {
	// The host repeats these errors for other modules, so they have only the phrase that was recognized.
	switch e, ok := errors.AsType[*hostError](err); {
	case err == nil, ok && (e.reason.Absent() || e.reason == cacheapi.Denied):
		host.Answered()
	case !ok, ctx.Err() != nil:
		host.Dropped()
	case e.reason == cacheapi.Busy:
		e.throttled, e.retryAfter = host.Name(), host.Refused(pause, pause > 0, "the host is refusing requests: "+e.matched)
	case e.unreachable && !r.options.Completion && !r.lacksHost(ctx, e):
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
	return r.cfg.Hosts.Host(u.Hostname(), polite.Repository).CrawlWith(ctx, u.EscapedPath(), r.options)
}
