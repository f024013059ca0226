package wire

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Options configures a call to Get. All fields are optional.
type Options struct {
	Node string // name of the peer, for error messages
	Pool *Pool  // buffers for Body.WriteTo; if nil, the call uses its own pool
	// Template supplies the request fields that cacheapi.Request lacks: view, request ID, region and
	// freshness. Its other fields are ignored.
	Template *ringmodv1.GetRequest
	// Resume continues an interrupted stream. If nil, the object is read from the start.
	Resume *Resume
	// CRCOnly verifies a cached object only by the CRC-32C of each chunk, because SHA-256 would
	// double the cost of the transfer. Set it if the caller or its client hashes the data anyway.
	// Objects that are sent in the header or are still being filled are hashed regardless.
	CRCOnly bool
	// Narrow indicates that the body may be read slowly and should use a connection with small
	// flow-control windows. It is a hint for the code that selects the connection; Get ignores it.
	Narrow bool
	// Silence is how long to wait for a message before failing with ErrSilent. Zero means 3 s.
	Silence time.Duration
	// Fanout is the number of nodes over which the caller spreads requests for a hot object. Set it
	// only when calling a node that is not a replica, so that the node can pull a hot copy.
	Fanout int
	// First, if nonzero, is the timeout for connecting and the first message, instead of Silence.
	First time.Duration
	// Alive is canceled if the node is found to be down. The call then fails with ErrSilent, unless it is queued.
	Alive context.Context //nolint:containedctx // shared by all calls to the node
	// OnHeader is called with the header before Get returns.
	OnHeader func(*ringmodv1.Header)
	// Started is the same request, if it was already sent to this node over a Lane. It is for the
	// code that selects the connection, which waits for its response first; Get ignores it.
	Started *LaneRequest
}

// Resume is a position from which a stream can continue on any node that has the same content.
type Resume struct {
	Offset int64    // first byte not yet read
	SHA256 [32]byte // digest of the whole object

	hash hash.Cloner // hash of the bytes before Offset, or nil if they were not hashed; read-only
}

// Get requests an object from the node at cc and returns once the header arrives. The caller must
// close the body: an io.ReadSeeker if the whole object was in the header, or a *Body if streamed.
// The body is empty if req.IsHeaderOnly. With Options.Resume, the body has only the remaining
// bytes, but Size is still the total.
//
// The operation of ctx counts as queued while the node reports that the request is.
//
// The error is a *cacheapi.Error, a *PeerError or ctx.Err(). Canceling ctx also aborts the body.
func Get(ctx context.Context, cc grpc.ClientConnInterface, req cacheapi.Request, o Options) (*cacheapi.Object, error) {
	o.Silence = cmp.Or(o.Silence, Silence)
	o.First = cmp.Or(o.First, o.Silence)
	if o.Pool == nil {
		o.Pool = new(Pool)
	}
	r := request(req, o)
	r.Client = uint64(queuing.From(ctx).Client())
	s, err := open(ctx, cc, r, o)
	if err != nil {
		return nil, err
	}
	obj, err := s.object(o)
	if err != nil {
		return nil, s.fail(err)
	}
	obj.Unverified = obj.Stale && req.Target.Kind.Immutable() // a provisional copy
	if req.IsHeaderOnly() {                                   // the header has the size of the zip, but no data follows
		_ = obj.Body.Close()
		obj.Body = http.NoBody
	}
	return obj, nil
}

func request(req cacheapi.Request, o Options) *ringmodv1.GetRequest {
	t := o.Template // copied field by field, because proto.Clone would double the cost
	r := &ringmodv1.GetRequest{
		ViewDigest: t.GetViewDigest(), ViewSeq: t.GetViewSeq(), RequestId: t.GetRequestId(), CallerRegion: t.GetCallerRegion(),
		Freshness: t.GetFreshness(),
		Target:    req.Target.String(), Whole: req.Whole, OmitZip: req.OmitZip, Mode: modeOf(req.Mode), Refresh: req.Refresh,
		FromRepository: req.FromRepository, Revalidate: req.Revalidate, Private: req.Private, Provisional: req.Provisional,
		Commit: req.VCS.Commit, OnlyCloned: req.VCS.OnlyCloned, Early: req.VCS.IsEarly,
		Hops:   uint32(min(max(MaxHops-req.Hops, 0), MaxHops)), // the wire field counts the remaining hops
		Fanout: uint32(max(o.Fanout, 0)), MaxInline: MaxInline, Scope: ringmodv1.Scope(req.Scope),
	}
	setPurpose(r, req.Purpose)
	if o.Resume != nil {
		r.Offset, r.WantSha256 = uint64(o.Resume.Offset), o.Resume.SHA256[:]
		if o.Resume.hash == nil { // forbid inline data: it has no CRC, and its SHA-256 cannot be checked without the hash of the earlier bytes
			r.MaxInline = 0
		}
	}
	return r
}

