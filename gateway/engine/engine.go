// Package engine applies a gateway's rules. It reloads the rules file, gathers the ages, licenses
// and vulnerability records that package policy needs, and records decisions.
//
// It decides what happens while one of those facts is unavailable, and everything that depends on a version's
// requirements: it exempts those of a vulnerability fix from a minimum age, hides exempt versions that could
// not be built, and looks for an allowed upgrade to recommend. It also chooses the undated versions to fetch
// so that they start to age.
//
// Only zips are refused: the go command needs .mod, .info and checksum lookups to upgrade away from a denied
// version. A denied zip gets 403 even if it is purged, because 410 would make the go command try the next proxy.
// License rules are evaluated last, to avoid fetching a zip that another rule denies.
package engine

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// reloadInterval limits how often requests check the rules file.
	reloadInterval = time.Second
	// settleTime is how long a changed rules file must stay the same before it is loaded.
	settleTime = reloadInterval / 2
	// idleInterval is how often Run checks the rules file and retries a missing database.
	idleInterval = 15 * time.Second
)

// Config configures an Engine. Every field is optional.
type Config struct {
	// File is the rules file. Without rules, only Query.MinAge has an effect.
	File string
	// Shared returns the cluster's rules, or nil. It is used if there is no File.
	Shared func() *policy.Rules
	// OnFileChange, if set, is called when File has other rules. before is nil at the start. It must not block.
	OnFileChange func(before, after *policy.Rules)
	// Ages dates versions. If nil, every age is unknown.
	Ages policy.Ages
	// StartAging has an undated version dated in the background. It must not block.
	StartAging func(m module.Version)
	// Licenses looks up the licenses of a version; see licenses.Client.Get. If nil, every lookup fails.
	Licenses func(context.Context, policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error)
	// Get reads go.mod files. If nil, no version has requirements.
	Get func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	// Stored lists the versions of modules that the cluster stores. With an error, the list is partial.
	Stored func(ctx context.Context, paths []string) ([]module.Version, error)
	// VulnDB provides the vulnerability database. If nil, there is none.
	VulnDB VulnDB
	// Private is the set of private modules, or nil. After a change, call Engine.Drop.
	Private *privacy.Modules
	Metrics prometheus.Registerer
	Logger  *slog.Logger
}

// Engine evaluates the current rules. It is safe for concurrent use.
type Engine struct {
	cfg      Config
	file     *reload.File[*policy.Rules] // nil without a rules file
	metrics  *metrics
	register sync.Once // a gateway that has never had rules exports no metrics about them
	recent   *recent
	graph    graph

	listing chan struct{} // a lock for fixes that a context can abandon
	fixes   storedFixes

	stateMu sync.Mutex // held to replace state
	state   atomic.Pointer[state]

	loadFailed  atomic.Bool // the last attempt to load the vulnerability database failed
	hasSources  atomic.Bool // the nodes have sources for the missing database
	awaited     atomic.Bool // awaitFirstLoad has finished
	warnMissing rate.Sometimes
}

// state is one combination of rules and database, with the decisions that are cached for it.
type state struct {
	rules        *policy.Rules
	database     *vulndb.Snapshot // nil if it is missing or no rule uses it
	usesDatabase bool
	generation   uint64
	allowed      allowedZips

	longestAge, enforcedAge time.Duration // see policy.Rules.LongestAges
}

func newState(rules *policy.Rules, database *vulndb.Snapshot, generation uint64) *state {
	s := &state{rules: rules, usesDatabase: rules.UsesVulnDB(), generation: generation}
	if s.usesDatabase {
		s.database = database
	}
	s.longestAge, s.enforcedAge = rules.LongestAges()
	return s
}

