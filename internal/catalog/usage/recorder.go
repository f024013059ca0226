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

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxPending    = 50_000
	maxReaderName = 256 // bytes
	seenBuckets   = 1 << 14
	seenWays      = 8 // one cache line
	flushRecords  = 2048
	maxSendDelay  = 10 * time.Second
)

// RecorderConfig configures a Recorder.
type RecorderConfig struct {
	Self, Region string
	Cluster      Cluster
	Conns        fanout.Conns
	Metrics      prometheus.Registerer // may be nil
	Logger       *slog.Logger          // may be nil
}

// download is a record that a gateway has yet to send.
type download struct {
	version module.Version
	reader  reader
}

// Recorder collects a gateway's downloads and sends them to nodes. It is safe for concurrent use.
type Recorder struct {
	cfg     RecorderConfig
	dropped prometheus.Counter

	// seen is a cache of the hashes of recorded downloads. An eviction only causes a repeated send.
	seed maphash.Seed
	seen *[seenBuckets][seenWays]atomic.Uint64

	mu      sync.Mutex
	pending map[download]struct{} // until a node has stored them
}

// NewRecorder returns a Recorder, which sends nothing until Run or Flush is called.
func NewRecorder(cfg RecorderConfig) *Recorder {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	r := &Recorder{cfg: cfg, seed: maphash.MakeSeed(), seen: new([seenBuckets][seenWays]atomic.Uint64), pending: make(map[download]struct{})}
	to := promutil.To(cfg.Metrics)
	r.dropped = to.Counter("ringmod_gateway_usage_dropped_total", "Downloads that were not recorded because too many records were waiting for a node.")
	to.Gauge("ringmod_gateway_usage_pending", "Download records that no node has stored yet.", func() float64 { return float64(r.backlog()) })
	return r
}

// Record notes that a client downloaded a zip. A repeat on the same UTC day takes no lock and
// does not allocate.
func (r *Recorder) Record(m module.Version, name string, at time.Time) {
	d := download{m, reader{name, dayOf(at)}}
	hash := maphash.Comparable(r.seed, d) | 1<<63 // zero marks a free slot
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
		return
	}
	r.pending[d] = struct{}{}
	for i := range bucket {
		hash = bucket[i].Swap(hash) // the oldest hash drops out
	}
}

// Reset makes the next download of every version count as new. Call it after a purge, which
// deletes records that a download must restore if the purge is lifted on the same day.
func (r *Recorder) Reset() {
	for i := range r.seen {
		for j := range r.seen[i] {
			r.seen[i][j].Store(0)
		}
	}
}

func (r *Recorder) backlog() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.pending)
}

// Run sends the pending records every second, or less often while no node accepts them, until ctx
// is done.
func (r *Recorder) Run(ctx context.Context) error {
	backoff := work.Backoff{Min: sendInterval, Max: maxSendDelay}
	for failures := 0; work.Sleep(ctx, backoff.Delay(failures)) == nil; {
		if r.flush(ctx) {
			failures = 0
		} else {
			failures++
		}
	}
	return nil
}

// Flush makes a last attempt to send the pending records. Call it after the last request.
func (r *Recorder) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	if !r.flush(ctx) {
		r.cfg.Logger.WarnContext(ctx, "discarding download records that no node accepted", "records", r.backlog())
	}
}

// flush sends the records that are pending, and reports whether each is now stored on a node.
func (r *Recorder) flush(ctx context.Context) bool {
	r.mu.Lock()
	pending := slices.Collect(maps.Keys(r.pending))
	r.mu.Unlock()
	view := r.cfg.Cluster.View()
	if view == nil {
		return len(pending) == 0
	}
	s := sender{cluster: r.cfg.Cluster, conns: r.cfg.Conns, self: r.cfg.Self, dated: true}
	for batch := range slices.Chunk(pending, flushRecords) {
		deliveries := make([]*delivery, len(batch))
		for i, d := range batch {
			deliveries[i] = r.deliveryOf(view, d)
		}
		s.send(ctx, deliveries)
		complete := true
		r.mu.Lock()
		for i, d := range batch {
			// One copy is enough, because the node forwards it to the replicas.
			if deliveries[i].stored > 0 || deliveries[i].want == 0 {
				delete(r.pending, d)
			} else {
				complete = false
			}
		}
		r.mu.Unlock()
		if !complete {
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
	for _, m := range view.Members() {
		if !slices.Contains(ids, m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return &delivery{
		downloads:  []*ringmodv1.Download{{Module: d.version.Path, Version: d.version.Version, Reader: d.reader.proto()}},
		candidates: ids, want: view.Spec().Replicas,
	}
}
