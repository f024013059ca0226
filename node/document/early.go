package document

import (
	"bytes"
	"context"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/route"
)

// This file lets developers see their own push. The documents of a private module from version control, and
// its cached 404s, are checked again after seconds instead of a minute.
//
// Such an early check is optional. It uses only a host's spare capacity, and if it does not succeed promptly,
// the stored response is still fresh. An unchanged response is not stored again.

const (
	earlyAfter = 3 * time.Second // package direct extends this by the time for which it reuses a listing
	// earlyWait is how long clients wait for an early check. It goes on for up to earlyTimeout, for later clients.
	earlyWait, earlyTimeout = 2 * time.Second, 30 * time.Second
	// earlyPause is how long a repository gets no early check after one has failed or taken longer than earlyWait.
	// If two repositories of a host are slow within that time, all pause, or one command would wait for each.
	earlyPause     = time.Minute
	maxEarlyChecks = 1 << 14
)

// earlyCheck is the last early check of a document.
type earlyCheck struct {
	began time.Time
	op    *queuing.Op
	done  chan struct{}
}

// earlyPauses holds the repositories and hosts that get no early checks.
type earlyPauses struct {
	since lru.Cache[string, time.Time] // by repository or host

	mu       sync.Mutex                // guards lastSlow, because concurrent checks time out together
	lastSlow lru.Cache[string, string] // the repository, by host
}

func newEarlyPauses() *earlyPauses {
	return &earlyPauses{since: lru.New[string, time.Time](maxEarlyChecks), lastSlow: lru.New[string, string](maxEarlyChecks)}
}

// hostOf returns the host in a repository's URL, or in the module path that stands for it.
func hostOf(repository string) string {
	if u, err := url.Parse(repository); err == nil && u.Host != "" {
		return u.Host
	}
	host, _, _ := strings.Cut(repository, "/")
	return host
}

func (p *earlyPauses) isPaused(name string) bool {
	since, ok := p.since.Peek(name)
	return ok && time.Since(since) < earlyPause
}

func (p *earlyPauses) has(repository string) bool {
	return p.isPaused(repository) || p.isPaused(hostOf(repository))
}

