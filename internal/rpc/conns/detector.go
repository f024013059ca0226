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

// While a response from a peer is pending, its failure detector runs every tickInterval. Timeouts
// are counted in ticks, and late ticks are ignored, so that a process that was itself paused or
// starved of CPU does not blame its peers.
const (
	tickInterval  = 50 * time.Millisecond
	probeTicks    = 2  // ticks without data before a health check is sent
	reprobeTicks  = 4  // replaces probeTicks if the last data arrived only after a health check
	graceTicks    = 6  // ticks allowed for the response to a health check, in addition to four round trips
	farGraceTicks = 20 // total ticks allowed for the response to a health check if the peer is in another region and its RTT is unknown
	failFastTicks = 2  // new calls fail immediately for this many ticks after a peer is found frozen
)

var errFrozen = errors.New("the peer is unresponsive, even to health checks")

// failureDetector detects a frozen peer while a response is pending, in about 0.4 s within a
// region. A peer that is only slow still responds to health checks and is not affected.
type failureDetector struct {
	reads   atomic.Uint64              // number of reads that returned data
	ticking atomic.Bool                // a tick is scheduled
	checks  atomic.Int64               // health checks in flight
	alive   atomic.Pointer[generation] // canceled when the peer is found frozen

	// The remaining fields are used only by peer.tick, which never runs concurrently with itself.
	lastTick  time.Time
	lastReads uint64 // d.reads as of the last tick
	quiet     int    // ticks since data last arrived
	probeAt   int    // a health check is sent when d.quiet reaches this
	probedAt  int    // d.quiet when the health check was triggered, or 0 if none has been
	renewIn   int    // ticks until d.alive is replaced; 0 if not scheduled
}

// generation is a context shared by calls to a peer, so that they can be failed together.
type generation struct {
	context.Context //nolint:containedctx // the type is itself a context

	cancel context.CancelFunc
}

// renew replaces d.alive if it is canceled.
func (d *failureDetector) renew() {
	if old := d.alive.Load(); old == nil || old.Err() != nil {
		ctx, cancel := context.WithCancel(context.Background())
		d.alive.CompareAndSwap(old, &generation{ctx, cancel})
	}
}

func (p *peer) startDetector() {
	if !p.detector.ticking.Load() && !p.detector.ticking.Swap(true) {
		time.AfterFunc(tickInterval, p.tick)
	}
}

func (p *peer) hasPending() bool { return p.inFlight.Load()+p.detector.checks.Load() > 0 }

// tick runs one step of the failure detector, and reschedules itself while there is work to do.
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
		if p.hasPending() { // a call began after the check above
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

// probeGrace returns the number of ticks that the peer has to respond to a health check.
func (p *peer) probeGrace() int {
	rtt := p.set.Stats(p.id).RTT
	if rtt == 0 && p.instance.region != p.set.cfg.Region {
		return farGraceTicks
	}
	return p.set.scale*graceTicks + int(4*rtt/tickInterval)
}

// GraceScaleVariable names an environment variable that multiplies the time allowed for a health check.
// It is empty unless test/harness has linked the binary. Tests run many processes on few CPUs, where a
// healthy peer can take longer to respond.
var GraceScaleVariable string

// graceScale returns the multiplier for graceTicks.
func graceScale() int {
	if GraceScaleVariable == "" {
		return 1
	}
	scale, _ := strconv.Atoi(os.Getenv(GraceScaleVariable))
	return max(scale, 1)
}

// probe sends a health check so that a live peer sends data. Success half-opens an open breaker.
func (p *peer) probe() {
	if p.checkHealth(context.Background(), wire.Silence) == nil && p.breaker.probeSucceeded() {
		p.onRecover()
	}
}

// markFrozen opens the breaker and fails all pending Get calls with wire.ErrSilent.
func (p *peer) markFrozen() {
	if p.breaker.trip() {
		p.onOpen(errFrozen)
	}
	p.detector.alive.Load().cancel()
	p.detector.renewIn = failFastTicks
}

// monitoredCreds reports incoming data to a failure detector. It wraps the connection after the TLS
// handshake, because gRPC needs the dialed connection unwrapped to set socket options on it.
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
