package node_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"io/fs"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
)

// fakePeers implements route.Peers with functions that the test supplies. It fails the test if a
// Coordinate call has an invalid mode, hop count or destination, or if a body is not closed.
type fakePeers struct {
	t          *testing.T
	route      []route.Coordinator
	peek       func(t target.Target) (*cacheapi.Object, error)
	coordinate func(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error)

	unresponsive []string // IDs of nodes that fail health checks

	mu     sync.Mutex
	called []string // IDs passed to Coordinate, in order
	peeks  int
	open   int // bodies that are not closed yet
}

func newPeers(t *testing.T, ids ...string) *fakePeers {
	t.Helper()
	p := &fakePeers{t: t}
	for _, id := range ids {
		p.route = append(p.route, route.Coordinator{ID: id, Self: id == "self", Far: id[0] == 'f'})
	}
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.open != 0 {
			t.Errorf("%d bodies were not closed", p.open)
		}
	})
	return p
}

func (p *fakePeers) Coordinators(target.Target) []route.Coordinator { return p.route }

func (*fakePeers) HasOtherMirror(string) bool { return false }
func (*fakePeers) Regions() route.Regions     { return nil }
func (*fakePeers) Usable(string) bool         { return true }

func (*fakePeers) PeekFormerHomes(_ context.Context, t target.Target, _ cacheapi.Options) (*cacheapi.Object, error) {
	return nil, fault.NotCached(t)
}

func (p *fakePeers) Peek(_ context.Context, t target.Target) (*cacheapi.Object, error) {
	p.mu.Lock()
	p.peeks++
	p.mu.Unlock()
	if p.peek == nil {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	obj, err := p.peek(t)
	return p.watched(obj), err
}

func (p *fakePeers) Coordinate(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Mode != cacheapi.Coordinate && req.Mode != cacheapi.Peek || req.Hops != 1 || id == "self" || ctx.Err() != nil {
		p.t.Errorf("%s was called with mode %d and %d hops, %v", id, req.Mode, req.Hops, ctx.Err())
	}
	p.mu.Lock()
	p.called = append(p.called, id)
	p.mu.Unlock()
	obj, err := p.coordinate(ctx, id, req)
	return p.watched(obj), err
}

func (p *fakePeers) Answers(_ context.Context, id string) bool {
	if !slices.Contains(p.unresponsive, id) {
		return true
	}
	time.Sleep(wire.Silence / 2)
	return false
}

// requests returns and clears the list of IDs passed to Coordinate.
func (p *fakePeers) requests() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer func() { p.called = nil }()
	return p.called
}

func (p *fakePeers) watched(obj *cacheapi.Object) *cacheapi.Object {
	if obj == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
	obj.Body = &watchedBody{ReadCloser: obj.Body, peers: p}
	return obj
}

type watchedBody struct {
	io.ReadCloser

	peers  *fakePeers
	closed bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	if b.closed {
		b.peers.t.Error("a closed body is read")
		return 0, fs.ErrClosed
	}
	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	if !b.closed {
		b.closed = true
		b.peers.mu.Lock()
		b.peers.open--
		b.peers.mu.Unlock()
	}
	return b.ReadCloser.Close()
}

// Proof calls the wrapped body's Proof method, if it has one.
func (b *watchedBody) Proof() (string, bool) {
	if inner, ok := b.ReadCloser.(interface{ Proof() (string, bool) }); ok {
		return inner.Proof()
	}
	return "", false
}

// fakeBody yields the content of b.Reader, and then returns b.err in place of io.EOF.
type fakeBody struct {
	io.Reader

	err      error
	h1       string
	verified bool
}

func (b *fakeBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err == io.EOF {
		err = b.err
	}
	return n, err
}

func (*fakeBody) Close() error            { return nil }
func (b *fakeBody) Proof() (string, bool) { return b.h1, b.verified }

// streamingObject returns an object that is still being filled. Its body yields data and then err,
// which is io.EOF for a successful fill.
func streamingObject(data []byte, size int64, err error, h1 string) *cacheapi.Object {
	return &cacheapi.Object{Size: size, Source: cacheapi.Upstream, Body: &fakeBody{bytes.NewReader(data), err, h1, true}}
}

// storedObject returns a verified copy from another node's disk.
func storedObject(data []byte, h1 string) *cacheapi.Object {
	return &cacheapi.Object{
		Size: int64(len(data)), SHA256: sha256.Sum256(data), H1: h1, Verified: true, Source: cacheapi.Disk,
		Body: &fakeBody{bytes.NewReader(data), io.EOF, h1, true},
	}
}

func unresponsiveErr(id string) error {
	return &wire.PeerError{Node: id, Code: codes.Unavailable, Err: wire.ErrSilent}
}

// zipOf returns the zip of oneModule(pad) and its module hash.
func zipOf(t testing.TB, pad int64) (data []byte, h1 string) {
	t.Helper()
	data, err := oneModule(pad).File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	h1, err = upstreamtest.HashZip(data)
	if err != nil {
		t.Fatal(err)
	}
	return data, h1
}

func checkCalled(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("coordinators called: %q, want %q", got, want)
	}
}
