package conns

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// laneReopenDelay is the minimum time between the end of a wire.Lane and opening the next.
const laneReopenDelay = time.Second

// laneState keeps at most one wire.Lane open on a link.
type laneState struct {
	mu          sync.RWMutex
	open        *wire.Lane
	reopenAt    time.Time // no lane is opened before this time
	unsupported bool      // the peer does not implement GetSmall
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
	if l.lanes.unsupported || time.Now().Before(l.lanes.reopenAt) {
		return nil
	}
	lane := wire.NewLane(id)
	if !s.spawn(func() { l.lanes.ended(lane.Run(context.Background(), l.ClientConn)) }) { // the lane ends when l is closed
		return nil
	}
	l.lanes.open = lane
	return lane
}

func (l *laneState) ended(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reopenAt = time.Now().Add(laneReopenDelay)
	l.unsupported = l.unsupported || status.Code(err) == codes.Unimplemented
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
