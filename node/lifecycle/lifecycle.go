// Package lifecycle moves a node through the states Joining, Active, Leaving and Left, and reports its
// readiness. Package member decides the state in which a restarted node starts.
//
// # Joining
//
// A Joining node pulls its share of the data and receives no requests for it. It becomes Active
// when it has 95% of the bytes used in the last 7 days, or after 15 min; the previous owners supply
// the rest on demand. It becomes Active immediately if no node with data is up in its region, as in
// a new cluster. A node that cannot reach the cluster stays Joining, and that time does not count
// toward the 15 min. Package member decides whether a node is allowed to start a new cluster.
//
// # Leaving
//
// Drain makes a node Leaving. The node keeps serving while its heirs pull the objects that they
// lack. It then becomes Left, announces its departure, lets running streams finish and closes the
// Gone channel, which ends the process. A node refuses to drain if no other active node is up. An
// interrupted drain resumes after a restart. It waits only 30 s for objects that are declined, corrupt or
// still arriving, so that it ends even if the heirs are full or clients keep requesting new modules.
//
// # Readiness
//
// A node is ready when it is Active, two other nodes (or all, if there are fewer) have listed it as
// active for 2 s, and 99% of its partitions have all objects that were used in the last 7 days and
// exist on another node. After 15 min it reports ready anyway and logs the failed check. Once
// ready, it stays ready until it leaves, regardless of the state of other nodes.
package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/ring"
)

const (
	bootstrapDelay       = 3 * time.Second  // how long a node tries to reach another member before it starts a new cluster, if permitted
	seedTimeout          = 15 * time.Second // how long an Active node tries to reach another member before it reports ready anyway
	joinTimeout          = 15 * time.Minute // maximum wait before a Joining node becomes Active despite missing data
	readyTimeout         = 15 * time.Minute // maximum wait before a node reports ready despite failing checks
	joinMissingPerMille  = 50               // share of its bytes, in thousandths, that a node may still lack when it becomes Active
	readyMissingPerMille = 10               // share of its partitions, in thousandths, that may be incomplete on a ready node
	defaultStreamTimeout = 30 * time.Second // time allowed for streams to finish after the handover

	pollInterval     = time.Second            // between progress checks
	fastPollInterval = 100 * time.Millisecond // between checks during a join or while streams finish, where the wait is usually short
	compareInterval  = 5 * time.Second        // between requests for an anti-entropy round
)

// Conns provides connections to other members. *conns.Set implements it.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Copies reports the progress of replication. *antientropy.Comparer implements it.
type Copies interface {
	// Progress returns this node's progress in copying the recently used objects it should store.
	Progress() (p antientropy.Progress, known bool)
	// Left returns the number and size of local objects that some heir has not confirmed.
	Left() (objects, bytes int64, known bool)
	// Wake requests an anti-entropy round soon.
	Wake()
}

// Config configures a Life.
type Config struct {
	Membership *member.Membership
	Conns      Conns
	Copies     Copies                // if nil, there is no data to transfer
	Streams    func() int            // returns the number of streams being served; optional
	OnReady    func(ready bool)      // called when readiness changes; optional
	Metrics    prometheus.Registerer // optional
	Logger     *slog.Logger          // optional

	// Obstacles, if set, supplies the values of Handover.Waiting and Handover.Declined.
	Obstacles func() (waiting string, declined int64)
	// Lost, if set, supplies the value of Handover.Lost.
	Lost func() int64
}

// Life is the lifecycle state machine of a node process.
type Life struct {
	cfg     Config
	log     *slog.Logger
	self    string
	region  string
	started time.Time
	wake    work.Signal
	gone    chan struct{} // closed when the node has left the cluster
	ended   chan struct{} // closed when Run has returned

	digest      uint64    // view digest at the last anti-entropy request; used only by Run
	lastCompare time.Time // time of the last anti-entropy request; used only by Run
	confirmedAt time.Time // when enough other nodes began to list this one as active, or zero; used only by Run

	admission admission

	stateMu sync.Mutex // serializes state changes

	mu            sync.Mutex // guards the fields below
	notReady      error      // why an Active node is not ready; nil once it is ready
	streamTimeout time.Duration
	handover      Handover
	peakBytes     int64 // highest value of handover.Bytes; the total from which Life.Moved computes progress
}

// Handover is the progress of a drain.
type Handover struct {
	Known   bool  // Objects and Bytes have been counted
	Objects int64 // objects that some heir has not confirmed
	Bytes   int64 // total size of those objects
	Streams int   // streams that the node is still serving
	Gone    bool  // the node has left, and its process is exiting

	Waiting  string // what blocks the drain and how to fix it; empty if nothing does
	Declined int64  // objects that an heir will not store; they do not block the drain
	Lost     int64  // objects that were corrupt here and have not been repaired
}

// ErrLast is returned by Drain if no other node can take over the data.
var ErrLast = errors.New("no other active node in the cluster is up to take over its data")

// ErrEnded is returned by Life.Handover if the process is stopping before the node has left.
var ErrEnded = errors.New("the node is shutting down; the drain resumes when it restarts")

var errStarting = errors.New("starting")

// New returns a Life, which is idle until Run. It panics if its metrics are already registered.
func New(cfg Config) *Life {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Streams == nil {
		cfg.Streams = func() int { return 0 }
	}
	if cfg.OnReady == nil {
		cfg.OnReady = func(bool) {}
	}
	if cfg.Lost == nil {
		cfg.Lost = func() int64 { return 0 }
	}
	if cfg.Obstacles == nil {
		cfg.Obstacles = func() (string, int64) { return "", 0 }
	}
	own := cfg.Membership.Entry()
	l := &Life{
		cfg: cfg, log: cfg.Logger, self: own.ID, region: own.Region, started: time.Now(), notReady: errStarting, streamTimeout: defaultStreamTimeout,
		wake: work.NewSignal(), gone: make(chan struct{}), ended: make(chan struct{}),
	}
	l.register()
	return l
}