func (p *earlyPauses) add(repository string, isSlow bool) {
	p.since.Add(repository, time.Now())
	if !isSlow {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	host := hostOf(repository)
	previous, _ := p.lastSlow.Peek(host)
	if p.lastSlow.Add(host, repository); previous != repository && p.isPaused(previous) {
		p.since.Add(host, time.Now())
	}
}

// followsPushes reports whether t is checked early. source is that of its stored response, if known.
func (d *Documents) followsPushes(t target.Target, source string) bool {
	return d.Files.IsPrivate(t) && !t.IsProvisional() && (source == "direct" || d.IsDirect(t.Path))
}

// untilEarlyCheck returns how long a response that the source gave at a time needs no early check.
func (d *Documents) untilEarlyCheck(t target.Target, fetched time.Time) time.Duration {
	if last, ok := d.earlyChecks.Peek(t.String()); ok && last.began.After(fetched) {
		fetched = last.began
	}
	return max(0, earlyAfter-time.Since(fetched))
}

// afterEarlyCheck returns doc, the stored document of req, or what an early check has replaced it with.
func (d *Documents) afterEarlyCheck(ctx context.Context, req cacheapi.Request, doc document) document {
	if t := req.Target; d.followsPushes(t, doc.Source) && d.isFresh(t, doc) && d.checkEarly(ctx, req, doc.Fetched) {
		return d.stored(ctx, t)
	}
	return doc
}

// checkEarly checks the document of req if that is due for a response from the given time, and
// waits briefly for the result. It reports whether a check has ended meanwhile.
func (d *Documents) checkEarly(ctx context.Context, req cacheapi.Request, fetched time.Time) (checked bool) {
	t := req.Target
	isDue := time.Since(fetched) >= earlyAfter && (req.Purpose.May(purpose.CountAsUse) || req.IsPrefetch())
	if !isDue || d.Routes.Upstream.Offline() || (d.Hangs != nil && d.Hangs.Known(ctx, t)) {
		return false
	}
	repository := d.RepositoryOf(ctx, t.Path)
	if d.earlyPauses.has(repository) {
		return false
	}
	check := d.startEarlyCheck(ctx, req, repository)
	if check == nil {
		return false
	}
	defer check.op.Join(ctx)()
	return work.AwaitFor(ctx, check.done, earlyWait-time.Since(check.began))
}

// startEarlyCheck returns the running check of req's document, or starts one if that is due. Otherwise it returns nil.
func (d *Documents) startEarlyCheck(ctx context.Context, req cacheapi.Request, repository string) *earlyCheck {
	t, first := req.Target, d.Routes.First(req)
	d.mu.Lock()
	defer d.mu.Unlock()
	switch last, ok := d.earlyChecks.Get(t.String()); {
	case ok && !work.IsClosed(last.done):
		return last
	case ok && time.Since(last.began) < earlyAfter:
		return nil
	}
	check := &earlyCheck{began: time.Now(), done: make(chan struct{})}
	ctx, check.op = queuing.Share(ctx, nil)
	if d.Jobs.Go(func() {
		defer close(check.done)
		defer check.op.Cancel(nil)
		defer time.AfterFunc(earlyWait, func() { d.earlyPauses.add(repository, true) }).Stop()
		err := d.Jobs.DoOptional(ctx, t, earlyTimeout, func(ctx context.Context) error { return d.fetchEarly(ctx, t, first) })
		if isUnknownRevision := t.Kind == target.Query && cacheapi.ReasonOf(err).Missing(); err != nil && !isUnknownRevision {
			d.earlyPauses.add(repository, cacheapi.ReasonOf(err) == cacheapi.Slow)
		}
	}) != nil {
		return nil
	}
	d.earlyChecks.Add(t.String(), check)
	return check
}

// fetchEarly gets t from coordinator c, which makes its own early check if it is another node, and stores any change.
func (d *Documents) fetchEarly(ctx context.Context, t target.Target, c route.Coordinator) (err error) {
	old := d.stored(ctx, t)
	var doc document
	if c.Self {
		doc, err = d.readUpstream(ctx, t, old, cacheapi.Options{Purpose: purpose.Prefetch, Demand: context.Background(), VCS: cacheapi.VCSOptions{IsEarly: true}})
	} else {
		err = d.Routes.Forward(ctx, t, c, cacheapi.Options{}, func(s *route.Supply) (err error) {
			doc, err = read(t, s)
			return err
		})
	}
	if err != nil || doc.origin != fromSource {
		return err
	}
	if d.isFresh(t, old) && bytes.Equal(doc.Body, old.Body) {
		d.Jobs.ClearNotFound(t, func(version string) bool { return mentions(t, doc.Body, version) })
	} else {
		d.save(ctx, t, doc)
	}
	return nil
}

// RecheckMissing checks early whether the version or branch of req, if it has a cached 404, has been pushed since. If so, it removes
// that 404. It does nothing unless the path is known to be a module, because the go command looks up many that are not.
func (d *Documents) RecheckMissing(ctx context.Context, req cacheapi.Request) {
	t := req.Target
	requested, missing := d.Jobs.NotFoundSince(t)
	isDue := missing != nil && t.Version != "" && time.Since(requested) >= earlyAfter
	if !isDue || !route.MayFill(req.Mode) || !d.followsPushes(t, missing.Source) {
		return
	}
	if !d.isModuleHere(ctx, t.Path) && d.storedList(ctx, t.Path).origin != fromSource {
		return
	}
	if !d.Routes.First(req).Self { // the coordinator has the 404 too
		d.Jobs.ForgetNotFound(t)
		return
	}
	req.Mode = cacheapi.Coordinate
	var err error
	if t.Kind.Immutable() {
		req.Target, err = documentNaming(t.Module())
	}
	if err == nil {
		d.checkEarly(ctx, req, requested)
	}
}

// documentNaming returns the document that names m once it exists: the list, or the query for its commit.
func documentNaming(m module.Version) (target.Target, error) {
	if commit, err := module.PseudoVersionRev(m.Version); err == nil {
		return target.ForVersion(module.Version{Path: m.Path, Version: commit}, target.Info)
	}
	return target.ForModule(m.Path, target.List)
}
