// Package conns manages a process's gRPC connections to nodes and tracks their health.
//
// A member is dialed on first use, and a second time when that connection is busy, so that packet
// loss on one stream does not stall all others. Small objects in the same region are requested
// over a wire.Lane, with a regular call as the fallback. When a member's address, boot ID, role
// or region changes, it is dialed again and its state is reset. The old connections close after
// their last call.
//
// # Circuit breakers
//
// Each Get has one outcome, at the end of its body:
//
//   - Success: the object, any *cache.Error, or a body that the caller closes early.
//   - Failure: a *wire.PeerError.
//   - Flaw: a *wire.PeerError with DataLoss, for a corrupt copy or an invalid response.
//   - None: overload (ResourceExhausted, wire.ErrCrowded) or a canceled context.
//
// A breaker opens after 5 consecutive failures, not counting flaws, or when 10 of the last 20
// outcomes were failures or flaws. Run then sends health checks, the first within 1 s, backing
// off to 10 s. A response makes the breaker half-open: the peer is usable, a success closes the
// breaker and a failure opens it again. Calls that began before a state change are ignored.
//
// A call that is canceled before the peer responds, as in hedging, is not a failure. Neither is
// a first-message timeout below 1 s, or below wire.Silence without an established connection.
// In these cases Run sends a health check within a second, and a timeout opens the breaker.
//
// # Frozen peers
//
// A frozen peer keeps its connections open but sends nothing. If a response is pending and no
// data arrives on any connection for 0.1 s, the peer gets a health check. After another 0.3 s
// plus four round trips without data, the breaker opens and all pending Get calls fail with
// wire.ErrSilent, so that callers fail over. Later calls use their own timeouts. The breaker
// becomes half-open as soon as the peer responds.
//
// An open breaker is advisory and rejects no calls; see Usable. A Set never retries or fails over.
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

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ErrUnknown is returned for a member that cannot be asked: it is not in, has no
// address, or is this process itself. It is wrapped in a *wire.PeerError.
var ErrUnknown = errors.New("unknown member, or member without a gRPC address")

// ErrClosed is returned once Run has ended. It is wrapped in a *wire.PeerError.
var ErrClosed = errors.New("connections are closed")

// View is what a Set needs to know of the cluster. Its methods are called for
// each request.
type View interface {
	// View returns the placement as it is known now, nil while there is none.
	View() *ring.View
	// Up tells whether the member is believed to be alive.
	Up(id string) bool
	// Member returns the entry of a member that is in.
	Member(id string) (ring.Member, bool)
}

// Config configures a Set.
type Config struct {
	Self   string // own member id, which is never dialled
	Region string // own region
	View   View   // required
	// Credentials are those for a connection to this member; nil = insecure.
	Credentials func(id string, role ring.Role) credentials.TransportCredentials
	// Dial connects to a member's address; nil = TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	Pool *wire.Pool // nil = one for this Set
	// OnView is called when a member has answered from another view than ours, with
	// its digest and sequence number. It must not block. nil = not called.
	OnView func(id string, digest, seq uint64)
	// RTT returns the round trip to a member as gossip measures it, 0 = not known;
	// nil = never known.
	RTT     func(id string) time.Duration
	Tracers trace.TracerProvider  // of calls of Get; nil = none
	Metrics prometheus.Registerer // nil = none
	Logger  *slog.Logger          // nil = silent
}

// Stats is how a peer does.
type Stats struct {
	InFlight int // calls of Get whose bodies have not ended
	// Latency is the mean time to a first message, of late, for what the peer had
	// at hand; fills do not count. It falls while nothing is asked, so that a slow
	// peer is tried again. 0 = not known.
	Latency time.Duration
	P95     time.Duration // of the last 64 such times; 0 = not known
	RTT     time.Duration // by gossip, else the shortest of those times; 0 = not known
}

