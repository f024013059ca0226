package route

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

// maxPeeks limits how many other nodes' copies of an object are tried when reading them fails.
const maxPeeks = 3

// Origins of fills, for metrics.
const (
	fromPeer     = "peer" // another node's copy
	fromHome     = "home" // a coordinator
	fromArchive  = "archive"
	FromUpstream = "upstream"
)

// Supply is the content of an object from one source, starting at its first byte.
type Supply struct {
	Source cacheapi.Source
	Name   string // name of the upstream or archive, for errors
	Size   int64  // -1 if unknown
	Body   io.Reader
	Close  func() error     // set if the source is upstream; closes Body early
	Object *cacheapi.Object // set if the source is a node, which verifies what it sends
	H1     string           // the hash that the archive requires for the object, or ""
	// Imported is set if a client has sent the content. Source is then Upstream, as in the response.
	Imported bool
	// Suspect withholds a zip until it is verified. It is set if the source has recently sent wrong content, if the
	// cluster may have other content, or if a public module comes from version control.
	Suspect bool
}

// Check returns an error if the archive requires a hash other than h1.
func (s *Supply) Check(t target.Target, h1 string) error {
	if s.H1 == "" || s.H1 == h1 {
		return nil
	}
	return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: s.Name, Text: fmt.Sprintf("%s has hash %s, but it was archived with hash %s", t.Describe(), h1, s.H1)}
}

// WithSource names source in err if that describes invalid content. Other processes would attribute it to this node.
func WithSource(err error, source string) error {
	e, ok := errors.AsType[*cacheapi.Error](err)
	unattributed := ok && e.Reason == cacheapi.Broken && e.Source == ""
	if !unattributed || e.MissingProof.Part != 0 {
		return err
	}
	named := *e
	named.Source = source
	return &named
}

// IsFetched reports whether this node has fetched the content from upstream.
func (s *Supply) IsFetched() bool {
	return s.Object == nil && s.Source == cacheapi.Upstream && !s.Imported
}

// IsForwarded reports whether a node passes on what it fetched, or what is in another region.
func (s *Supply) IsForwarded() bool {
	return s.Object != nil && (s.Source == cacheapi.Region || s.Source == cacheapi.Upstream)
}

// NodeSupply returns a Supply that reads another node's object.
func NodeSupply(obj *cacheapi.Object) *Supply {
	return &Supply{Source: obj.Source, Size: obj.Size, Body: obj.Body, Object: obj}
}

// Region passes copies of t from other nodes in this region to the use callback, until one works.
// done is false if another source should be tried.
func (r *Routes) Region(ctx context.Context, t target.Target, use func(*Supply) error) (done bool, err error) {
	if r.Peers == nil {
		return false, nil
	}
	return r.copies(ctx, t, r.Peers.Peek, use)
}

// FormerHomes is like Region, but searches the other regions that may have fetched t earlier.
func (r *Routes) FormerHomes(ctx context.Context, t target.Target, o cacheapi.Options, use func(*Supply) error) (done bool, err error) {
	if r.Peers == nil {
		return false, nil
	}
	peek := func(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
		return r.Peers.PeekFormerHomes(ctx, t, o)
	}
	return r.copies(ctx, t, peek, use)
}

type peekFunc func(context.Context, target.Target) (*cacheapi.Object, error)

func (r *Routes) copies(ctx context.Context, t target.Target, peek peekFunc, use func(*Supply) error) (done bool, err error) {
	for range maxPeeks {
		obj, err := peek(ctx, t)
		if err != nil {
			return false, nil //nolint:nilerr // no copy was found
		}
		err = r.UseCopy(t, obj, use)
		if err == nil || isLocal(ctx, err) {
			return true, err
		}
		r.Log.DebugContext(ctx, "failed to read another node's copy", "key", t.String(), "err", err)
		if !t.Kind.Immutable() {
			return false, nil // another peek would return the same document
		}
	}
	return false, nil
}

// UseCopy passes the result of a peek to the use callback, and closes it.
func (r *Routes) UseCopy(t target.Target, obj *cacheapi.Object, use func(*Supply) error) error {
	if obj.Source != cacheapi.Region {
		obj.Source = cacheapi.Peer
	}
	return r.use(t, fromPeer, obj, use)
}

