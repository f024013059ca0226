package usage

import (
	"cmp"
	"context"
	"hash/maphash"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxPending    = 50_000
	maxReaderName = 256 // bytes
	seenBuckets   = 1 << 14
	seenWays      = 8 // one cache line
	flushRecords  = 2048
)

// RecorderConfig configures a Recorder.
type RecorderConfig struct {
	Self, Region string
	Cluster      Cluster
	Conns        fanout.Conns
	Peers        peersync.Cluster      // for Sync
	Metrics      prometheus.Registerer // may be nil
	Logger       *slog.Logger          // may be nil
}

// download is a record that a gateway has yet to send.
type download struct {
	version module.Version
	reader  reader
}

// seenKey is a download together with the view in which it was recorded. A node that restarts or
// leaves may have lost its records, and either event changes the view.
type seenKey struct {
	download

	digest, seq uint64
}

// Recorder collects a gateway's downloads and sends them to nodes. It is safe for concurrent use.
type Recorder struct {
	cfg     RecorderConfig
	dropped prometheus.Counter

	// seen is a cache of the hashes of recorded downloads. An eviction only causes a repeated send.
	seed maphash.Seed
	seen *[seenBuckets][seenWays]atomic.Uint64

	ledger     ledger
	backlogged atomic.Bool // the last attempt left records unsent
	resend     atomic.Bool // the next attempt includes sent

	mu      sync.Mutex
	pending map[download]struct{} // until a node has stored them
	// sent has the records to send again when a node comes up: today's, whose repeats seen hides
	// until the gateway learns of a restart, and those with too few copies, whose loss the nodes
	// cannot detect. The value is true for the latter.
	sent  map[download]bool
	today day // when sent was last pruned
}

// NewRecorder returns a Recorder, which sends nothing until Run or Flush is called.
func NewRecorder(cfg RecorderConfig) *Recorder {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	r := &Recorder{cfg: cfg, seed: maphash.MakeSeed(), seen: new([seenBuckets][seenWays]atomic.Uint64), pending: make(map[download]struct{})}
	r.sent = make(map[download]bool)
	to := promutil.To(cfg.Metrics)
	r.dropped = to.Counter("ringmod_gateway_usage_dropped_total", "Downloads that were not recorded because too many records were waiting for a node.")
	to.Gauge("ringmod_gateway_usage_pending", "Download records that no node has stored yet.", func() float64 { return float64(r.backlog()) })
	return r
}

// Record notes that a client downloaded a zip. A repeat on the same UTC day and in the same view
// takes no lock and does not allocate.
func (r *Recorder) Record(m module.Version, name string, at time.Time) {
	d := download{m, reader{name, dayOf(at)}}
	view := r.cfg.Cluster.View()
	hash := maphash.Comparable(r.seed, seenKey{d, view.Digest(), view.Seq()}) | 1<<63 // zero marks a free slot
	bucket := &r.seen[hash%seenBuckets]
	for i := range bucket {
		if bucket[i].Load() == hash {
			return
		}
	}
	// The strings may be part of a much larger request line.
	d.version = module.Version{Path: strings.Clone(m.Path), Version: strings.Clone(m.Version)}
	d.reader.name = strings.Clone(strings.ToValidUTF8(name[:min(len(name), maxReaderName)], "?"))
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.pending[d]; !ok && len(r.pending) >= maxPending {
		r.dropped.Inc()
		_ = r.ledger.merge(&ringmodv1.DownloadLedger{Dropped: at.UnixMilli()}) // cannot fail without a table
		return
	}
	r.pending[d] = struct{}{}
	for i := range bucket {
		hash = bucket[i].Swap(hash) // the oldest hash drops out
	}
}

func (r *Recorder) backlog() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.pending)
}

// Run sends the pending records every second until ctx is done.
func (r *Recorder) Run(ctx context.Context) error {
	passes := task.Periodic(ctx, "download-records")
	for work.Sleep(ctx, sendInterval) == nil {
		r.backlogged.Store(!r.flush(ctx) && r.backlog() > 0)
		if !r.backlogged.Load() {
			passes.Succeeded()
		}
	}
	return nil
}

// Sync sends recent records again whenever a node comes up, until ctx is done. The node also gets
// the gateway's ledger, which reveals the loss if all nodes return with empty disks.
func (r *Recorder) Sync(ctx context.Context) error {
	r.cfg.Peers.Run(ctx, peersync.Loop{
		Retry: sendInterval,
		Exchange: func(ctx context.Context, peer ring.Member) error {
			r.resend.Store(true)
			if r.ledger.get() == nil {
				return nil
			}
			return r.newSender().call(ctx, peer.ID, nil, nil)
		},
	})
	return nil
}

func (r *Recorder) newSender() *sender {
	return &sender{cluster: r.cfg.Cluster, conns: r.cfg.Conns, self: r.cfg.Self, dated: true, retry: r.backlogged.Load(), ledger: &r.ledger}
}

// Flush makes a last attempt to send the pending records. Call it after the last request.
func (r *Recorder) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	if !r.flush(ctx) && r.backlog() > 0 {
		r.cfg.Logger.WarnContext(ctx, "discarding download records that no node accepted, unless --disk-cache is set", "records", r.backlog())
	}
}

// flush sends the records that are pending, and reports whether each is now stored on a node.
func (r *Recorder) flush(ctx context.Context) bool {
	r.mu.Lock()
	pending := slices.Collect(maps.Keys(r.pending))
	if today := dayOf(time.Now()); today != r.today {
		r.today = today
		maps.DeleteFunc(r.sent, func(d download, scarce bool) bool { return d.reader.last < today && !scarce })
	}
	resend := r.resend.Swap(false)
	if resend {
		pending = slices.AppendSeq(pending, maps.Keys(r.sent))
	}
	r.mu.Unlock()
	view := r.cfg.Cluster.View()
	s := r.newSender()
	for batch := range slices.Chunk(pending, flushRecords) {
		deliveries := sliceutil.Map(batch, func(d download) *delivery { return r.deliveryOf(view, d) })
		s.send(ctx, deliveries)
		complete := true
		r.mu.Lock()
		for i, d := range batch {
			scarce := deliveries[i].stored < deliveries[i].want
			if scarce && deliveries[i].stored == 0 {
				complete = false
				continue
			}
			delete(r.pending, d)
			if _, ok := r.sent[d]; ok || len(r.sent) < maxPending/2 || scarce && len(r.sent) < maxPending {
				r.sent[d] = scarce
			}
		}
		r.mu.Unlock()
		if !complete {
			r.resend.CompareAndSwap(false, resend)
			r.cfg.Logger.DebugContext(ctx, "failed to send download records", "err", s.err)
			return false
		}
	}
	return true
}

// deliveryOf prefers the version's replicas in the gateway's region, and falls back to any node.
func (r *Recorder) deliveryOf(view *ring.View, d download) *delivery {
	t, err := target.ForVersion(d.version, target.Zip)
	if err != nil {
		return &delivery{}
	}
	p, table := ring.OfTarget(t), view.Current()
	ids := appendRanks(nil, table, r.cfg.Region, p)
	for _, region := range table.RegionOrder(p) {
		ids = appendRanks(ids, table, region, p)
	}
	ids = sliceutil.Unique(append(ids, peersync.IDs(view.Members())...))
	return &delivery{
		downloads:  []*ringmodv1.Download{{Module: d.version.Path, Version: d.version.Version, Reader: d.reader.proto()}},
		candidates: ids, want: max(1, min(view.Spec().Replicas, len(ids))),
	}
}