// Set is the peers of a process. Its methods may be called at any time from any
// goroutine.
type Set struct {
	cfg      Config
	log      *slog.Logger
	requests *prometheus.CounterVec // by result
	probes   *prometheus.CounterVec // by result
	wake     work.Signal            // a breaker has opened, or a peer is in doubt
	scale    int                    // see graceScale

	mu      sync.RWMutex
	closed  bool
	peers   map[string]*peer
	retired []*peer        // to be closed when they are idle
	running sync.WaitGroup // lanes; grows under mu, and not once it is closed
}

// New returns a Set without any connection. It panics when the metrics are
// registered already.
func New(cfg Config) *Set {
	cfg.Pool = cmp.Or(cfg.Pool, new(wire.Pool))
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	s := &Set{cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), scale: graceScale(), peers: make(map[string]*peer)}
	s.requests, s.probes = newMetrics(cfg.Metrics, s)
	return s
}

// Get asks a member for an object, as wire.Get does, and keeps account of it. It
// sets node, pool, view and region in o, and passes the header on to o.OnHeader.
//
// The body is an io.ReadSeeker for an object that came whole with the header and
// a *Body for one that streams. The caller closes it.
func (s *Set) Get(ctx context.Context, id string, req cache.Request, o wire.Options) (*cache.Object, error) {
	p, err := s.peer(id)
	if err != nil {
		return nil, err
	}
	return p.get(ctx, req, s.completeOptions(id, o))
}

// Conn returns the connections to a member, for the other services. Each call
// takes the least busy one at that time, and none feeds the breaker.
func (s *Set) Conn(id string) (grpc.ClientConnInterface, error) {
	if _, err := s.peer(id); err != nil {
		return nil, err
	}
	return conn{s, id}, nil
}

// Usable reports whether to call a member: it is up, and its breaker is not open. A
// caller that finds no member usable had better try all the same.
func (s *Set) Usable(id string) bool {
	if id == s.cfg.Self || !s.cfg.View.Up(id) {
		return false
	}
	p := s.current(id)
	return p == nil || !p.breaker.isOpen()
}

// Stats tells how a peer does.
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

// Answers reports whether a member says, within 1.5 s, that it is well: for a caller that has
// met silence and had better not meet it again at the next one.
func (s *Set) Answers(ctx context.Context, id string) bool {
	p, err := s.peer(id)
	if err != nil {
		return false
	}
	checkCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.detector.alive.Load(), cancel)() //nolint:contextcheck // it is the peer's, and ends what ctx bounds as well
	err = p.checkHealth(checkCtx, checkTimeout)
	if err != nil && ctx.Err() == nil {
		p.suspect()
	}
	return err == nil
}

// stamp completes the options of a call.
func (s *Set) completeOptions(id string, o wire.Options) wire.Options {
	view := s.cfg.View.View()
	o.Template = &ringmodv1.GetRequest{
		RequestId: o.Template.GetRequestId(), Freshness: o.Template.GetFreshness(), CallerRegion: s.cfg.Region, ViewDigest: view.Digest(), ViewSeq: view.Seq(),
	}
	o.Node = id
	o.Pool = cmp.Or(o.Pool, s.cfg.Pool)
	next := o.OnHeader
	o.OnHeader = func(h *ringmodv1.Header) {
		if s.cfg.OnView != nil && h.GetViewSeq() > 0 && h.GetViewDigest() != s.cfg.View.View().Digest() {
			s.cfg.OnView(id, h.GetViewDigest(), h.GetViewSeq())
		}
		if next != nil {
			next(h)
		}
	}
	return o
}

// current returns the peer as far as it has been asked for something in this life
// of it, else nil.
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

// peer returns the peer as the view has it now.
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
		p.close() // it has not been used
	}
	return kept, err
}

// keep makes p the peer of its id, unless another call has just done so with one
// of the same life.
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

// retire moves a peer aside, to be closed when its last call has ended. s.mu is
// held.
func (s *Set) retire(p *peer) {
	delete(s.peers, p.id)
	s.retired = append(s.retired, p)
	if p.stopWatch != nil {
		p.stopWatch()
	}
}
