// Package conns manages a process's gRPC connections to nodes and tracks their health. It never
// fails over to another node, and an open circuit breaker rejects no calls: callers choose nodes
// with Set.Usable.
//
// A member is dialed on first use. A Get opens a second connection when the first is busy, so that
// packet loss on one stream does not stall all others. Small objects in the same region are
// requested over a wire.Lane. When a member's address, boot ID, role or region changes, it is
// dialed again and its state is reset. The old connections close after their last call.
//
// # Circuit breakers
//
// Each Get has one outcome, which is recorded when its body ends:
//
//   - Success: the object, any *cacheapi.Error, or a body that the caller closes early.
//   - Flaw: a *wire.PeerError with DataLoss, for a corrupt copy or an invalid response.
//   - Neutral: overload (ResourceExhausted, wire.ErrStreamLimit) or a canceled context.
//   - Failure: any other *wire.PeerError.
//
// A breaker opens after 5 consecutive failures, not counting flaws, or when 10 of the last 20
// outcomes were failures or flaws. Set.Run then sends health checks, the first within 1 s, backing
// off to 10 s. A passed check makes the breaker half-open: the peer is usable, a success closes the
// breaker and a failure opens it again. Calls that began before it opened are ignored.
//
// A call that is canceled before the peer responds, as in hedging, is not a failure. Neither is a
// call that times out waiting for its first message in less than 1 s (less than wire.Silence if it
// had to connect). In both cases Set.Run sends a health check within 1 s, unless another call
// succeeds first. If that check times out, the breaker opens.
//
// # Frozen peers
//
// A caller must leave a dead node quickly without abandoning one that is only busy. A peer that sends
// nothing while a response is pending therefore gets a health check (detector.go). If it responds, calls
// keep their usual timeouts. If not, it is frozen, and its breaker is open until it responds. Pending Get
// calls that are not queued fail with wire.ErrSilent; later ones use their own timeouts. A mistake costs
// only an extra request, so the detector can be quick.
package conns

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ErrUnknown is returned, wrapped in a *wire.PeerError, if the member to call is unknown, has no
// address or is this process.
var ErrUnknown = errors.New("unknown member, or member without a gRPC address")

// ErrClosed is returned, wrapped in a *wire.PeerError, after Run has returned.
var ErrClosed = errors.New("connections are closed")

// View provides the cluster membership to a Set. Its methods are called on every request.
type View interface {
	// View returns the current placement, or nil if there is none yet.
	View() *ring.View
	// Up reports whether the member is believed to be alive.
	Up(id string) bool
	// Member returns the member with the given ID, and whether there is one.
	Member(id string) (ring.Member, bool)
}

// Config configures a Set.
type Config struct {
	Self   string // this process's member ID, which is never dialed
	Region string // this process's region
	View   View   // required
	// Credentials returns the credentials for a member. If nil, connections are unencrypted.
	Credentials func(id string, role ring.Role) credentials.TransportCredentials
	// Dial connects to a member's address. If nil, TCP is used.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	Pool *wire.Pool // if nil, the Set creates its own
	// DialOptions are applied after the defaults.
	DialOptions []grpc.DialOption
	// OnView, if set, receives the digest and sequence number of a member's view when a response
	// shows that this process has a different view. OnView must not block.
	OnView func(id string, digest, seq uint64)
	// Guard, if set, receives each Get, and calls send unless it refuses the request.
	Guard func(ctx context.Context, id string, req cacheapi.Request, o wire.Options, send GetFunc) (*cacheapi.Object, error)
	// FromOtherRegion, if set, counts the bytes of the objects that Get receives from other regions.
	FromOtherRegion func(bytes int64)
	// RTT, if set, returns the round-trip time to a member as measured by gossip, or 0 if unknown.
	RTT     func(id string) time.Duration
	Tracers trace.TracerProvider  // traces Get calls; optional
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// GetFunc is the type of Set.Get.
type GetFunc func(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)

// Stats describes a peer's load and latency. A zero duration means unknown.
type Stats struct {
	InFlight int // Get calls whose bodies have not ended
	// Latency is the moving average of the time to the response header, excluding fills. It decays
	// while the peer is not used, so that a slow peer is eventually tried again.
	Latency time.Duration
	P95     time.Duration // 95th percentile of the last 64 latency samples
	RTT     time.Duration // measured by gossip, or else the smallest latency sample
}

// Set manages a process's connections to its peers. It is safe for concurrent use.
type Set struct {
	cfg      Config
	log      *slog.Logger
	requests *prometheus.CounterVec // by result
	probes   *prometheus.CounterVec // by result
	wake     work.Signal            // makes Run start health checks without waiting for its next tick
	scale    int                    // multiplier for graceTicks; see graceScale

	mu      sync.RWMutex
	closed  bool
	peers   map[string]*peer
	retired []*peer        // replaced or removed peers, whose connections are closed once they are idle
	running sync.WaitGroup // tracks the lane goroutines, which are started only with mu held and s.closed false
}

// New returns a Set with no connections. It panics if the metrics are already registered.
func New(cfg Config) *Set {
	cfg.Pool = cmp.Or(cfg.Pool, new(wire.Pool))
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			dialer := net.Dialer{KeepAlive: -1} // gRPC's pings make TCP's probes redundant
			return dialer.DialContext(ctx, "tcp", addr)
		}
	}
	s := &Set{cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), scale: graceScale(), peers: make(map[string]*peer)}
	s.requests, s.probes = newMetrics(cfg.Metrics, s)
	return s
}

