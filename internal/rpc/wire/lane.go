package wire

import (
	"bytes"
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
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
	node string
	out  chan *ringmodv1.GetSmallRequest
	done chan struct{} // closed when Run has returned

	mu          sync.Mutex
	lastID      uint64
	pending     map[uint64]chan<- *ringmodv1.Header
	closing     bool      // no new requests are accepted
	pausedUntil time.Time // end of the cooldown after a timeout
}

// NewLane returns a Lane to the named node. Run opens its stream.
func NewLane(node string) *Lane {
	return &Lane{
		node: node, out: make(chan *ringmodv1.GetSmallRequest, laneQueue), done: make(chan struct{}),
		pending: make(map[uint64]chan<- *ringmodv1.Header),
	}
}

// CanUseLane reports whether a request may be sent over a Lane.
func CanUseLane(req cache.Request, o Options) bool {
	k := req.Target.Kind
	return k.Immutable() && k != target.Zip && (req.Mode == cache.OnlyIfCached || req.Mode == cache.AllowFill) &&
		o.Resume == nil
}

// Run opens the lane's stream on cc and exchanges requests and responses until the stream fails or
// ends, or ctx is done. It returns the error that ended the stream. Call it only once.
func (l *Lane) Run(ctx context.Context, cc grpc.ClientConnInterface) error {
	ctx, cancel := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer close(l.done)
	defer sending.Wait()
	defer cancel()
	defer l.close()
	stream, err := ringmodv1.NewCacheServiceClient(cc).GetSmall(ctx)
	if err != nil {
		return err
	}
	sending.Go(func() { l.send(ctx, stream) })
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

func (l *Lane) send(ctx context.Context, stream grpc.ClientStream) {
	for {
		select {
		case <-ctx.Done():
			return
		case req, more := <-l.out:
			if !more {
				_ = stream.CloseSend() // never fails
				return
			}
			if stream.SendMsg(req) != nil { // Recv returns the cause
				return
			}
		}
	}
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

func (l *Lane) deliver(id uint64, h *ringmodv1.Header) {
	l.mu.Lock()
	reply := l.pending[id]
	delete(l.pending, id)
	l.mu.Unlock()
	if reply != nil {
		reply <- h
	}
}

// enqueue queues a request. reply is nil if the lane is closed, cooling down or full.
func (l *Lane) enqueue(req *ringmodv1.GetRequest) (id uint64, reply <-chan *ringmodv1.Header) {
	c := make(chan *ringmodv1.Header, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || !l.pausedUntil.IsZero() && time.Now().Before(l.pausedUntil) {
		return 0, nil
	}
	select {
	case l.out <- &ringmodv1.GetSmallRequest{Id: l.lastID + 1, Get: req}:
	default:
		return 0, nil
	}
	l.lastID++
	l.pending[l.lastID] = c
	return l.lastID, c
}

func (l *Lane) abandon(id uint64, timedOut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.pending, id)
	if timedOut {
		l.pausedUntil = time.Now().Add(laneCooldown)
	}
}

// Get returns the object, or nil if the caller must fall back to the package-level function Get.
// The request must satisfy CanUseLane.
func (l *Lane) Get(ctx context.Context, req cache.Request, o Options) *cache.Object {
	id, reply := l.enqueue(request(req, o))
	if reply == nil {
		return nil
	}
	timer := time.NewTimer(laneTimeout)
	defer timer.Stop()
	select {
	case h := <-reply:
		return l.object(h, o)
	case <-timer.C:
		l.abandon(id, true)
	case <-ctx.Done():
		l.abandon(id, false)
	case <-l.done:
	}
	return nil
}

// object returns the object that is inlined in h, or nil if it is absent or invalid.
func (l *Lane) object(h *ringmodv1.Header, o Options) *cache.Object {
	if h == nil || h.Inline == nil || len(h.GetInline()) > MaxInline {
		return nil
	}
	obj, err := (&stream{node: l.node}).parseHeader(h)
	if err != nil || obj.Size != int64(len(h.GetInline())) || obj.SHA256 != sha256.Sum256(h.GetInline()) {
		return nil
	}
	if o.OnHeader != nil {
		o.OnHeader(h)
	}
	obj.Body = inlineBody{bytes.NewReader(h.GetInline())}
	return obj
}
