package engine

import (
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// A gateway that has just started may not have found its nodes yet, and the go command does not
	// retry. A request therefore retries the database itself for retryFor.
	retryFor      = 2 * time.Second
	retryInterval = 250 * time.Millisecond
)

// VulnDB is a member's copy of the vulnerability database.
type VulnDB interface {
	// Current returns the snapshot, or nil. It does not block.
	Current() *vulndb.Snapshot
	// Snapshot starts loading the snapshot and waits a limited time for it.
	Snapshot(ctx context.Context) (*vulndb.Snapshot, error)
	// Absent reports whether the nodes have said that none of them has a snapshot.
	Absent() bool
}

// Database returns the vulnerability database, or nil if it is not loaded. It does not block.
func (e *Engine) Database() *vulndb.Snapshot {
	if e.cfg.VulnDB == nil {
		return nil
	}
	return e.cfg.VulnDB.Current()
}

// UsesDatabase reports whether a rule in the rules file uses the vulnerability database.
func (e *Engine) UsesDatabase() bool { return e.current(context.Background()).usesDatabase }

// withoutDatabase reports whether rules are evaluated without the database, because the cluster has
// tried and failed to get one. It is false while there may be one that this gateway has not copied.
func (e *Engine) withoutDatabase() bool {
	return e.cfg.VulnDB == nil || (e.loadFailed.Load() && e.cfg.VulnDB.Absent())
}

// awaitDatabase returns nil once the database is loaded or known to be absent.
func (e *Engine) awaitDatabase(ctx context.Context) error {
	for start := time.Now(); !e.withoutDatabase(); {
		err := e.loadDatabase(ctx)
		if err == nil || e.withoutDatabase() {
			break
		}
		if time.Since(start) >= retryFor || work.Sleep(ctx, retryInterval) != nil {
			return &cacheapi.Error{Reason: cacheapi.Busy, Text: "cannot apply the rules: " + err.Error(), RetryAfter: 5 * time.Second}
		}
	}
	return nil
}

// awaitFirstLoad gives a gateway that has just started a moment to copy the database, for requests that
// must not fail without it: dry runs, and fixes that it exempts from minimum ages.
func (e *Engine) awaitFirstLoad(ctx context.Context) {
	wait, cancel := context.WithTimeout(ctx, retryFor)
	defer cancel()
	_ = e.awaitDatabase(wait)
	if ctx.Err() == nil {
		e.awaited.Store(true)
	}
}

func (e *Engine) loadDatabase(ctx context.Context) error {
	_, err := e.cfg.VulnDB.Snapshot(ctx)
	if ctx.Err() != nil {
		return err
	}
	if err != nil {
		unconfigured := errors.Is(err, vulndb.ErrDisabled) || errors.Is(err, vulndb.ErrNoSource)
		knowsOfSource := e.hasSources.Load() || errors.Is(err, vulndb.ErrNeverRead)
		e.hasSources.Store(!unconfigured && knowsOfSource)
	}
	e.loadFailed.Store(err != nil)
	if err != nil && e.withoutDatabase() && !e.hasSources.Load() {
		e.warnMissing.Do(func() {
			e.cfg.Logger.WarnContext(ctx, "vulnerability rules are not enforced until the cluster has a vulnerability database", "err", err)
		})
	}
	return err
}

// lacksInitialSource reports whether the rules in s need a source that the cluster was started with and
// has never read. It may list any version as malware.
func (e *Engine) lacksInitialSource(s *state) bool {
	return s.database.LacksInitialSource() || (s.lacksDatabase() && e.hasSources.Load())
}

var errNeverRead = &cacheapi.Error{
	Reason: cacheapi.Busy, RetryAfter: 5 * time.Second, Err: vulndb.ErrNeverRead,
	Text: "cannot apply the rules: the cluster has never read one of its vulnerability sources (--vulndb); the proxy operator can find it with 'ringmod status'",
}