func modeOf(m cacheapi.Mode) ringmodv1.Mode {
	switch m {
	case cacheapi.AllowFill:
		return ringmodv1.Mode_MODE_ALLOW_FILL
	case cacheapi.Coordinate:
		return ringmodv1.Mode_MODE_COORDINATE
	case cacheapi.Peek:
		return ringmodv1.Mode_MODE_PEEK
	default:
		return ringmodv1.Mode_MODE_ONLY_IF_CACHED
	}
}

// queuedSilence replaces Silence for a request that is queued. A node with a long queue may be short of CPU,
// and failing over would cost each request its place and add it to the load of the next node.
const queuedSilence = 10 * time.Second

// errClosed is the cancellation cause of a stream whose body was closed.
var errClosed = errors.New("the body is closed")

// stream is the client side of a Get call. Only its close method is safe for concurrent use.
type stream struct {
	grpc.ClientStream

	node        string
	silence     time.Duration
	started     bool // the first message has been received
	cancel      context.CancelCauseFunc
	ctxErr      func() error // why the call's context was canceled, or nil
	hasDeadline bool
	timer       *time.Timer // cancels the call with ErrSilent
	stopAlive   func() bool // stops watching Options.Alive; may be nil
	msg         message
	wait        queuing.Wait // as reported by the node
}

func open(parent context.Context, cc grpc.ClientConnInterface, req *ringmodv1.GetRequest, o Options) (*stream, error) {
	ctx, cancel := context.WithCancelCause(parent)
	_, hasDeadline := parent.Deadline()
	s := &stream{
		node: o.Node, silence: o.Silence, cancel: cancel, hasDeadline: hasDeadline, wait: queuing.Wait{Op: queuing.From(parent)},
		timer: time.AfterFunc(o.First, func() { cancel(ErrSilent) }),
		ctxErr: func() error {
			if err := parent.Err(); err != nil {
				return err
			}
			return context.Cause(ctx)
		},
	}
	if o.Alive != nil {
		s.stopAlive = context.AfterFunc(o.Alive, func() { //nolint:contextcheck // Alive is independent of the call's context
			if !s.wait.IsSet() {
				cancel(ErrSilent)
			}
		})
	}
	var err error
	s.ClientStream, err = cc.NewStream(ctx, &ringmodv1.CacheService_ServiceDesc.Streams[0], ringmodv1.CacheService_Get_FullMethodName,
		grpc.ForceCodecV2(Codec{}), grpc.MaxCallRecvMsgSize(maxGetMessage))
	nodeAlive := func() bool { return o.Alive == nil || o.Alive.Err() == nil }
	if err != nil && atStreamLimit(cc) && nodeAlive() && errors.Is(context.Cause(ctx), ErrSilent) {
		return nil, s.fail(&PeerError{Node: s.node, Code: codes.ResourceExhausted, Err: ErrStreamLimit})
	}
	if err == nil {
		err = s.SendMsg(req)
	}
	if err == nil {
		err = s.CloseSend()
	}
	// io.EOF means that the stream has ended; RecvMsg returns the actual status.
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, s.fail(s.translate(err))
	}
	return s, nil
}

// atStreamLimit reports whether cc is connected. If so, a call that timed out before its stream
// opened must have been waiting because all streams were in use.
func atStreamLimit(cc grpc.ClientConnInterface) bool {
	c, ok := cc.(interface{ GetState() connectivity.State })
	return ok && c.GetState() == connectivity.Ready
}

// next receives one message. It returns io.EOF if the stream has ended normally, and converts other
// errors with s.translate.
func (s *stream) next() (*message, error) {
	if s.wait.IsSet() {
		s.timer.Reset(max(s.silence, queuedSilence))
	} else if s.started { // the timer for the first message was started by open
		s.timer.Reset(s.silence)
	}
	err := s.RecvMsg(&s.msg)
	s.timer.Stop()
	s.started = true
	if err != nil && !errors.Is(err, io.EOF) {
		err = s.translate(err)
	}
	return &s.msg, err
}