// Forward requests t from c, which is another node, and passes the response to the use callback.
// After an error, the callback may have consumed part of the response.
func (r *Routes) Forward(ctx context.Context, t target.Target, c Coordinator, o cacheapi.Options, use func(*Supply) error) error {
	obj, err := r.Request(ctx, t, c, o)
	if err != nil {
		return err
	}
	return r.UseResponse(t, obj, use)
}

// Request is the first half of Forward. The caller must close the object or pass it to UseResponse.
func (r *Routes) Request(ctx context.Context, t target.Target, c Coordinator, o cacheapi.Options) (*cacheapi.Object, error) {
	req := cacheapi.Request{Target: t, Purpose: o.Forwarded(), Mode: cacheapi.Coordinate, Hops: 1, Refresh: r.Jobs.Orders.Latest(t.Path).Number}
	if req.IsPrefetch() && t.Kind.Immutable() { // Routes.Prefetch has already made c fetch t, so only read its copy
		req.Mode, req.Purpose = cacheapi.Peek, purpose.Client
	}
	return r.send(ctx, req, c)
}

// RequestFor is like Request, but keeps the purpose of req, and its Provisional.
func (r *Routes) RequestFor(ctx context.Context, req cacheapi.Request, c Coordinator) (*cacheapi.Object, error) {
	t := req.Target
	return r.send(ctx, cacheapi.Request{
		Target: t, Purpose: req.Purpose, Mode: cacheapi.Coordinate, Hops: 1, Refresh: r.Jobs.Orders.Latest(t.Path).Number, Provisional: req.Provisional,
	}, c)
}

func (r *Routes) send(ctx context.Context, req cacheapi.Request, c Coordinator) (*cacheapi.Object, error) {
	obj, err := r.Peers.Coordinate(ctx, c.ID, req)
	r.Jobs.Metrics.Forwarded(err)
	if err != nil {
		return nil, err
	}
	switch {
	case obj.Source == cacheapi.Upstream, obj.Source == cacheapi.Archive:
	case c.Far, obj.Source == cacheapi.Region:
		obj.Source = cacheapi.Region
	default:
		obj.Source = cacheapi.Peer
	}
	return obj, nil
}

// UseResponse is the second half of Forward.
func (r *Routes) UseResponse(t target.Target, obj *cacheapi.Object, use func(*Supply) error) error {
	return r.use(t, fromHome, obj, use)
}

// use calls the callback with another node's object, and closes the object. It returns a
// *cacheapi.Error only if that node sent one or the local disk failed.
func (r *Routes) use(t target.Target, origin string, obj *cacheapi.Object, use func(*Supply) error) error {
	defer obj.Body.Close()
	s, body := NodeSupply(obj), &errorRecorder{Reader: obj.Body}
	s.Body = body
	err := use(s)
	switch {
	case err == nil:
		r.Jobs.Metrics.Supplied(t.Kind, origin)
		return nil
	case errors.Is(err, fault.ErrDisk):
		return err
	case body.err != nil:
		return body.err
	default:
		return fmt.Errorf("invalid content: %v", err) //nolint:errorlint // a wrapped *cacheapi.Error would be mistaken for that node's response
	}
}

// errorRecorder records a read error, so that the caller can tell whether the source failed.
type errorRecorder struct {
	io.Reader

	err error
}

func (r *errorRecorder) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// ReadAll reads s. It fails if s exceeds the size limit for the kind of t.
func (s *Supply) ReadAll(t target.Target) ([]byte, error) {
	limit := upstream.Limit(t.Kind)
	data, err := io.ReadAll(io.LimitReader(s.Body, limit+1))
	if err == nil && int64(len(data)) > limit {
		err = &cacheapi.Error{Reason: cacheapi.Broken, Text: t.Describe() + " exceeds the size limit for kind " + t.Kind.String()}
	}
	return data, err
}

// Prefetch makes coordinator c fetch t at low priority and waits for the result, unless the region
// already has a copy. It does not fail over.
func (r *Routes) Prefetch(ctx context.Context, t target.Target, c Coordinator) error {
	if obj, err := r.Peers.Peek(ctx, t); err == nil {
		return obj.Body.Close()
	}
	obj, err := r.Peers.Coordinate(ctx, c.ID, cacheapi.Request{
		Target: t, Purpose: purpose.Prefetch, Mode: cacheapi.Coordinate, Hops: 1, Refresh: r.Jobs.Orders.Latest(t.Path).Number, Whole: true,
	})
	r.Jobs.Metrics.Forwarded(err)
	return cacheapi.Discard(obj, err)
}
