// Package audit detects cached module versions that have changed or disappeared upstream, and
// records each as a finding. It never changes what is served. See docs/operate/integrity.md.
//
// Each version is checked once per Period, in the order of the index, by the node that
// Config.Mine selects. Checks use the sources and rate limits of a fill, so private names are not
// sent to a public proxy. An upstream failure never counts as a change. Background audits obey
// robots.txt (see package hostlimit); audits started by an operator do not.
//
// A moved tag is detected by the commit in the Origin of a .info file. It goes unnoticed if either copy of that file
// has none, for pseudo-versions, and outside git. A deleted repository goes unnoticed if its host then asks for a login.
//
// A deleted or changed version is kept from eviction, like an imported one, until a [Releaser] finds it at a source.
package audit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	// Period is the interval at which each version is checked.
	Period = 14 * 24 * time.Hour
	// DefaultRest is the default delay after each request of a background audit.
	DefaultRest = 5 * time.Second

	recheckPeriod    = 24 * time.Hour      // replaces Period for open findings and after a failed check
	findingRetention = 30 * 24 * time.Hour // how long a finding is kept after its last check, unless it is open and its version is still cached
	manualDelay      = 100 * time.Millisecond
	startupDelay     = 10 * time.Minute // minimum delay before the first round
	roundInterval    = time.Hour        // from the start of one round to that of the next
	roundsPerLap     = 24               // each round examines this fraction of the index
	maxFindings      = 10_000           // maximum stored findings
	maxFailures      = 5                // consecutive failures that end a round
	checkTimeout     = 3 * time.Minute  // per version
)

// Disk is the store that is audited. It is implemented by *store.Disk.
type Disk interface {
	Versions
	Findings

	ReadOnly() error
}

// Versions provides the cached versions and the times of their last checks.
type Versions interface {
	store.CheckTimer

	Open(ctx context.Context, name string) (*store.Object, error)
	Audited(at time.Time, names ...string) error
}

// Findings stores findings, the records of versions that changed or disappeared upstream.
type Findings interface {
	Finding(name string) (store.Finding, error)
	Findings(from string, limit int) (all []store.Finding, next string, err error)
	PutFinding(f store.Finding) error
	DropFinding(name string) error
}

// Source queries the configured sources. It is implemented by *upstream.Client. Errors are of
// type *cacheapi.Error.
type Source interface {
	// FetchListed fetches t from the upstream sources in order. If it reaches "direct" (version
	// control), it stops and returns vcs = true with the error of the earlier sources, if any.
	FetchListed(ctx context.Context, t target.Target, o cacheapi.Options) (resp *upstream.Response, vcs bool, err error)
	// Refs maps each Git tag ref of the repository at url to its commit hash. path is a module
	// whose cached .info names that repository.
	Refs(ctx context.Context, path, url string, o cacheapi.Options) (map[string]string, error)
	Offline() bool
}

// Config configures an Auditor.
type Config struct {
	Disk    Disk
	Source  Source
	Private *privacy.Modules // optional
	// Mine reports whether this node is currently responsible for auditing a version.
	Mine func(t target.Target) bool
	// Keep, if set, protects the version of t from eviction. It is called whenever a check finds it deleted or changed.
	Keep    func(ctx context.Context, t target.Target) error
	Rest    time.Duration         // delay after each background request; if zero, DefaultRest
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// Auditor audits one node's versions. It is safe for concurrent use.
type Auditor struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	times   store.DueChecks
	busy    chan struct{} // semaphore held while AuditNow runs

	mu          sync.Mutex // guards numFindings and serializes changes to findings
	numFindings int        // number of stored findings, open or closed
}

// New returns an Auditor without doing any I/O. It panics if the metrics are already registered.
func New(cfg Config) *Auditor {
	cfg.Rest = cmp.Or(cfg.Rest, DefaultRest)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	times := store.DueChecks{Disk: cfg.Disk, Kind: store.Audits}
	return &Auditor{cfg: cfg, times: times, log: cfg.Logger, metrics: newMetrics(cfg.Metrics), busy: make(chan struct{}, 1)}
}