// translate converts a gRPC error to one of the errors that Get documents. If the call timed out or
// was canceled locally, it returns that cause instead.
func (s *stream) translate(err error) error {
	switch cause := s.ctxErr(); {
	case cause == ErrSilent: //nolint:errorlint // the cause is never wrapped
		return &PeerError{Node: s.node, Code: codes.Unavailable, Err: ErrSilent}
	case cause != nil:
		return cause
	}
	err = FromStatus(err, s.node)
	// gRPC propagates our deadline to the node, which may notice its expiry first.
	if e, ok := errors.AsType[*PeerError](err); ok && e.Code == codes.DeadlineExceeded && s.hasDeadline {
		return context.DeadlineExceeded
	}
	return err
}

func (s *stream) close(cause error) {
	s.timer.Stop()
	if s.stopAlive != nil {
		s.stopAlive()
	}
	s.cancel(cause)
}

func (s *stream) fail(err error) error {
	s.close(err)
	return err
}

func (s *stream) protocolError(format string, args ...any) error {
	return &PeerError{Node: s.node, Code: codes.DataLoss, Err: fmt.Errorf("%w: "+format, append([]any{ErrProtocol}, args...)...)}
}

func (s *stream) object(o Options) (*cacheapi.Object, error) {
	header, err := s.header()
	if err != nil {
		return nil, err
	}
	if o.OnHeader != nil {
		o.OnHeader(header)
	}
	obj, err := s.parseHeader(header)
	if err != nil {
		return nil, err
	}
	resume := Resume{}
	if !o.CRCOnly || obj.SHA256 == [32]byte{} {
		resume.hash = newHash()
	}
	if o.Resume != nil {
		if obj.SHA256 != o.Resume.SHA256 || (obj.Size >= 0 && obj.Size < o.Resume.Offset) {
			return nil, s.protocolError("the content differs from the requested object")
		}
		resume = *o.Resume
	}
	if header.Inline != nil {
		obj.Body, err = s.inline(obj, header.GetInline(), resume)
		return obj, err
	}
	obj.Body = newBody(s, obj, resume, o.Pool)
	return obj, nil
}

func (s *stream) header() (*ringmodv1.Header, error) {
	defer s.wait.Set(false)
	for {
		m, err := s.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil, s.protocolError("the stream ended without a header")
		case err != nil:
			return nil, err
		case m.header != nil:
			return m.header, nil
		case m.chunk != nil || m.trailer != nil:
			return nil, s.protocolError("data before the header")
		}
		s.wait.Op.MarkThrottled(m.throttledBy)
		s.wait.Set(m.queued)
	}
}

func (s *stream) parseHeader(h *ringmodv1.Header) (*cacheapi.Object, error) {
	obj := &cacheapi.Object{
		Size: -1, Age: duration(h.GetAge()), TTL: duration(h.GetTtl()), Stale: h.GetStale(), Private: h.GetPrivate(), Single: h.GetSingle(),
		TagMoved: h.GetTagMoved(),
		H1:       h.GetH1(), Verified: h.GetVerified(), Source: sourceOf(h.GetSource()),
	}
	if len(obj.H1) > maxH1 {
		return nil, s.protocolError("module hash is too long (%d bytes)", len(obj.H1))
	}
	if h.Size != nil {
		if h.GetSize() > math.MaxInt64 {
			return nil, s.protocolError("invalid size %d", h.GetSize())
		}
		obj.Size = int64(h.GetSize())
	}
	if h.StoredAge != nil {
		obj.ModTime = time.Now().Add(-duration(h.GetStoredAge()))
	}
	switch len(h.GetSha256()) {
	case 0:
	case sha256.Size:
		obj.SHA256 = [32]byte(h.GetSha256())
	default:
		return nil, s.protocolError("invalid digest length %d", len(h.GetSha256()))
	}
	return obj, nil
}

func sourceOf(s ringmodv1.Source) cacheapi.Source {
	if s <= ringmodv1.Source_SOURCE_UNSPECIFIED || s > ringmodv1.Source_SOURCE_ARCHIVE {
		return cacheapi.Upstream
	}
	return cacheapi.Source(s)
}

// GetView returns a node's settings and view, without purges. The caller must cancel ctx afterward.
func GetView(ctx context.Context, conn grpc.ClientConnInterface) (*ringmodv1.WatchViewResponse, error) {
	stream, err := ringmodv1.NewClusterServiceClient(conn).WatchView(ctx, &ringmodv1.WatchViewRequest{TombstoneEpoch: math.MaxUint64})
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}
