package usage

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	resendInterval = time.Hour
	maxResendDelay = 5 * time.Minute // after failures
	strayDelay     = 5 * time.Second // between sends of all rows, if only stray claims call for one
	maxChanged     = 10_000          // keys; beyond that, all unconfirmed rows are sent
)

// ReplicatorConfig configures a Replicator.
type ReplicatorConfig struct {
	Self    string
	Store   *Store
	Cluster Cluster
	Conns   fanout.Conns
	Logger  *slog.Logger // may be nil
	// Empty is set if the node stores no modules, and any archive is one that the cluster writes.
	Empty bool
}

// Replicator serves UsageService on a node, and sends the node's records to the replicas of their
// versions in every region.
type Replicator struct {
	ringmodv1.UnimplementedUsageServiceServer

	cfg       ReplicatorConfig
	ledger    ledger
	claimed   atomic.Pointer[ring.View] // the last view whose partitions were claimed
	announced table.Damage              // the other nodes have been asked to repair it; used only by Run
	refused   atomic.Pointer[time.Time] // when a gateway's retry last failed

	mu       sync.Mutex
	changed  map[string]struct{} // keys of rows to forward
	overflow bool                // some changed rows are missing from changed
	sending  bool
	strays   bool // claims to other nodes' partitions have arrived
	// stranded is set if a row may exist only on this node, in the view for which all rows were sent.
	stranded bool
	sent     *ring.View
	// transfers has the damage of the table when each node last requested its position.
	transfers map[string]table.Damage
}

// NewReplicator returns a Replicator, which sends nothing until Run is called.
func NewReplicator(cfg ReplicatorConfig) *Replicator {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	r := &Replicator{cfg: cfg, changed: make(map[string]struct{}), transfers: make(map[string]table.Damage)}
	r.ledger.open(cfg.Store.db, cfg.Empty)
	r.announced = damageOf(cfg.Store.db) // they also react to a start
	cfg.Store.onDrop = func(d day) {
		dropped := min((d + 1).time().UnixMilli(), time.Now().UnixMilli())
		_ = r.ledger.merge(&ringmodv1.DownloadLedger{Dropped: dropped}) // the next update tries again
	}
	return r
}

func (r *Replicator) markChanged(keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range keys {
		if len(r.changed) >= maxChanged {
			r.overflow = true
			return
		}
		r.changed[key] = struct{}{}
	}
}

// HandedOver reports whether a draining node may leave: every record has been sent to its replicas
// in the current view, or no other node supports records.
func (r *Replicator) HandedOver() bool {
	view := r.cfg.Cluster.View()
	r.mu.Lock()
	defer r.mu.Unlock()
	return sameReplicas(r.sent, view) && !r.stranded && !r.sending && !r.overflow && !r.strays && len(r.changed) == 0
}

// sameReplicas reports whether two views, which may be nil, assign the records to the same nodes.
// Records follow View.Next, which the end of a join or drain does not change.
func sameReplicas(a, b *ring.View) bool {
	if a == b || a == nil || b == nil {
		return a == b
	}
	return assignmentOf(a) == assignmentOf(b)
}

// assignmentOf describes everything that determines the replicas of records.
func assignmentOf(view *ring.View) string {
	text := fmt.Append(nil, view.Spec().Replicas)
	for _, m := range view.Members() {
		if m.State != ring.Leaving {
			text = fmt.Appendf(text, " %q %q %q %d", m.ID, m.Region, m.Zone, m.Weight)
		}
	}
	return string(text)
}

func (r *Replicator) hasStrays() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.strays
}

