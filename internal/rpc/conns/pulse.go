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
	tickInterval  = 50 * time.Millisecond
	probeTicks    = 2  // looks without a sign of life before the peer is asked for one
	reprobeTicks  = 4  // the same where it has just given one only when asked
	graceTicks    = 6  // looks that it has for that, besides four round trips
	farGraceTicks = 20 // instead, where the round trip to another region is not known
	failFastTicks = 2  // looks in which calls still end as if they had begun before the silence
)

// errStopped is why the calls to a peer end that has stopped.
var errFrozen = errors.New("the peer is unresponsive, even to health checks")

// pulse notices within some 0.4 s that a peer has stopped, whatever is awaited of it. A disk that
// hangs, an upstream or a build beside it is no such thing: its health comes all the same.
type failureDetector struct {
	reads   atomic.Uint64              // reads that brought something
	ticking atomic.Bool                // a look is due
	checks  atomic.Int64               // questions for its health that run
	alive   atomic.Pointer[generation] // of calls

	// Of the looks, of which one follows another.
	lastTick  time.Time // of them
	lastReads uint64    // of heard
	quiet     int       // looks since then
	probeAt   int       // quiet when the peer is asked for a sign of life
	probedAt  int       // quiet when it was; 0 = it was not
	renewIn   int       // looks until there is another generation; 0 = none is due
}

// generation is the calls to a peer that end when it stops.
type generation struct {
	context.Context //nolint:containedctx // it is nothing else

	cancel context.CancelFunc
}

func (d *failureDetector) renew() {
	ctx, cancel := context.WithCancel(context.Background())
	d.alive.Store(&generation{ctx, cancel})
}

// await has the peer looked after while anything is awaited of it.
func (p *peer) startDetector() {
	if !p.detector.ticking.Load() && !p.detector.ticking.Swap(true) {
		time.AfterFunc(tickInterval, p.tick)
	}
}

// awaited reports whether anything is.
func (p *peer) hasPending() bool { return p.inFlight.Load()+p.detector.checks.Load() > 0 }

// look is one look.
func (p *peer) tick() {
	d, pending := &p.detector, p.hasPending()
	if d.renewIn > 0 {
		if d.renewIn--; d.renewIn == 0 {
			d.renew()
		}
	}
	if !pending && d.renewIn == 0 {
		d.quiet, d.probedAt, d.probeAt, d.lastTick = 0, 0, probeTicks, time.Time{}
		d.ticking.Store(false)
		if p.hasPending() { // since
			p.startDetector()
		}
		return
	}
	now := time.Now()
	late := !d.lastTick.IsZero() && now.Sub(d.lastTick) > 2*tickInterval
	d.lastTick = now
	switch d.observe(late); {
	case !pending, late:
	case d.probedAt == 0 && d.quiet >= d.probeAt:
		d.probedAt = d.quiet
		if d.checks.Load() == 0 {
			go p.probe()
		}
	case d.probedAt > 0 && d.quiet == d.probedAt+p.probeGrace():
		p.markFrozen()
	}
	time.AfterFunc(tickInterval, p.tick)
}

// listen counts a look, unless it is late.
func (d *failureDetector) observe(late bool) {
	reads := d.reads.Load()
	if reads == d.lastReads {
		if !late {
			d.quiet++
		}
		return
	}
	d.probeAt = probeTicks
	if d.probedAt > 0 {
		d.probeAt = reprobeTicks
	}
	d.lastReads, d.quiet, d.probedAt = reads, 0, 0
}

// patience returns how many looks the peer has for a sign of life.
func (p *peer) probeGrace() int {
	rtt := p.set.Stats(p.id).RTT
	if rtt == 0 && p.instance.region != p.set.cfg.Region {
		return farGraceTicks
	}
	return p.set.scale*graceTicks + int(4*rtt/tickInterval)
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
	if p.checkHealth(ctx, wire.Silence) == nil && p.breaker.probeSucceeded() {
		p.onRecover()
	}
}

// stopped leaves the peer out, and ends all calls that wait for it in wire.ErrSilent.
func (p *peer) markFrozen() {
	if p.breaker.trip() {
		p.onOpen(errFrozen)
	}
	p.detector.alive.Load().cancel()
	p.detector.renewIn = failFastTicks
}

// listening has a peer heard, whatever comes from it. It is below gRPC, which sets options on
// the connection that it is given, and above TLS.
type monitoredCreds struct {
	credentials.TransportCredentials

	detector *failureDetector
}

// ClientHandshake implements credentials.TransportCredentials.
func (c monitoredCreds) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return conn, info, err
	}
	return monitoredConn{conn, c.detector}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (c monitoredCreds) Clone() credentials.TransportCredentials {
	return monitoredCreds{c.TransportCredentials.Clone(), c.detector}
}

type monitoredConn struct {
	net.Conn

	detector *failureDetector
}

// Read implements net.Conn.
func (c monitoredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.detector.reads.Add(1)
	}
	return n, err
}