// New returns an Engine. It fails if the rules file is unreadable or invalid.
func New(cfg Config) (*Engine, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Licenses == nil {
		cfg.Licenses = func(context.Context, policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: "license detection is unavailable"}
		}
	}
	e := &Engine{cfg: cfg, metrics: newMetrics(), recent: newRecent(), listing: make(chan struct{}, 1), warnMissing: rate.Sometimes{Interval: time.Hour}}
	e.state.Store(&state{})
	if cfg.File == "" {
		return e, nil
	}
	var err error
	e.file, err = reload.Open(reload.Config[*policy.Rules]{
		File: cfg.File, Max: policy.MaxFile, Parse: policy.Parse, Interval: reloadInterval, Settle: settleTime, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	e.current(context.Background())
	e.exportMetrics()
	return e, nil
}

func (e *Engine) exportMetrics() {
	e.register.Do(func() { e.registerMetrics(promutil.To(e.cfg.Metrics)) })
}

// Run loads the vulnerability database as soon as a rule uses it, and notices changes of the rules
// file while there are no requests. It returns when ctx ends.
func (e *Engine) Run(ctx context.Context) error {
	for !e.HasRules() {
		if e.cfg.Shared == nil || work.Sleep(ctx, reloadInterval) != nil {
			return nil //nolint:nilerr // the process is stopping
		}
	}
	e.exportMetrics()
	passes := task.Periodic(ctx, "rules")
	for ctx.Err() == nil {
		if e.current(ctx).lacksDatabase() && e.cfg.VulnDB != nil {
			_ = e.loadDatabase(ctx) // reported by Status
		}
		if !e.current(ctx).lacksDatabase() {
			passes.Succeeded()
		}
		_ = work.Sleep(ctx, idleInterval)
	}
	return nil
}

// current returns the state for the latest rules and database.
func (e *Engine) current(ctx context.Context) *state {
	s := e.state.Load()
	if rules, database := e.inputs(ctx, s); rules == s.rules && database == s.database {
		return s
	}
	e.stateMu.Lock()
	defer e.stateMu.Unlock()
	s = e.state.Load()
	rules, database := e.inputs(ctx, s)
	if rules == s.rules && database == s.database {
		return s
	}
	if rules != s.rules {
		e.metrics.loaded.SetToCurrentTime()
		e.cfg.Logger.InfoContext(ctx, "loaded rules", "path", e.cfg.File, "rules", rules.Len(), "digest", rules.Digest())
	}
	if e.file != nil && e.cfg.OnFileChange != nil && rules.Digest() != s.rules.Digest() {
		e.cfg.OnFileChange(s.rules, rules)
	}
	s = newState(rules, database, s.generation+1)
	e.state.Store(s)
	return s
}

// Drop starts a new generation after a purge or a change of the private modules, and forgets the
// go.mod files that purged selects by name. A nil Engine ignores it.
func (e *Engine) Drop(purged func(name string) bool) {
	if e == nil {
		return
	}
	e.graph.drop(purged)
	e.stateMu.Lock()
	defer e.stateMu.Unlock()
	s := e.state.Load()
	e.state.Store(newState(s.rules, s.database, s.generation+1))
}

// inputs returns the latest rules and database. UsesVulnDB reads every rule, so its result in last is reused.
func (e *Engine) inputs(ctx context.Context, last *state) (*policy.Rules, *vulndb.Snapshot) {
	rules := e.file.Current(ctx)
	if e.file == nil {
		rules = e.sharedRules()
	}
	usesDatabase := last.usesDatabase
	if rules != last.rules {
		usesDatabase = rules.UsesVulnDB()
	}
	if usesDatabase {
		return rules, e.Database()
	}
	return rules, nil
}

func (s *state) lacksDatabase() bool { return s.database == nil && s.usesDatabase }

// HasRules reports whether the gateway or the cluster has a rules file. It is false for a nil Engine.
func (e *Engine) HasRules() bool { return e != nil && (e.file != nil || e.sharedRules() != nil) }

func (e *Engine) sharedRules() *policy.Rules {
	if e.cfg.Shared == nil {
		return nil
	}
	return e.cfg.Shared()
}

// Applies reports whether any rule can apply to a module or, for a minimum age, to its requirements.
// It is false for a nil Engine.
//
//nolint:contextcheck,nolintlint // the context is only for the log of a reload
func (e *Engine) Applies(path string) bool {
	if !e.HasRules() {
		return false
	}
	s := e.current(context.Background())
	return s.enforcedAge > 0 || !s.rules.For(path).Empty()
}

// Generation returns a number that changes whenever the rules or the database that they use do,
// and with each call to Drop.
func (e *Engine) Generation() uint64 { return e.current(context.Background()).generation }

// Status describes the rules in use. It is empty without a rules file.
//
//nolint:contextcheck,nolintlint // the context is only for the log of a reload
func (e *Engine) Status() *ringmodv1.RulesStatus {
	if !e.HasRules() {
		return &ringmodv1.RulesStatus{}
	}
	s := e.current(context.Background())
	var failure, gaps string
	if e.file != nil {
		failure = e.file.Failure()
	}
	if c := coverage.New(s.database.Gaps()...); c.GetPartial() {
		gaps = coverage.Describe(c)
	}
	copyFailed := func() bool { return s.lacksDatabase() && e.loadFailed.Load() && !e.withoutDatabase() }
	return &ringmodv1.RulesStatus{
		Digest: s.rules.Digest(), Count: uint32(s.rules.Len()),
		Error: failure, DatabaseMissing: s.lacksDatabase() && (e.cfg.VulnDB == nil || e.loadFailed.Load()),
		DatabaseGaps: gaps, RefusesZips: (e.lacksInitialSource(s) || copyFailed()) && s.rules.EnforcesVulns(),
	}
}
