package wire

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// laneQueue limits the requests waiting to be sent. Further requests use a Get call instead.
	laneQueue = 256
	// laneTimeout is how long a caller waits before falling back to Get, whose heartbeats
	// distinguish a slow node from a dead one. The lane is then not used for laneCooldown.
	laneTimeout  = 100 * time.Millisecond
	laneCooldown = time.Second
)

// Lane multiplexes requests for small, immutable objects over one GetSmall stream to a node that
// has them on disk. This is several times cheaper than Get calls. It is safe for concurrent use.
type Lane struct {
	node   string
	out    chan *ringmodv1.GetSmallRequest
	timers sync.Pool // stopped timers for LaneRequest.wait

	mu          sync.Mutex
	lastID      uint64
	pending     map[uint64]*LaneRequest
	closing     bool      // no new requests are accepted
	pausedUntil time.Time // end of the cooldown after a timeout
}

// NewLane returns a Lane to the named node. Run opens its stream.
func NewLane(node string) *Lane {
	return &Lane{node: node, out: make(chan *ringmodv1.GetSmallRequest, laneQueue), pending: make(map[uint64]*LaneRequest)}
}

// CanUseLane reports whether a request may be sent over a Lane.
func CanUseLane(req cacheapi.Request, o Options) bool {
	k := req.Target.Kind
	smallFile := k.Immutable() && k != target.Zip
	supportedMode := req.Mode == cacheapi.OnlyIfCached || req.Mode == cacheapi.AllowFill
	return smallFile && supportedMode && o.Resume == nil
}

// Run opens the lane's stream on cc and exchanges requests and responses until the stream fails or
// ends, or ctx is done. It returns the error that ended the stream. Call it only once.
func (l *Lane) Run(ctx context.Context, cc grpc.ClientConnInterface) error {
	ctx, cancel := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer cancel()
	defer l.end()
	stream, err := ringmodv1.NewCacheServiceClient(cc).GetSmall(ctx)
	if err != nil {
		return err
	}
	sending.Go(func() { l.send(stream) })
	for {
		resp, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case resp.GetId() == 0:
			l.close()
		default:
			l.deliver(resp.GetId(), resp.GetHeader())
		}
	}
}

// send forwards the queued requests until l is closed or the stream fails.
func (l *Lane) send(stream grpc.ClientStream) {
	for req := range l.out {
		if stream.SendMsg(req) != nil { // Recv returns the cause
			return
		}
	}
	_ = stream.CloseSend() // never fails
}

// close stops accepting requests. Pending requests can still complete while the stream is open.
func (l *Lane) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closing {
		l.closing = true
		close(l.out)
	}
}

// Closed reports whether l has stopped accepting requests.
func (l *Lane) Closed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closing
}

// deliver completes a request with the header h, which is nil for a miss.
func (l *Lane) deliver(id uint64, h *ringmodv1.Header) {
	l.mu.Lock()
	r := l.pending[id]
	delete(l.pending, id)
	l.mu.Unlock()
	if r != nil {
		r.header = h
		close(r.done)
	}
}

// end closes l and completes all pending requests as misses.
func (l *Lane) end() {
	l.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.pending {
		close(r.done)
	}
	clear(l.pending)
}

// LaneRequest is a request that was sent over a Lane. It is safe for concurrent use.
type LaneRequest struct {
	Sent time.Time

	lane   *Lane
	msg    ringmodv1.GetSmallRequest
	done   chan struct{}     // closed when the request is no longer pending
	header *ringmodv1.Header // valid once done is closed
}

// Send queues a request, which must satisfy CanUseLane. It returns nil if the lane is closed,
// cooling down or full. Unless the response arrives, the caller must call Object or Abandon.
func (l *Lane) Send(req cacheapi.Request, o Options) *LaneRequest {
	r := &LaneRequest{Sent: time.Now(), lane: l, done: make(chan struct{})}
	r.msg.Get = request(req, o)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || r.Sent.Before(l.pausedUntil) {
		return nil
	}
	l.lastID++
	r.msg.Id = l.lastID
	if !work.TrySend(l.out, &r.msg) {
		return nil
	}
	l.pending[l.lastID] = r
	return r
}

// Wait waits for at most limit, and never beyond the lane's timeout. It returns the object and its
// header, or nils if the node lacks the object or has not responded yet. The request stays pending.
func (r *LaneRequest) Wait(limit time.Duration) (*cacheapi.Object, *ringmodv1.Header) {
	if !r.wait(nil, min(limit, laneTimeout)) {
		return nil, nil
	}
	if obj := r.lane.object(r.header); obj != nil {
		return obj, r.header
	}
	return nil, nil
}

// Object waits for the rest of the lane's timeout and returns the object. If it returns nil, the
// caller must fall back to Get.
func (r *LaneRequest) Object(ctx context.Context, o Options) *cacheapi.Object {
	if !r.wait(ctx.Done(), laneTimeout-time.Since(r.Sent)) {
		if ctx.Err() == nil {
			r.lane.pause()
		}
		r.Abandon()
		return nil
	}
	obj := r.lane.object(r.header)
	if obj != nil && o.OnHeader != nil {
		o.OnHeader(r.header)
	}
	return obj
}

// Abandon makes the lane ignore a response that has not arrived yet.
func (r *LaneRequest) Abandon() { r.lane.deliver(r.msg.GetId(), nil) }

// wait reports whether the request completes within limit and before canceled is closed.
func (r *LaneRequest) wait(canceled <-chan struct{}, limit time.Duration) bool {
	select {
	case <-r.done:
		return true
	default:
	}
	timer, reused := r.lane.timers.Get().(*time.Timer)
	if reused {
		timer.Reset(limit)
	} else {
		timer = time.NewTimer(limit)
	}
	defer r.lane.timers.Put(timer)
	defer timer.Stop()
	select {
	case <-r.done:
		return true
	case <-timer.C:
	case <-canceled:
	}
	return false
}

func (l *Lane) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pausedUntil = time.Now().Add(laneCooldown)
}

// Get sends a request and returns the object, or nil if the caller must fall back to the
// package-level function Get. The request must satisfy CanUseLane.
func (l *Lane) Get(ctx context.Context, req cacheapi.Request, o Options) *cacheapi.Object {
	if r := l.Send(req, o); r != nil {
		return r.Object(ctx, o)
	}
	return nil
}

// object returns the object that is inlined in h, or nil if it is absent or invalid.
func (l *Lane) object(h *ringmodv1.Header) *cacheapi.Object {
	if h == nil || h.Inline == nil || len(h.GetInline()) > MaxInline {
		return nil
	}
	obj, err := (&stream{node: l.node}).parseHeader(h)
	if err != nil || obj.Size != int64(len(h.GetInline())) || obj.SHA256 != sha256.Sum256(h.GetInline()) {
		return nil
	}
	obj.Body = cacheapi.NewBytesBody(h.GetInline())
	return obj
}