func (l *Life) register() {
	to := promutil.To(l.cfg.Metrics)
	to.Gauge("ringmod_node_ready", "Whether a rollout may continue with the next node (1) or not (0), as reported by /readyz.", func() float64 {
		return promutil.Bool(l.Ready() == nil)
	})
	to.Gauge("ringmod_node_moved_ratio", "Fraction of bytes transferred while the node is joining or leaving; 1 otherwise.", func() float64 {
		if moved, ok := l.Moved(); ok {
			return float64(moved) / 1000
		}
		return 1
	})
}

// Gone returns a channel that is closed once the node has left the cluster and its streams have
// ended or timed out.
func (l *Life) Gone() <-chan struct{} { return l.gone }

// Run advances the node's state until ctx is done or the node has left. Call it only once.
func (l *Life) Run(ctx context.Context) error {
	defer close(l.ended)
	for ctx.Err() == nil {
		changed := l.cfg.Membership.Changed()
		delay := l.step(ctx)
		if delay == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-l.wake:
		case <-time.After(delay):
		}
	}
	return nil
}

// step does the work of the current state and returns the delay until the next step, or 0 to stop.
func (l *Life) step(ctx context.Context) time.Duration {
	switch l.cfg.Membership.Entry().State {
	case ring.Joining:
		l.tryActivate(ctx)
		return fastPollInterval
	case ring.Active:
		l.updateReadiness(ctx)
		return pollInterval
	case ring.Leaving:
		if l.tryLeave(ctx) {
			return 0
		}
		return pollInterval
	default:
		return 0
	}
}

func (l *Life) tryActivate(ctx context.Context) {
	if !l.admitted(ctx) {
		return
	}
	reason, done := l.joinComplete()
	if !done {
		l.requestCompare()
		return
	}
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	if l.cfg.Membership.Entry().State != ring.Joining {
		return
	}
	if err := l.cfg.Membership.SetState(ctx, ring.Active); err != nil {
		l.log.ErrorContext(ctx, "failed to become active", "err", err)
		return
	}
	l.log.InfoContext(ctx, "node has joined", "reason", reason, "duration_ms", time.Since(l.started).Milliseconds())
}

func (l *Life) joinComplete() (reason string, done bool) {
	switch {
	case !l.metCluster():
		return "starting a new cluster", time.Since(l.started) >= bootstrapDelay
	case !l.viewIsCurrent():
		return "", false
	case l.countOthers(ring.Active, ring.Leaving) == 0:
		return "no node of the region holds anything", true
	case l.cfg.Copies == nil:
		return "nothing is to be moved", true
	}
	p, known := l.cfg.Copies.Progress()
	if known && p.Missing*1000 <= p.Total*joinMissingPerMille {
		return "its share is here", true
	}
	return "joining took too long", l.sinceAdmitted() >= joinTimeout
}

func (l *Life) metCluster() bool {
	return work.IsClosed(l.cfg.Membership.Joined())
}

// viewIsCurrent reports whether the view, which is built asynchronously, matches the member table.
func (l *Life) viewIsCurrent() bool {
	view := l.cfg.Membership.View()
	for _, s := range l.cfg.Membership.Members() {
		i, inView := view.Find(s.Entry.ID)
		if inView != view.Spec().Places(s.Entry) || inView && (view.Member(i).State != s.Entry.State || view.Member(i).Spec != s.Entry.Spec) {
			return false
		}
	}
	return true
}

func (l *Life) countOthers(states ...ring.State) int {
	n, spec := 0, l.cfg.Membership.View().Spec()
	for _, s := range l.cfg.Membership.Members() {
		e := s.Entry
		if e.ID != l.self && s.Up && e.Region == l.region && spec.Places(e) && slices.Contains(states, e.State) {
			n++
		}
	}
	return n
}

// requestCompare requests an anti-entropy round if the view has changed or compareInterval has
// passed since the last request. It does nothing while the view lags behind the member table.
func (l *Life) requestCompare() {
	if l.cfg.Copies == nil || !l.viewIsCurrent() {
		return
	}
	digest := l.cfg.Membership.View().Digest()
	if digest != l.digest || time.Since(l.lastCompare) >= compareInterval {
		l.digest, l.lastCompare = digest, time.Now()
		l.cfg.Copies.Wake()
	}
}

// Moved returns the progress of a join or drain, in thousandths of the bytes to transfer. ok is
// false if the node is neither joining nor leaving.
func (l *Life) Moved() (perMille int, ok bool) {
	var remaining, total int64
	switch l.cfg.Membership.Entry().State {
	case ring.Joining:
		if l.cfg.Copies != nil {
			p, _ := l.cfg.Copies.Progress()
			remaining, total = p.Missing, p.Total
		}
	case ring.Leaving:
		l.mu.Lock()
		remaining, total = l.handover.Bytes, l.peakBytes
		l.mu.Unlock()
	default:
		return 0, false
	}
	if total <= 0 {
		return 0, true
	}
	return int(max(0, total-remaining) * 1000 / total), true
}

func (l *Life) progressError(state ring.State) error {
	moved, _ := l.Moved()
	return fmt.Errorf("the node is %s, %d%% done", state, moved/10)
}
