package member

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	firstMessageTimeout = 10 * time.Second
	messageTimeout      = 25 * time.Second       // maximum wait for each WatchView message after the first; long enough to tolerate one missed heartbeat
	attemptDelay        = 500 * time.Millisecond // delay before the next address is tried concurrently
)

var followBackoff = work.Backoff{Min: 500 * time.Millisecond, Max: 5 * time.Second}

var (
	errNoHeartbeat = errors.New("no heartbeat received")
	errLostRace    = errors.New("another member responded first")
)

// Watch subscribes to WatchView on conn and calls handle with each message, until the member stops
// responding, handle fails or ctx is done. self is the caller's ID.
func Watch(ctx context.Context, conn grpc.ClientConnInterface, self string, handle func(*ringmodv1.WatchViewResponse) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(firstMessageTimeout, func() { cancel(errNoHeartbeat) })
	defer watchdog.Stop()
	stream, err := ringmodv1.NewClusterServiceClient(conn).WatchView(ctx, &ringmodv1.WatchViewRequest{Caller: self})
	for {
		var msg *ringmodv1.WatchViewResponse
		if err == nil {
			msg, err = stream.Recv()
		}
		switch {
		case errors.Is(context.Cause(ctx), errNoHeartbeat):
			return errNoHeartbeat
		case err != nil:
			return wire.FromStatus(err, "")
		}
		watchdog.Reset(messageTimeout)
		if err := handle(msg); err != nil {
			return err
		}
	}
}

type followAttempt struct {
	last time.Time
	err  string // kept so that a repeated error is logged only once
}

// candidate is a member from which a Follower could receive the member table.
type candidate struct {
	addr string
	id   string    // empty if unknown
	role ring.Role // 0 if unknown
	down bool      // reported as down by the member that last supplied the table
}

// Run streams the member table from one member until ctx is done, switching members on failure.
func (f *Follower) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { f.publish(ctx) })
	for rounds := 0; ctx.Err() == nil; rounds++ {
		if f.round(ctx) {
			rounds = 0
		}
		_ = work.Sleep(ctx, followBackoff.Delay(rounds))
	}
	return nil
}

const hintNotGRPC = "not a gRPC port: --view-from needs the port of a node's --grpc-addr, 8082 by default"

func isResetHandshake(text string) bool {
	return strings.Contains(text, "handshake failed") && strings.Contains(text, "connection reset")
}

func explainFollowError(text string) string {
	switch {
	case strings.Contains(text, "remote error: tls:"): // with TLS 1.3, this can arrive in place of the server preface
		return text + ": the node rejected this gateway's certificate, and its log says why: check for an outdated key or certificate, and for a wrong clock"
	case strings.Contains(text, "server preface"), strings.Contains(text, "HTTP/1"):
		return text + ": the node requires mTLS, or this is " + hintNotGRPC + hintKeyless
	case strings.Contains(text, "does not look like a TLS handshake"), strings.Contains(text, "handshake failed: EOF"), isResetHandshake(text):
		return text + ": no mTLS on this port, or " + hintNotGRPC + ", as does --join with a cluster key" + hintKeyless
	case strings.Contains(text, "connection refused"):
		return text + ": check that the node is running and that this is its --grpc-addr"
	default:
		return text
	}
}

// round streams the member table from the first member that responds, until the connection is lost.
// It reports whether any responded. Attempts overlap, so that unresponsive addresses do not delay
// the others.
func (f *Follower) round(ctx context.Context) bool {
	r := &race{won: work.NewLatch()}
	var attempts sync.WaitGroup
	for _, c := range f.candidates(ctx) {
		if ctx.Err() != nil || r.won.IsOpen() {
			break
		}
		t, done := f.history[c.addr], make(chan struct{})
		t.last = time.Now()
		f.attempts.Add(1)
		attempts.Go(func() {
			defer close(done)
			f.attempt(ctx, r, c, t)
		})
		select {
		case <-done:
		case <-r.won.Opened():
		case <-time.After(attemptDelay):
		}
	}
	attempts.Wait()
	return r.won.IsOpen()
}

// race picks the winner among concurrent attempts to stream the view from a member.
type race struct {
	mu  sync.Mutex // held by the attempt that is applying its first message
	won *work.Latch
}

// tryWin calls accept unless another attempt has won. This attempt wins if accept returns nil.
func (r *race) tryWin(accept func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.won.IsOpen() {
		return errLostRace
	}
	if err := accept(); err != nil {
		return err
	}
	r.won.Open()
	return nil
}

