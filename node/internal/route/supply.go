package route

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/upstream"
)

// maxPeeks is how many copies of the region are tried, one after the other, when
// they break off while they are read.
const maxPeeks = 3

// Origins of fills, for metrics.
const (
	fromPeer     = "peer" // a copy in the region
	fromHome     = "home" // by way of a coordinator
	fromArchive  = "archive"
	FromUpstream = "upstream"
)

// Supply gives the bytes of an object, from the first on.
type Supply struct {
	Source cache.Source // for answers
	Name   string       // of an upstream, for errors
	Size   int64        // -1 while unknown
	Body   io.Reader
	Object *cache.Object // of a node, which verifies what it gives; nil for an upstream
	H1     string        // the hash that the archive has fixed for the object, or ""
}

// Check returns an error if the archive has fixed a hash other than h1.
func (s *Supply) Check(t target.Target, h1 string) error {
	if s.H1 == "" || s.H1 == h1 {
		return nil
	}
	return &cache.Error{Reason: cache.Mismatch, Source: s.Name, Text: fmt.Sprintf("%s has hash %s, but it was archived with hash %s", t.Describe(), h1, s.H1)}
}

// OfNode returns the supply that is an object of another node.
func OfNode(obj *cache.Object) *Supply {
	return &Supply{Source: obj.Source, Size: obj.Size, Body: obj.Body, Object: obj}
}

// Region lets use take copies on the disks of the region. done is false where there are none
// that are good.
func (r *Routes) Region(ctx context.Context, t target.Target, use func(*Supply) error) (done bool, err error) {
	if r.Peers == nil {
		return false, nil
	}
	for range maxPeeks {
		obj, err := r.Peers.Peek(ctx, t)
		if err != nil {
			return false, nil //nolint:nilerr // no node has it
		}
		obj.Source = cache.Peer
		err = r.use(t, fromPeer, obj, use)
		if err == nil || isOurs(ctx, err) {
			return true, err
		}
		r.Log.DebugContext(ctx, "failed to fetch from a replica in the region", "key", t.String(), "err", err)
		if !t.Kind.Immutable() {
			return false, nil // it was the youngest
		}
	}
	return false, nil
}

// Coordinated lets use take what the coordinators of route give, which never forward. use may
// have taken bytes of one that then failed.
func (r *Routes) Coordinated(ctx context.Context, t target.Target, route []Coordinator, use func(*Supply) error) error {
	return r.InTurn(ctx, t, route, func(c Coordinator) error {
		mode := cache.Coordinate
		if gate.IsAhead(ctx) { // it has been bespoken
			mode = cache.Peek
		}
		obj, err := r.Peers.Coordinate(ctx, c.ID, cache.Request{
			Target: t, Mode: mode, Hops: 1, Refresh: r.Jobs.Orders.Latest(t.Path).Number,
		})
		r.Jobs.Metrics.Forwarded(err)
		if err != nil {
			return err
		}
		switch {
		case obj.Source == cache.Upstream, obj.Source == cache.Archive:
		case c.Far:
			obj.Source = cache.Region
		default:
			obj.Source = cache.Peer
		}
		return r.use(t, fromHome, obj, use)
	})
}

// use lets use take obj of a node, and closes it. The error is what the node has
// said or what is wrong with it where it is to blame, else an error of isOurs, or
// no *cache.Error.
func (r *Routes) use(t target.Target, origin string, obj *cache.Object, use func(*Supply) error) error {
	defer obj.Body.Close()
	s, said := OfNode(obj), &saying{Reader: obj.Body}
	s.Body = said
	err := use(s)
	switch {
	case err == nil:
		r.Jobs.Metrics.Supplied(t.Kind, origin)
		return nil
	case errors.Is(err, fault.ErrDisk):
		return err
	case said.err != nil:
		return said.err
	default:
		return fmt.Errorf("invalid content: %v", err) //nolint:errorlint // its reason is not what the node has said
	}
}

// saying notes what a read from a node failed with: that is the node's failure
// and not ours.
type saying struct {
	io.Reader

	err error
}

func (s *saying) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && err != io.EOF {
		s.err = err
	}
	return n, err
}

// ReadAll returns all bytes of s, which are no more than what a kind that is not a zip may have.
func (s *Supply) ReadAll(t target.Target) ([]byte, error) {
	limit := upstream.Limit(t.Kind)
	data, err := io.ReadAll(io.LimitReader(s.Body, limit+1))
	if err == nil && int64(len(data)) > limit {
		err = &cache.Error{Reason: cache.Broken, Text: t.Describe() + " exceeds the size limit for kind " + t.Kind.String()}
	}
	return data, err
}
