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

// closedAfter is how long no connection comes about before a port counts as closed: by then a
// member that has died is known to be down.
const closedAfter = 20 * time.Second

// Closed is a member that is up, and to which no connection comes about.
type Closed struct {
	ID, Addr string
	Since    time.Time // when one did last, or was tried first
	Err      error     // nil: nothing came back
}

// Closed returns the members that cannot be connected to though they are up, sorted by id. Only
// those are known that were to be asked for something.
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

// door is what is known of the address of a peer.
type addressState struct {
	mu           sync.Mutex
	lastOK       time.Time // when there was a connection last, or was tried first
	failingSince time.Time // since when there is none; zero: the last try went well
	err          error
}

func (d *addressState) status() (since time.Time, err error, closed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lastOK, d.err, !d.failingSince.IsZero() && time.Since(d.failingSince) >= closedAfter
}

// connect opens a connection, and remembers how that went.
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

// knock tries again where the last try failed, though nothing is asked of the peer.
func (p *peer) redial() {
	p.address.mu.Lock()
	failing := !p.address.failingSince.IsZero()
	p.address.mu.Unlock()
	if failing && p.links[0].GetState() == connectivity.Idle {
		p.links[0].Connect()
	}
}
