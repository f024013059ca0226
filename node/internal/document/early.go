package document

import (
	"bytes"
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/internal/route"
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
	earlyPause     = time.Minute
	maxEarlyChecks = 1 << 14
)

// earlyCheck is the last early check of a document.
type earlyCheck struct {
	began time.Time
	op    *queuing.Op
	done  chan struct{}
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

// checkEarly checks the document of req if that is due for a response from the given time, and
// waits briefly for the result. It reports whether a check has ended meanwhile.
func (d *Documents) checkEarly(ctx context.Context, req cacheapi.Request, fetched time.Time) (checked bool) {
	t := req.Target
	isDue := time.Since(fetched) >= earlyAfter && req.Purpose.May(purpose.CountAsUse)
	if !isDue || d.Routes.Upstream.Offline() || (d.Hangs != nil && d.Hangs.Known(ctx, t)) {
		return false
	}
	repository := d.RepositoryOf(ctx, t.Path)
	if paused, ok := d.earlyPauses.Peek(repository); ok && time.Since(paused) < earlyPause {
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
	pause := func() { d.earlyPauses.Add(repository, time.Now()) }
	if d.Jobs.Go(func() {
		defer close(check.done)
		defer check.op.Cancel(nil)
		defer time.AfterFunc(earlyWait, pause).Stop()
		err := d.Jobs.DoOptional(ctx, t, earlyTimeout, func(ctx context.Context) error { return d.fetchEarly(ctx, t, first) })
		if isUnknownRevision := t.Kind == target.Query && cacheapi.ReasonOf(err).Missing(); err != nil && !isUnknownRevision {
			pause()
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
		doc, err = d.readUpstream(ctx, t, old, call.Options{Purpose: purpose.Prefetch, Demand: context.Background(), VCS: cacheapi.VCSOptions{IsEarly: true}})
	} else {
		err = d.Routes.Forward(ctx, t, c, call.Options{}, func(s *route.Supply) (err error) {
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
