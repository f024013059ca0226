package conns

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// While anything is awaited of a peer, Set looks every lookEvery whether something comes. All
// else is counted in looks and not in time, and looks that are late do not count, so that a process
// that was stopped itself, or has no processor, blames no other.
const (
	lookEvery = 50 * time.Millisecond
	soon      = 2  // looks without a sign of life before the peer is asked for one
	later     = 4  // the same where it has just given one only when asked
	grace     = 6  // looks that it has for that, besides four round trips
	farAway   = 20 // instead, where the round trip to another region is not known
	lapse     = 2  // looks in which calls still end as if they had begun before the silence
)

// errStopped is why the calls to a peer end that has stopped.
var errStopped = errors.New("the peer is unresponsive, even to health checks")

// pulse notices within some 0.4 s that a peer has stopped, whatever is awaited of it. A disk that
// hangs, an upstream or a build beside it is no such thing: its health comes all the same.
type pulse struct {
	heard  atomic.Uint64              // reads that brought something
	looks  atomic.Bool                // a look is due
	checks atomic.Int64               // questions for its health that run
	alive  atomic.Pointer[generation] // of calls

	// Of the looks, of which one follows another.
	last  time.Time // of them
	known uint64    // of heard
	quiet int       // looks since then
	calm  int       // quiet when the peer is asked for a sign of life
	asked int       // quiet when it was; 0 = it was not
	ended int       // looks until there is another generation; 0 = none is due
}

// generation is the calls to a peer that end when it stops.
type generation struct {
	context.Context //nolint:containedctx // it is nothing else

	end context.CancelFunc
}

func (l *pulse) renew() {
	ctx, cancel := context.WithCancel(context.Background())
	l.alive.Store(&generation{ctx, cancel})
}

// await has the peer looked after while anything is awaited of it.
func (p *peer) await() {
	if !p.pulse.looks.Load() && !p.pulse.looks.Swap(true) {
		time.AfterFunc(lookEvery, p.look)
	}
}

// awaited reports whether anything is.
func (p *peer) awaited() bool { return p.inFlight.Load()+p.pulse.checks.Load() > 0 }

// look is one look.
func (p *peer) look() {
	l, awaited := &p.pulse, p.awaited()
	if l.ended > 0 {
		if l.ended--; l.ended == 0 {
			l.renew()
		}
	}
	if !awaited && l.ended == 0 {
		l.quiet, l.asked, l.calm, l.last = 0, 0, soon, time.Time{}
		l.looks.Store(false)
		if p.awaited() { // since
			p.await()
		}
		return
	}
	now := time.Now()
	late := !l.last.IsZero() && now.Sub(l.last) > 2*lookEvery
	l.last = now
	switch l.listen(late); {
	case !awaited, late:
	case l.asked == 0 && l.quiet >= l.calm:
		l.asked = l.quiet
		if l.checks.Load() == 0 {
			go p.probe()
		}
	case l.asked > 0 && l.quiet == l.asked+p.patience():
		p.stopped()
	}
	time.AfterFunc(lookEvery, p.look)
}

// listen counts a look, unless it is late.
func (l *pulse) listen(late bool) {
	heard := l.heard.Load()
	if heard == l.known {
		if !late {
			l.quiet++
		}
		return
	}
	l.calm = soon
	if l.asked > 0 {
		l.calm = later
	}
	l.known, l.quiet, l.asked = heard, 0, 0
}

// patience returns how many looks the peer has for a sign of life.
func (p *peer) patience() int {
	rtt := p.set.Stats(p.id).RTT
	if rtt == 0 && p.life.region != p.set.cfg.Region {
		return farAway
	}
	return p.set.scale*grace + int(4*rtt/lookEvery)
}

// graceScale returns the factor for grace, which is 1 except in system tests. Those run many processes
// on few CPUs, where a healthy peer can take longer than grace to respond.
func graceScale() int {
	scale, _ := strconv.Atoi(os.Getenv("RINGMODTEST_GRACE_SCALE"))
	return max(scale, 1)
}

// probe makes the peer give a sign of life. When it does so after it was found stopped, it is
// on trial at once.
func (p *peer) probe() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if p.healthy(ctx, wire.Silence) == nil && p.breaker.answered() {
		p.closed()
	}
}

// stopped leaves the peer out, and ends all calls that wait for it in wire.ErrSilent.
func (p *peer) stopped() {
	if p.breaker.trip() {
		p.opened(errStopped)
	}
	p.pulse.alive.Load().end()
	p.pulse.ended = lapse
}

// listening has a peer heard, whatever comes from it. It is below gRPC, which sets options on
// the connection that it is given, and above TLS.
type listening struct {
	credentials.TransportCredentials

	pulse *pulse
}

// ClientHandshake implements credentials.TransportCredentials.
func (l listening) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := l.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return conn, info, err
	}
	return heardConn{conn, l.pulse}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (l listening) Clone() credentials.TransportCredentials {
	return listening{l.TransportCredentials.Clone(), l.pulse}
}

type heardConn struct {
	net.Conn

	pulse *pulse
}

// Read implements net.Conn.
func (c heardConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.pulse.heard.Add(1)
	}
	return n, err
}
