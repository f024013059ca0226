package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// routeProbe is the module whose list a node requests to test its route. These requests do not
// count as fetches.
const routeProbe = "ringmod.invalid/probe"

// routeState is the condition of a member's route to upstream. If faults overlap, the highest state
// applies.
type routeState uint8

const (
	routeOK routeState = iota
	routeSlow
	routeLimited // every request gets a 429
	routeRefused
	routeDropped
)

func (s routeState) String() string {
	return [...]string{"ok", "slow", "rate limited", "refused", "dropped"}[s]
}

// upstreamHosts is a set of the hosts that members fetch from.
type upstreamHosts uint8

const (
	moduleHost upstreamHosts = 1 << iota
	sumdbHost
	bothHosts = moduleHost | sumdbHost
)

func (h upstreamHosts) String() string {
	return [...]string{moduleHost: "modules", sumdbHost: "checksums", bothHosts: "modules and checksums"}[h]
}

// These mirror the default timeouts of internal/source/upstream, which apply when a route drops packets.
const (
	connectTimeout = 10 * time.Second // total for two connection attempts
	headerTimeout  = 70 * time.Second // wait for response headers on an established connection
	stallTimeout   = 60 * time.Second
)

const (
	retryAfter = 5 * time.Second       // Retry-After of a 429
	slowRead   = 20 * time.Millisecond // added to each read of a body on a slow route
	retransmit = time.Second           // how soon a connection resumes once packets pass again
)

// routeFault is a fault of the route to upstream.
type routeFault struct {
	scope string // a region or the ID of a node
	state routeState
	hosts upstreamHosts
	delay time.Duration // the latency of a slow route, or the timeout of a request that is dropped

	mu   sync.Mutex
	hits map[incarnation][]time.Time // when each process's requests encountered the fault
}

// incarnation identifies one process of a member.
type incarnation struct {
	id   string
	boot int
}

func (f *routeFault) String() string {
	return fmt.Sprintf("%s %s for %s (%s)", f.hosts, f.state, f.scope, f.delay)
}

func (f *routeFault) covers(id, region string) bool { return f.scope == id || f.scope == region }

func (f *routeFault) hit(by incarnation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hits == nil {
		f.hits = make(map[incarnation][]time.Time)
	}
	f.hits[by] = append(f.hits[by], time.Now())
}

// hitsBefore returns how many requests of a process had encountered the fault before the given
// time.
func (f *routeFault) hitsBefore(by incarnation, at time.Time) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, _ := slices.BinarySearchFunc(f.hits[by], at, time.Time.Compare)
	return n
}

// worstFault returns the worst fault that affects a member's requests to any of the hosts, or nil.
func worstFault(faults []*routeFault, id, region string, hosts upstreamHosts) (worst *routeFault) {
	for _, f := range faults {
		if f.covers(id, region) && f.hosts&hosts != 0 && (worst == nil || f.state > worst.state) {
			worst = f
		}
	}
	return worst
}

// route returns the state of m's route to the module host or to the checksum database, whichever is
// worse.
func (e epoch) route(m *machine) routeState {
	if f := worstFault(e.faults, m.id, m.region, bothHosts); f != nil {
		return f.state
	}
	return routeOK
}

func (u *fakeUpstream) activeFaults() []*routeFault {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.faults
}

func (u *fakeUpstream) setFaults(faults []*routeFault) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.faults = faults
}

func (w *World) breakRoute(f *routeFault) {
	w.origin.setFaults(append(slices.Clone(w.origin.activeFaults()), f))
	w.journal.beginEpoch(0)
}

func (w *World) restoreRoute(f *routeFault) {
	w.origin.setFaults(slices.DeleteFunc(slices.Clone(w.origin.activeFaults()), func(other *routeFault) bool { return other == f }))
	w.journal.beginEpoch(0)
}

// connect simulates the wait for a host's response headers. It returns the same kinds of errors as
// internal/source/upstream.
func (s *source) connect(ctx context.Context, host upstreamHosts) error {
	latency := 20 * time.Millisecond
	if host == sumdbHost {
		latency = 5 * time.Millisecond
	}
	if err := s.pause(ctx, latency); err != nil {
		return err
	}
	if s.unreachable() {
		return s.failAfter(ctx, upstreamDialTimeout, cacheapi.Broken, "cannot be reached")
	}
	f, err := s.awaitRoute(ctx, host, func(f *routeFault) time.Duration { return f.delay })
	switch {
	case f == nil:
		return err
	case f.state == routeLimited:
		return &cacheapi.Error{Reason: cacheapi.Busy, Source: "upstream.test", RetryAfter: retryAfter, Text: "429 Too Many Requests"}
	default:
		return s.pause(ctx, f.delay)
	}
}

// transfer applies the route's fault to one read of a body.
func (s *source) transfer(ctx context.Context) error {
	f, err := s.awaitRoute(ctx, moduleHost, func(*routeFault) time.Duration { return stallTimeout })
	if f != nil && f.state == routeSlow {
		return s.pause(ctx, slowRead)
	}
	return err
}

// awaitRoute waits while the route drops packets. It returns an error if the connection is refused
// or the timeout expires. Otherwise it returns the route's fault (slow or rate limited), or nil.
func (s *source) awaitRoute(ctx context.Context, host upstreamHosts, timeout func(*routeFault) time.Duration) (*routeFault, error) {
	for began := time.Now(); ; {
		f := worstFault(s.origin.activeFaults(), s.id, s.region, host)
		if f != nil {
			f.hit(incarnation{s.id, s.boot})
		}
		switch {
		case f == nil || f.state < routeRefused:
			return f, nil
		case f.state == routeRefused:
			return nil, upstreamError(cacheapi.Broken, "connection refused")
		case time.Since(began) >= timeout(f):
			return nil, upstreamError(cacheapi.Slow, "timed out")
		}
		if err := s.pause(ctx, retransmit); err != nil {
			return nil, err
		}
	}
}
