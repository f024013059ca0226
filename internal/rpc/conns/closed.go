package conns

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/connectivity"
)

// closedAfter is how long dials must fail before a port is reported as closed. It gives gossip time
// to mark a crashed member as down first, unless most members fail at once.
const closedAfter = 20 * time.Second

// Closed describes a member that is up but whose gRPC port is unreachable.
type Closed struct {
	ID, Addr string
	Since    time.Time // time of the last successful dial, or else of the first attempt
	Err      error     // last dial error; nil if the dial timed out
}

// Closed returns the members that are up but cannot be dialed, sorted by ID. It covers only members
// that this process has tried to call.
func (s *Set) Closed() []Closed {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var all []Closed
	for id, p := range s.peers {
		if since, err, closed := p.address.status(); closed && s.cfg.View.Up(id) {
			all = append(all, Closed{id, p.instance.addr, since, err})
		}
	}
	slices.SortFunc(all, func(a, b Closed) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

type addressState struct {
	mu           sync.Mutex
	lastOK       time.Time // last successful dial, or else the first attempt
	failingSince time.Time // zero if the last dial succeeded
	err          error
}

func (d *addressState) status() (since time.Time, err error, closed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lastOK, d.err, !d.failingSince.IsZero() && time.Since(d.failingSince) >= closedAfter
}

func (p *peer) connect(ctx context.Context) (net.Conn, error) {
	began := time.Now()
	conn, err := p.set.cfg.Dial(ctx, p.instance.addr)
	if errors.Is(ctx.Err(), context.Canceled) {
		return conn, err
	}
	p.address.mu.Lock()
	defer p.address.mu.Unlock()
	if p.address.lastOK.IsZero() {
		p.address.lastOK = began
	}
	switch timeout, ok := errors.AsType[net.Error](err); {
	case err == nil:
		p.address.lastOK, p.address.failingSince, p.address.err = time.Now(), time.Time{}, nil
		return conn, nil
	case ok && timeout.Timeout():
		p.address.err = nil
	default:
		p.address.err = err
	}
	if p.address.failingSince.IsZero() {
		p.address.failingSince = began
	}
	return conn, err
}

// redial reconnects if the last dial failed, so that a reopened port is noticed even without calls.
func (p *peer) redial() {
	p.address.mu.Lock()
	failing := !p.address.failingSince.IsZero()
	p.address.mu.Unlock()
	if failing && p.links[0].GetState() == connectivity.Idle {
		p.links[0].Connect()
	}
}
