// Package audit detects cached module versions that have changed or disappeared upstream, and
// records each as a finding. It never changes what is served. See docs/operate/integrity.md.
//
// Each version is checked once per Period, least recently checked first, by the node that
// Config.Mine selects. Checks use the sources and rate limits of a fill, so private names are not
// sent to a public proxy. An upstream failure never counts as a change. Background audits obey
// robots.txt (see package polite); audits started by an operator do not.
package audit

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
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
	idleInterval     = time.Hour        // between rounds when few versions are due; long, because finding them scans the whole index
	batchSize        = 1024             // maximum versions per background round, not counting open findings
	maxManual        = 1 << 16          // maximum versions per call to AuditNow, not counting open findings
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
	Open(ctx context.Context, name string) (*store.Object, error)
	Unaudited(ctx context.Context, before time.Time, limit int, wanted func(name string) bool) (store.Backlog, error)
	Audited(at time.Time, names ...string) error
}

// Findings stores findings, the records of versions that changed or disappeared upstream.
type Findings interface {
	Finding(name string) (store.Finding, error)
	Findings(from string, limit int) (all []store.Finding, next string, err error)
	PutFinding(f store.Finding) error
	DropFinding(name string) error
}

// Upstream queries the configured sources. It is implemented by *upstream.Client. Errors are of
// type *cache.Error.
type Upstream interface {
	// FetchListed fetches t from the upstream sources in order. If it reaches "direct" (version
	// control), it stops and returns vcs = true with the error of the earlier sources, if any.
	FetchListed(ctx context.Context, t target.Target) (resp *upstream.Response, vcs bool, err error)
	// Refs maps each Git tag ref of the repository at url to its commit hash. path is a module
	// whose cached .info names that repository.
	Refs(ctx context.Context, path, url string) (map[string]string, error)
	Offline() bool
}

// Config configures an Auditor.
type Config struct {
	Disk     Disk
	Upstream Upstream
	// Mine reports whether this node is currently responsible for auditing a version.
	Mine    func(t target.Target) bool
	Rest    time.Duration         // delay after each background request; if zero, DefaultRest
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// Auditor audits one node's versions. It is safe for concurrent use.
type Auditor struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	busy    chan struct{} // semaphore held while AuditNow runs

	mu          sync.Mutex // guards numFindings and serializes changes to findings
	numFindings int        // number of stored findings, open or closed
}

// New returns an Auditor without doing any I/O. It panics if the metrics are already registered.
func New(cfg Config) *Auditor {
	cfg.Rest = cmp.Or(cfg.Rest, DefaultRest)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Auditor{cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics), busy: make(chan struct{}, 1)}
}

// Run audits in the background until ctx is done.
func (a *Auditor) Run(ctx context.Context) error {
	a.deleteExpired(ctx, time.Now())
	pause := startupDelay + rand.N(startupDelay)
	for work.Sleep(ctx, pause) == nil {
		pause = idleInterval
		if a.cfg.Disk.ReadOnly() != nil || a.cfg.Upstream.Offline() {
			continue
		}
		now := time.Now()
		a.deleteExpired(ctx, now)
		if a.auditDue(ctx, now) > batchSize/2 {
			pause = 0
		}
	}
	return nil
}

// auditDue checks one batch of due versions and returns how many it attempted.
func (a *Auditor) auditDue(ctx context.Context, now time.Time) (done int) {
	ctx = polite.WithBackground(ctx)
	names, err := a.due(ctx, now.Add(-Period), batchSize, nil, now.Add(-recheckPeriod))
	if err != nil {
		if ctx.Err() == nil {
			a.log.WarnContext(ctx, "audit cannot read the index", "err", err)
		}
		return 0
	}
	r := a.newRound(a.cfg.Rest)
	failures := 0
	for _, name := range names {
		if ctx.Err() != nil || a.cfg.Disk.ReadOnly() != nil || failures >= maxFailures {
			break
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
	return done
}

// due returns the .info targets to check in the given modules (see Match): up to limit of this
// node's versions last checked before the given time, plus those with an open finding not checked
// since openBefore. They are sorted by name, so that a repository's versions are adjacent.
func (a *Auditor) due(ctx context.Context, before time.Time, limit int, modules []string, openBefore time.Time) ([]string, error) {
	b, err := a.cfg.Disk.Unaudited(ctx, before, limit, func(name string) bool {
		t, err := target.Parse(name)
		return err == nil && t.Kind == target.Info && Match(modules, t.Path) && a.cfg.Mine(t)
	})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, entry := range b.Oldest {
		names = append(names, entry.Name)
	}
	for _, f := range a.List(ctx, modules) {
		if f.IsOpen() && !isRepositoryChange(f) && !f.Looked.After(openBefore) {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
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
