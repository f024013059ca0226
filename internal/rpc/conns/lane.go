package conns

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// lanePause is how long after a lane has broken there is none.
const laneReopenDelay = time.Second

// lanes keeps at most one wire.Lane open over a link.
type laneState struct {
	mu          sync.RWMutex
	open        *wire.Lane
	reopenAt    time.Time // until then none is opened
	unsupported bool      // the peer has none
}

// lane returns the lane over l, nil while there is none. It opens one when l
// stands; s.lanes ends when l is closed.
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
	if !s.spawn(func() { l.lanes.ended(lane.Run(context.Background(), l.ClientConn)) }) { // it ends with l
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

// begin runs work that Run waits for, unless Run is over.
func (s *Set) spawn(work func()) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.closed {
		s.running.Go(work)
	}
	return !s.closed
}