func (f *Follower) attempt(ctx context.Context, r *race, c candidate, t *followAttempt) {
	followed, err := f.follow(ctx, r, c)
	switch {
	case ctx.Err() != nil, errors.Is(err, errLostRace):
	case errors.Is(err, errDrained):
		t.err = ""
	case followed:
		t.err = ""
		f.log.WarnContext(ctx, "lost connection to the followed member", "addr", c.addr, "err", err)
	default:
		f.failed.Add(1)
		if text := err.Error(); text != t.err {
			t.err = text
			f.log.WarnContext(ctx, "failed to follow member, trying another", "addr", c.addr, "err", explainFollowError(text))
		}
	}
}

// candidates returns the seeds plus the known nodes (or, if none, the saved addresses), least
// recently tried first and down nodes last. It removes all other addresses from f.history.
func (f *Follower) candidates(ctx context.Context) []candidate {
	all := sliceutil.Map(f.seeds.resolve(ctx), func(a netip.AddrPort) candidate { return candidate{addr: a.String()} })
	members := f.Members()
	if len(members) == 0 {
		for _, addr := range f.cfg.Saved {
			all = append(all, candidate{addr: addr})
		}
	}
	for _, i := range rand.Perm(len(members)) {
		if e := members[i].Entry; e.Role == ring.Node && !e.State.IsTombstone() {
			all = append(all, candidate{e.Addr, e.ID, e.Role, !members[i].Up})
		}
	}
	history := make(map[string]*followAttempt, len(all))
	all = slices.DeleteFunc(all, func(c candidate) bool {
		seen := history[c.addr] != nil
		history[c.addr] = cmp.Or(history[c.addr], f.history[c.addr], &followAttempt{})
		return seen
	})
	f.history = history
	slices.SortStableFunc(all, func(a, b candidate) int {
		return cmp.Or(sliceutil.TrueFirst(!a.down, !b.down), history[a.addr].last.Compare(history[b.addr].last))
	})
	return all
}

// follow applies c's messages until the watch fails. followed reports whether c won the race r
// among the concurrent connection attempts.
func (f *Follower) follow(ctx context.Context, r *race, c candidate) (followed bool, err error) {
	conn, err := f.dial(c)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close() }() // Close fails only if the connection is already closed
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ws := watchState{started: time.Now()}
	err = Watch(ctx, conn, f.cfg.Self, func(msg *ringmodv1.WatchViewResponse) error {
		apply := func() error { return f.applyMessage(&ws, msg) }
		var err error
		if followed {
			err = apply()
		} else {
			err = r.tryWin(apply)
		}
		if err != nil {
			return err
		}
		f.cfg.OnMessage(ctx, msg)
		if !followed {
			followed = true
			f.log.InfoContext(ctx, "following a member", "addr", c.addr)
			f.markJoined(ctx)
			go cancelIfDrained(ctx, conn, cancel)
		}
		return nil
	})
	if errors.Is(context.Cause(ctx), errDrained) {
		err = errDrained
	}
	return followed, err
}

var errDrained = errors.New("the connection is being drained")

// cancelIfDrained ends a watch that outlives the readiness of its connection. Such a connection is
// being drained after a change of certificate, and would later be closed as if it had failed.
func cancelIfDrained(ctx context.Context, conn *grpc.ClientConn, cancel context.CancelCauseFunc) {
	if conn.WaitForStateChange(ctx, connectivity.Ready) && work.Sleep(ctx, time.Second) == nil {
		cancel(errDrained)
	}
}

// markJoined publishes the first view before it closes Joined, so that waiters see that view.
func (f *Follower) markJoined(ctx context.Context) {
	if !f.joined.IsOpen() {
		f.rebuild(ctx)
		f.joined.Open()
	}
}

// dial returns a gRPC client for c. The client connects on first use.
func (f *Follower) dial(c candidate) (*grpc.ClientConn, error) {
	options := wire.DialOptions(&wire.Pool{}, wire.Near)
	creds := insecure.NewCredentials()
	if f.cfg.Credentials != nil {
		creds = f.cfg.Credentials(c.id, c.role)
	}
	options = append(options, grpc.WithTransportCredentials(creds))
	if f.cfg.Dial != nil {
		options = append(options, grpc.WithContextDialer(f.cfg.Dial))
	}
	return grpc.NewClient("passthrough:///"+c.addr, options...)
}
