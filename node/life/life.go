// Package life moves a node through the states Joining, Active, Leaving and Left, and reports
// its readiness. Package member decides the state in which a restarted node starts.
//
// # Joining
//
// A Joining node pulls its share of the data and receives no requests for it. It becomes Active
// when it has 95% of the bytes used in the last 7 days, or after 15 min; the previous owners
// supply the rest on demand. It becomes Active immediately if no node with data is up in its
// region, as in a new cluster. A node that cannot reach the cluster stays Joining, and the 15 min
// start when it can; see member.Membership.JoinError for the nodes that may start a cluster.
//
// # Leaving
//
// Drain makes a node Leaving. It keeps serving while its successors pull the objects that they
// lack. It then becomes Left, announces its departure, lets running streams finish and closes
// Gone, which ends the process. Only the last active node of the cluster refuses to drain.
// An interrupted drain resumes after a restart.
//
// # Readiness
//
// A node is ready when it is Active, two other nodes (or all, if there are fewer) have listed it
// as active for 2 s, and 99% of its partitions have all objects that were used in the last 7 days
// and exist on another node. After 15 min it reports ready anyway and logs the failed check. It
// then stays ready until it leaves, regardless of the state of other nodes.
package life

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

	"github.com/ringmod/ringmod/internal/telemetry/counts"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/ring"
)

// Times and shares.
const (
	bootstrapDelay       = 3 * time.Second  // without an answer of a seed, before a node that joins is on its own
	seedTimeout          = 15 * time.Second // and before it is ready: the first of a cluster has no other to meet
	joinTimeout          = 15 * time.Minute // of joining
	readyTimeout         = 15 * time.Minute // until a node is ready whatever is missing
	joinMissingPerMille  = 50               // of 1000 bytes that may be missing when joining ends
	readyMissingPerMille = 10               // of 1000 partitions that may lack something when the node is ready
	defaultStreamTimeout = 30 * time.Second // for those that run when handover complete

	pollInterval     = time.Second            // between looks at how far things are
	fastPollInterval = 100 * time.Millisecond // while the node joins: mostly there is nothing to wait for
	compareInterval  = 5 * time.Second        // between requests to compare, while the state waits for it
)

// Conns leads to the other members; *conns.Set is one.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Copies tells what is where; *antientropy.Comparer does.
type Copies interface {
	// Progress tells how much of what this node should hold and was used lately is here.
	Progress() (p antientropy.Progress, known bool)
	// Left tells how much of what is here some successor has not confirmed.
	Left() (objects, bytes int64, known bool)
	// Wake asks for a comparison soon.
	Wake()
}

// Config says which node it is.
type Config struct {
	Membership *member.Membership
	Conns      Conns
	Copies     Copies                // nil: there is nothing to move
	Streams    func() int            // that the node is answering; nil: none
	OnReady    func(ready bool)      // called when the node becomes ready, and when it is no more; nil: none
	Metrics    prometheus.Registerer // nil: none
	Logger     *slog.Logger          // nil: silent

	// Obstacles returns Handover.Waiting and Handover.Declined. It may be nil.
	Obstacles func() (waiting string, declined int64)
	// Lost returns Handover.Lost. It may be nil.
	Lost func() int64
}

// Life is that of one process of a node.
type Life struct {
	cfg     Config
	log     *slog.Logger
	self    string
	region  string
	started time.Time
	wake    work.Signal
	gone    chan struct{} // closed when the node has left for good
	ended   chan struct{} // closed when Run has returned

	digest      uint64    // of the view when a comparison was asked for last; of Run alone
	lastCompare time.Time // when that was; of Run alone
	confirmedAt time.Time // since when other nodes have this one as active; zero: they have not; of Run alone

	admission admission

	stateMu sync.Mutex // held to change the state

	mu            sync.Mutex // guards what follows
	notReady      error      // why the node is not ready; nil: it is, once it is Active
	streamTimeout time.Duration
	handover      Handover
	peakBytes     int64 // bytes that were left when they were counted first
}

// Handover is how far a node is that leaves.
type Handover struct {
	Known   bool  // what is left has been counted
	Objects int64 // that some successor has not confirmed
	Bytes   int64 // of them
	Streams int   // that the node is still answering
	Gone    bool  // it has left, and its process ends

	Waiting  string // what blocks the drain and how to fix it; empty if nothing does
	Declined int64  // objects that a successor will not store; they do not block the drain
	Lost     int64  // objects that were corrupt here and have not been repaired
}

// ErrLast says that no node could take over what this one holds.
var ErrLast = errors.New("no other active node in the cluster is up to take over its data")

// ErrEnded says that the process ends before the node has left. It goes on with it
// when it is started again.
var ErrEnded = errors.New("the node is shutting down; the drain resumes when it restarts")

var errStarting = errors.New("starting")

// New returns the life of a node that has not begun. It panics when the metrics are
// registered already.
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
	to := counts.To(l.cfg.Metrics)
	to.Gauge("ringmod_node_ready", "Whether a rollout may continue with the next node (1) or not (0), as reported by /readyz.", func() float64 {
		if l.Ready() != nil {
			return 0
		}
		return 1
	})
	to.Gauge("ringmod_node_moved_ratio", "Fraction of bytes transferred while the node is joining or leaving; 1 otherwise.", func() float64 {
		if moved, ok := l.Moved(); ok {
			return float64(moved) / 1000
		}
		return 1
	})
}

// Gone returns a channel that is closed when the node has left for good.
func (l *Life) Gone() <-chan struct{} { return l.gone }

// Run goes from state to state until ctx is done or the node has left. Call it once.
func (l *Life) Run(ctx context.Context) error {
	defer close(l.ended)
	for ctx.Err() == nil {
		changed := l.cfg.Membership.Changed()
		delay := l.step(ctx)
		if delay == 0 {
			return nil
		}
		timer := time.NewTimer(delay)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-l.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
	return nil
}

// step does what the state asks for, and returns how long to wait before the next
// look, 0 when there is nothing more to do.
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

// join ends joining when its time has come.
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

// joined tells whether joining is over, and why.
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
	select {
	case <-l.cfg.Membership.Joined():
		return true
	default:
		return false
	}
}

// current tells whether the view, which is built a moment later, has the nodes as they are
// known.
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

// others counts the other nodes of the region that place as we do, are up, and are in
// one of these states.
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

// compare asks for a comparison, at once where the placement is another one than the
// last time, else from time to time.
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

// Moved returns how much of what is to be moved has moved, in thousandths of its bytes.
// ok: the node joins or leaves.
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

// why says how far a state is that is not Active.
func (l *Life) progressError(state ring.State) error {
	moved, _ := l.Moved()
	return fmt.Errorf("the node is %s, %d%% done", state, moved/10)
}
