package direct

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// webPingWait is how long a ping waits for a repository's web server before it also tries git.
const webPingWait = 500 * time.Millisecond

// knownLocation returns the repository of a path if that needs no request, and else the zero location.
func (d *Direct) knownLocation(ctx context.Context, path string) (*request, location) {
	r := &request{Direct: d, target: target.Target{Path: path}, access: d.accessFor(path)}
	r.entry, _ = d.cfg.Credentials.For(ctx, path)
	if tag, _ := r.impliedTag(); tag.URL != "" {
		return r, location{Tag: tag}
	}
	last, _ := d.lastLocation(path)
	return r, location{Tag: goimport.Tag{VCS: "git", URL: last.URL}, unconfirmed: true}
}

// HasLocation reports whether the repository of a path is known.
func (d *Direct) HasLocation(ctx context.Context, path string) bool {
	_, loc := d.knownLocation(ctx, path)
	return loc.URL != ""
}

// RepositoryOf returns the URL of the repository of a path, or the path if that is unknown.
func (d *Direct) RepositoryOf(ctx context.Context, path string) string {
	_, loc := d.knownLocation(ctx, path)
	return cmp.Or(loc.URL, path)
}

// HostOf names the server on which a fetch of path depends: that of its repository, or of its go-import page.
func (d *Direct) HostOf(ctx context.Context, path string) string {
	r, loc := d.knownLocation(ctx, path)
	if loc.URL == "" {
		return siteOf(path)
	}
	return strings.TrimSpace(loc.hostname() + " " + r.entry.SSHHost)
}

func siteOf(path string) string {
	site, _, _ := strings.Cut(path, "/")
	return site + ":443"
}

// AnyHostHangs reports whether some server is known to hang.
func (d *Direct) AnyHostHangs() bool { return d.hangs.Any() }

// KnownToHang reports whether the server that HostOf names is known to hang.
func (d *Direct) KnownToHang(ctx context.Context, path string) bool {
	if !d.hangs.Any() || !d.hangs.Known(d.HostOf(ctx, path)) {
		return false
	}
	r, loc := d.knownLocation(ctx, path)
	return !r.isRefused(ctx, loc)
}

// Hangs is like KnownToHang, but pings the server if necessary.
func (d *Direct) Hangs(ctx context.Context, path string) bool {
	r, loc := d.knownLocation(ctx, path)
	var hangs bool
	switch {
	case r.isRefused(ctx, loc):
	case loc.URL == "":
		hangs = r.siteHangs(ctx)
	case loc.VCS == "git":
		hangs = d.hangs.Check(ctx, d.HostOf(ctx, path), r.private, func(ctx context.Context) bool { return r.pingRepository(ctx, loc) })
	}
	if hangs { // clients get earlier responses instead of an error
		r.target, _ = target.ForModule(path, target.List)
		r.noteFailure(ctx, loc, context.DeadlineExceeded)
	}
	return hangs
}

func (r *request) siteHangs(ctx context.Context) bool {
	site := siteOf(r.target.Path)
	return !r.isInsecure(r.target.Path) && r.hangs.Check(ctx, site, r.private, func(ctx context.Context) bool {
		return !r.isThrottled(site) && r.pingWeb(ctx, strings.TrimSuffix(site, ":443")) != nil && ctx.Err() != nil
	})
}

func (d *Direct) isThrottled(host string) bool {
	return d.cfg.Hosts.Host(host, hostlimit.Repository).IsPaused()
}

// pingWeb fails unless an HTTPS server sends any response.
func (r *request) pingWeb(ctx context.Context, host string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "https://"+host+"/robots.txt", nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", r.cfg.Agent)
	resp, err := r.web.RoundTrip(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// pingRepository implements outcomes.Ping. An HTTP request tests the host most quickly, but only git knows
// the operator's routes to the host.
func (r *request) pingRepository(ctx context.Context, loc location) (timedOut bool) {
	if r.prepare() != nil || r.isThrottled(loc.hostname()) {
		return false
	}
	pinging, stop := context.WithCancel(ctx)
	defer stop()
	var responded, waited atomic.Bool
	note := func(err error) {
		e, ok := errors.AsType[*hostError](err)
		refusedByHost := ok && !e.unreachable && e.pattern != nil
		slow := ok && e.reason == cacheapi.Slow
		if err == nil || refusedByHost {
			responded.Store(true)
			stop()
		} else if ctx.Err() != nil || slow {
			waited.Store(true)
		}
	}
	var pings sync.WaitGroup
	urls := r.urlsOf(loc)
	if u, err := url.Parse(urls[0]); err == nil && u.Scheme == "https" && r.entry.SSHKey == "" && !r.isThrottled(siteOf(u.Hostname())) {
		pings.Go(func() { note(r.pingWeb(pinging, u.Host)) })
		_ = work.Sleep(pinging, webPingWait)
	}
	for _, remote := range urls {
		if pinging.Err() == nil {
			pings.Go(func() {
				_, err := r.runGit(pinging, loc, remote, command.Command{Args: []string{"ls-remote", "--heads", "origin"}})
				note(err)
			})
		}
	}
	pings.Wait()
	return waited.Load() && !responded.Load()
}

// locateUnlessHanging is like locate, but does not wait for a vanity host that hangs or is throttled if a record can replace it.
func (r *request) locateUnlessHanging(ctx context.Context) (location, error) {
	site := siteOf(r.target.Path)
	isReplaceable := func(ctx context.Context) bool {
		_, loc := r.knownLocation(ctx, r.target.Path)
		return loc.URL != "" && loc.unconfirmed && siteOf(loc.hostname()) != site
	}
	if !r.hangs.Known(site) || !isReplaceable(ctx) {
		waiting, stop := hang.Until(ctx, r.log, func(ctx context.Context) bool {
			return isReplaceable(ctx) && (queuing.From(ctx).ThrottledBy() == site || r.siteHangs(ctx))
		})
		defer stop()
		if loc, err := r.locate(waiting); !errors.Is(err, hang.ErrHangs) {
			return loc, err
		}
		if queuing.From(ctx).ThrottledBy() == site { // the route to it works
			return location{}, &cacheapi.Error{Reason: cacheapi.Busy, Source: site, Text: "the go-import page is rate limited"}
		}
	}
	return location{}, pageFailure(context.DeadlineExceeded)
}