// Get is like wire.Get, but records the outcome in the breaker, and sets the node name, pool, view
// and region in o. The caller must close the body, which is a *Body if it is streamed.
func (s *Set) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	if s.cfg.Guard != nil {
		return s.cfg.Guard(ctx, id, req, o, s.send)
	}
	return s.send(ctx, id, req, o)
}

func (s *Set) send(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	p, err := s.peer(id)
	if err != nil {
		return nil, err
	}
	return p.get(ctx, req, s.completeOptions(id, o))
}

// Conn returns a connection to a member for calls other than Get. Each call uses the least busy
// underlying connection and does not affect the breaker.
func (s *Set) Conn(id string) (grpc.ClientConnInterface, error) {
	if _, err := s.peer(id); err != nil {
		return nil, err
	}
	return conn{s, id}, nil
}

// Usable reports whether id is another member that is up and whose breaker is not open. The result
// is advisory: a caller that finds no usable member should try one anyway.
func (s *Set) Usable(id string) bool {
	if id == s.cfg.Self || !s.cfg.View.Up(id) {
		return false
	}
	p := s.current(id)
	return p == nil || !p.breaker.isOpen()
}

// Stats returns the current statistics for a member.
func (s *Set) Stats(id string) Stats {
	var st Stats
	if p := s.current(id); p != nil {
		st = p.stats()
	}
	if s.cfg.RTT != nil {
		if rtt := s.cfg.RTT(id); rtt > 0 {
			st.RTT = rtt
		}
	}
	return st
}

// Answers reports whether a member passes a health check within 1.5 s. After a request to one node
// times out, callers use Answers to avoid a second full timeout on the next node.
func (s *Set) Answers(ctx context.Context, id string) bool {
	p, err := s.peer(id)
	if err != nil {
		return false
	}
	checkCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.detector.alive.Load(), cancel)() //nolint:contextcheck // the failure detector's context cancels the check in addition to ctx
	err = p.checkHealth(checkCtx, checkTimeout)
	if err != nil && ctx.Err() == nil {
		p.suspect()
	}
	return err == nil
}

func (s *Set) completeOptions(id string, o wire.Options) wire.Options {
	view := s.cfg.View.View()
	o.Template = &ringmodv1.GetRequest{
		RequestId: o.Template.GetRequestId(), Freshness: o.Template.GetFreshness(), CallerRegion: s.cfg.Region, ViewDigest: view.Digest(), ViewSeq: view.Seq(),
	}
	o.Node = id
	o.Pool = cmp.Or(o.Pool, s.cfg.Pool)
	next := o.OnHeader
	o.OnHeader = func(h *ringmodv1.Header) {
		s.compareView(id, h)
		if next != nil {
			next(h)
		}
	}
	return o
}

// compareView calls Config.OnView if the header h shows that a member has a different view.
func (s *Set) compareView(id string, h *ringmodv1.Header) {
	if s.cfg.OnView != nil && h.GetViewSeq() > 0 && h.GetViewDigest() != s.cfg.View.View().Digest() {
		s.cfg.OnView(id, h.GetViewDigest(), h.GetViewSeq())
	}
}

// current returns the peer for the member's current instance, or nil if none has been created.
func (s *Set) current(id string) *peer {
	m, ok := s.cfg.View.Member(id)
	if !ok {
		return nil
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if p := s.peers[id]; p != nil && p.instance == instanceOf(m) {
		return p
	}
	return nil
}

func (s *Set) peer(id string) (*peer, error) {
	if p := s.current(id); p != nil {
		return p, nil
	}
	m, ok := s.cfg.View.Member(id)
	if !ok || m.Addr == "" || id == s.cfg.Self {
		return nil, &wire.PeerError{Node: id, Code: codes.Unavailable, Err: ErrUnknown}
	}
	p, err := s.newPeer(m)
	if err != nil {
		return nil, &wire.PeerError{Node: id, Code: codes.Unavailable, Err: err}
	}
	kept, err := s.register(p)
	if kept != p {
		p.close() // p was not stored, so nothing uses it
	}
	return kept, err
}

// register stores and returns p, retiring the member's previous peer. If a peer for the same
// instance is already stored, it returns that one instead.
func (s *Set) register(p *peer) (*peer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, &wire.PeerError{Node: p.id, Code: codes.Unavailable, Err: ErrClosed}
	}
	old := s.peers[p.id]
	if old != nil && old.instance == p.instance {
		return old, nil
	}
	if old != nil {
		s.retire(old)
	}
	s.peers[p.id] = p
	return p, nil
}

// retire removes p from the Set, to be closed after its last call ends. s.mu must be held.
func (s *Set) retire(p *peer) {
	delete(s.peers, p.id)
	s.retired = append(s.retired, p)
	if p.stopWatch != nil {
		p.stopWatch()
	}
}
