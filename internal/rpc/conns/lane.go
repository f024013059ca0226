package conns

import (
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// laneReopenDelay is the minimum time between the end of a wire.Lane and opening the next.
const laneReopenDelay = time.Second

// laneState keeps at most one wire.Lane open on a link.
type laneState struct {
	mu       sync.RWMutex
	open     *wire.Lane
	reopenAt time.Time // no lane is opened before this time
}

// LaneResult is the result of Set.TryLane. It is zero if no request was sent.
type LaneResult struct {
	Object *cacheapi.Object // non-nil for a hit; its body is in memory
	Fanout uint32           // from the header of a hit
	// Started is the request, if it missed or is still pending. The caller should continue it with
	// Set.Get and wire.Options.Started, and must finally abandon it.
	Started *wire.LaneRequest
}

// TryLane requests a small object over a connected member's lane, and waits for at most limit, even
// if ctx ends. A hit counts as a successful Get. Anything else has no outcome yet.
func (s *Set) TryLane(ctx context.Context, id string, req cacheapi.Request, limit time.Duration) LaneResult {
	p := s.current(id)
	if p == nil {
		return LaneResult{}
	}
	view := s.cfg.View.View()
	o := wire.Options{Template: &ringmodv1.GetRequest{CallerRegion: s.cfg.Region, ViewDigest: view.Digest(), ViewSeq: view.Seq()}}
	lane := p.laneFor(ctx, pick(&p.links), req, o)
	if lane == nil {
		return LaneResult{}
	}
	sent := lane.Send(req, o)
	if sent == nil {
		return LaneResult{}
	}
	c := p.begin()
	p.laneCalls.Add(1)
	obj, h := sent.Wait(limit)
	p.laneCalls.Add(-1)
	if obj == nil {
		p.inFlight.Add(-1)
		return LaneResult{Started: sent}
	}
	if isLocalLookup(obj, nil) {
		p.latency.add(time.Since(sent.Sent))
	}
	c.end(resultOK, nil)
	s.compareView(id, h)
	return LaneResult{Object: obj, Fanout: h.GetFanout()}
}

// laneFor returns l's lane, or nil if there is none or the request is not eligible. Traced requests
// are not, because a lane does not propagate the trace context.
func (p *peer) laneFor(ctx context.Context, l *link, req cacheapi.Request, o wire.Options) *wire.Lane {
	if !wire.CanUseLane(req, o) || p.instance.region != p.set.cfg.Region || spans.Sampled(ctx) {
		return nil
	}
	return p.set.lane(l, p.id) //nolint:contextcheck // the lane outlives the request that opens it
}

// lane returns the open wire.Lane of l, opening one if necessary. It returns nil if l is not
// connected, the peer does not support lanes, or the previous lane ended too recently.
func (s *Set) lane(l *link, id string) *wire.Lane {
	l.lanes.mu.RLock()
	open := l.lanes.open
	l.lanes.mu.RUnlock()
	if open != nil && !open.Closed() {
		return open
	}
	if !l.ready() {
		return nil
	}
	return s.openLane(l, id)
}

func (s *Set) openLane(l *link, id string) *wire.Lane {
	l.lanes.mu.Lock()
	defer l.lanes.mu.Unlock()
	if l.lanes.open != nil && !l.lanes.open.Closed() {
		return l.lanes.open
	}
	if time.Now().Before(l.lanes.reopenAt) {
		return nil
	}
	lane := wire.NewLane(id)
	run := func() { // ends when l is closed
		_ = lane.Run(context.Background(), l.ClientConn) // its callers get the error
		l.lanes.ended()
	}
	if !s.spawn(run) {
		return nil
	}
	l.lanes.open = lane
	return lane
}

func (l *laneState) ended() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reopenAt = time.Now().Add(laneReopenDelay)
}

// spawn runs work in a goroutine that s.Run waits for. If s is closed, it returns false instead.
func (s *Set) spawn(work func()) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.closed {
		s.running.Go(work)
	}
	return !s.closed
}
