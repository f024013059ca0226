package engine

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxRecent = 200
	// A decision is logged once per logInterval. All decisions together are limited to one message
	// a second after logBurst.
	logInterval = 10 * time.Minute
	logBurst    = 20
)

// The results of a decision in logs and metrics.
const (
	resultDenied    = "denied"
	resultDryRun    = "dry_run"
	resultException = "exception"
	resultGrace     = "grace"
)

func resultOf(d *policy.Decision) string {
	switch {
	case d.Denied:
		return resultDenied
	case d.DryRun:
		return resultDryRun
	case d.Exception != "":
		return resultException
	case !d.Starts.IsZero():
		return resultGrace
	}
	return ""
}

// Record counts and logs the decision on a client's request, and adds it to Recent. It ignores a
// decision that is not a denial, dry run, exception or grace period.
func (e *Engine) Record(m module.Version, d policy.Decision, reader string) {
	result := resultOf(&d)
	if result == "" {
		return
	}
	e.metrics.decisions.WithLabelValues(result, d.Kind.String()).Inc()
	if !e.recent.add(recentKey{m, result, d.Kind}, d, reader) {
		return
	}
	level, reason := slog.LevelWarn, d.Reason
	if result == resultException {
		level, reason = slog.LevelInfo, d.Exception
	}
	e.cfg.Logger.Log(context.Background(), level, "rule matched a download", "decision", result, "rule_kind", d.Kind.String(), "rule_line", d.Line,
		"module", m.Path, "version", m.Version, "reader", reader, "reason", reason)
}

// Recent returns the last 200 distinct decisions, newest first. They include private modules and
// the names of tokens, so the caller must filter them for its viewer.
func (e *Engine) Recent() []*ringmodv1.PolicyDecision {
	entries := e.recent.list()
	all := make([]*ringmodv1.PolicyDecision, len(entries))
	for i, r := range entries {
		all[i] = r.decision.Proto(r.module)
		all[i].Time, all[i].Count, all[i].Reader = timestamppb.New(r.last), r.count, r.reader
	}
	return all
}

// recent holds the decisions that were last recorded.
type recent struct {
	mu      sync.Mutex
	entries lru.Unlocked[recentKey, recentEntry]
	logs    *rate.Limiter
}

type recentKey struct {
	module module.Version
	result string
	kind   policy.Kind
}

type recentEntry struct {
	recentKey

	decision     policy.Decision
	reader       string // of the last request
	count        uint32
	last, logged time.Time
}

func newRecent() *recent {
	return &recent{entries: lru.NewUnlocked[recentKey, recentEntry](maxRecent, nil), logs: rate.NewLimiter(1, logBurst)}
}

// add records a request, and reports whether it should be logged.
func (r *recent) add(key recentKey, d policy.Decision, reader string) bool {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	entry, _ := r.entries.Peek(key)
	entry.recentKey, entry.decision, entry.reader, entry.last = key, d, reader, now
	entry.count = min(entry.count, math.MaxUint32-1) + 1
	log := now.Sub(entry.logged) >= logInterval && r.logs.AllowN(now, 1)
	if log {
		entry.logged = now
	}
	r.entries.Add(key, entry)
	return log
}

// list returns copies of the entries, newest first.
func (r *recent) list() []recentEntry {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.entries.Values()
	slices.Reverse(all)
	return all
}