// Run replicates and prunes the table until ctx is done. It forwards changed rows every second.
// It sends all unconfirmed rows when their replicas change, when a node restarts or comes back, after a
// failure, and every hour.
func (r *Replicator) Run(ctx context.Context) error {
	var (
		last              *ring.View
		sentAt            time.Time
		peers             peersync.Tracker
		resendAt, pruneAt time.Time
		failures          int
	)
	backoff := work.Backoff{Min: sendInterval, Max: maxResendDelay}
	passes := task.Periodic(ctx, "download-replication")
	for work.Sleep(ctx, sendInterval) == nil {
		if !time.Now().Before(pruneAt) {
			if err := r.cfg.Store.prune(ctx); err != nil && ctx.Err() == nil {
				r.cfg.Logger.WarnContext(ctx, "failed to delete old download records", "err", err)
			}
			pruneAt = time.Now().Add(work.Jitter(resendInterval, 0.1))
		}
		view := r.cfg.Cluster.View()
		// A node that has returned may have missed records or lost its table.
		if len(peers.Returned(peersync.Nearest(view, "", r.cfg.Cluster.Up))) > 0 || !sameReplicas(last, view) || r.announced != damageOf(r.cfg.Store.db) {
			resendAt, failures = time.Time{}, 0
		}
		last = view
		// Nodes with different views return each other's claims, so strays wait for the views to agree.
		all := !time.Now().Before(resendAt) || r.hasStrays() && time.Since(sentAt) >= strayDelay
		if all {
			sentAt = time.Now()
		}
		ok := r.replicate(ctx, view, all)
		switch retryAt := time.Now().Add(backoff.Delay(failures)); {
		case ok && all:
			resendAt, failures = time.Now().Add(work.Jitter(resendInterval, 0.1)), 0
		case !ok && (all || retryAt.Before(resendAt)):
			resendAt = retryAt
			failures++
		}
		if ok && failures == 0 {
			passes.Succeeded()
		}
	}
	return nil
}

// replicate sends the changed rows, or all rows, and reports whether no retry is needed.
func (r *Replicator) replicate(ctx context.Context, view *ring.View, all bool) bool {
	r.mu.Lock()
	keys := slices.Collect(maps.Keys(r.changed))
	all = all || r.overflow
	clear(r.changed)
	r.overflow, r.strays, r.sending = false, r.strays && !all, true
	r.mu.Unlock()

	damage := damageOf(r.cfg.Store.db)
	s := sender{cluster: r.cfg.Cluster, conns: r.cfg.Conns, self: r.cfg.Self, ledger: &r.ledger, resend: r.announced != damage}
	claims := r.Ledger().GetCompleteSince()
	var (
		batch    [][]*delivery // per row
		size     int
		stranded bool
		position []byte
		pacer    work.Pacer
	)
	flush := func() {
		s.send(ctx, slices.Concat(batch...))
		for _, deliveries := range batch {
			stranded = stranded || !slices.ContainsFunc(deliveries, func(d *delivery) bool { return d.stored > 0 })
		}
		batch, size = nil, 0
	}
	visit := func(each row) bool {
		if len(each.readers) > 0 {
			batch = append(batch, r.deliveriesOf(view, each))
			if size += len(each.readers); size >= flushRecords {
				flush()
				_ = pacer.Pause(ctx)
			}
		}
		return ctx.Err() == nil
	}
	var err error
	switch {
	case len(view.Members()) < 2:
	case all:
		position, err = r.eachUnconfirmed(ctx, &s, view, visit)
	default:
		err = r.cfg.Store.get(keys, visit)
	}
	flush()
	if damageOf(r.cfg.Store.db) != damage {
		err, stranded = errDamaged, true // the claims no longer hold
	}
	if all && cmp.Or(err, ctx.Err()) == nil {
		stranded = r.sendClaims(ctx, &s, view, claims) || stranded
		if position != nil {
			s.exchangePositions(ctx, view, position)
		}
	}
	if err = cmp.Or(err, s.err); err != nil {
		r.cfg.Logger.DebugContext(ctx, "failed to replicate download records", "err", err)
	}
	// Waiting helps neither with an unreadable table nor if all reachable nodes lack the service.
	stranded = stranded && (s.err != nil || len(s.failed) == 0)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.sending = false
	if all {
		r.sent, r.stranded, r.announced = view, false, damage
	}
	r.stranded = r.stranded || stranded
	return err == nil && !stranded
}

// deliveriesOf returns one delivery per region. A lower-ranked node substitutes for a replica that
// is down or lacks the service.
func (r *Replicator) deliveriesOf(view *ring.View, each row) []*delivery {
	downloads, table := each.downloads(), view.Next()
	var deliveries []*delivery
	for _, region := range table.Regions() {
		d := &delivery{downloads: downloads, candidates: appendRanks(nil, table, region, each.partition), want: table.ReplicaCount(region)}
		if i := slices.Index(d.candidates, r.cfg.Self); i >= 0 {
			d.candidates = slices.Delete(d.candidates, i, i+1)
			if i < d.want {
				d.want--
			}
		}
		deliveries = append(deliveries, d)
	}
	return deliveries
}