// Run audits in the background until ctx is done.
func (a *Auditor) Run(ctx context.Context) error {
	a.deleteExpired(ctx, time.Now())
	pause := startupDelay + rand.N(startupDelay)
	passes := task.Periodic(ctx, "audit")
	for work.Sleep(ctx, pause) == nil {
		pause = roundInterval
		if a.cfg.Disk.ReadOnly() != nil || a.cfg.Source.Offline() {
			continue
		}
		now := time.Now()
		a.deleteExpired(ctx, now)
		if _, complete := a.auditDue(ctx, now); complete {
			pause -= time.Since(now)
			passes.Succeeded()
		}
	}
	return nil
}

var errInterrupted = errors.New("the round was interrupted")

// auditDue checks the due versions in the next slice of the index, and the open findings. It returns
// how many it attempted, and whether those were all.
func (a *Auditor) auditDue(ctx context.Context, now time.Time) (done int, complete bool) {
	r := a.newRound(a.cfg.Rest, cacheapi.Options{Purpose: purpose.Audit})
	failures := 0
	var (
		pacer  work.Pacer
		listed time.Time
	)
	err := a.times.Next(ctx, roundsPerLap, now.Add(-Period), func(page []store.Stale) error {
		if failures >= maxFailures {
			return errInterrupted
		}
		names := a.mine(page, nil)
		if time.Since(listed) >= roundInterval { // a round on a large node can take days
			now = now.Add(time.Since(cmp.Or(listed, time.Now())))
			names, listed = append(names, a.openFindings(ctx, nil, now.Add(-recheckPeriod))...), time.Now()
		}
		slices.Sort(names) // so that a repository's versions are adjacent
		for _, name := range slices.Compact(names) {
			if ctx.Err() != nil || a.cfg.Disk.ReadOnly() != nil {
				return errInterrupted
			}
			if failures >= maxFailures {
				break // move past the page, so that one failing host does not hold up the others
			}
			v, err := r.check(ctx, name)
			done++
			failures++
			if v != failed {
				failures = 0
			} else if ctx.Err() == nil {
				a.log.DebugContext(ctx, "failed to audit version", "key", name, "err", err)
				r.markChecked(now.Add(recheckPeriod-Period), name)
			}
			r.throttle(ctx)
		}
		return pacer.Pause(ctx)
	})
	if err != nil && !errors.Is(err, errInterrupted) && ctx.Err() == nil {
		a.log.WarnContext(ctx, "audit cannot read the index", "err", err)
	}
	return done, err == nil && failures < maxFailures
}

// mine returns the names of the .info files in the given modules (see Match) that this node audits.
func (a *Auditor) mine(objects []store.Stale, modules []string) (names []string) {
	for _, o := range objects {
		if !strings.HasSuffix(o.Name, ".info") {
			continue
		}
		if t, err := target.Parse(o.Name); err == nil && t.Kind == target.Info && Match(modules, t.Path) && a.cfg.Mine(t) {
			names = append(names, o.Name)
		}
	}
	return names
}

// openFindings returns the sorted names of the open findings in the given modules that were not
// checked after a time.
func (a *Auditor) openFindings(ctx context.Context, modules []string, before time.Time) (names []string) {
	for _, f := range a.List(ctx, modules) {
		if f.IsOpen() && !isRepositoryChange(f) && !f.Looked.After(before) {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return names
}

type metrics struct {
	checks *prometheus.CounterVec
	events *prometheus.CounterVec
	open   *prometheus.GaugeVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	to := promutil.To(reg)
	return &metrics{
		checks: to.Counters("ringmod_audit_looks_total",
			"Versions audited against upstream, by result (same, there: exists but the commit is unknown, untold: no source has information, moved, vanished, gone: no longer cached, trouble: upstream error).",
			"result", string(same), string(exists), string(inconclusive), string(moved), string(vanished), string(notCached), string(failed)),
		events: to.Counters("ringmod_audit_events_total",
			"Upstream changes to cached versions, by change (moved, vanished, restored).",
			"change", string(moved), string(vanished), string(restored)),
		open: to.NewGaugeVec(prometheus.GaugeOpts{Name: "ringmod_audit_findings", Help: "Cached versions that currently differ from upstream, by change (moved, vanished)."}, []string{"change"}),
	}
}
