package cluster_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

type inline struct{ *bytes.Reader }

func (inline) Close() error { return nil }

// fakeBody imitates *conns.Body.
type fakeBody struct {
	f    *fakeNodes
	done <-chan struct{}
	err  func() error // Err method of the caller's context
	node fakeNode
	data []byte
	sum  [32]byte

	offset int64
	closed bool
}

const maxReadSize = 16 << 10

func (b *fakeBody) Read(p []byte) (int, error) {
	if b.node.readDelay > 0 {
		select {
		case <-time.After(b.node.readDelay):
		case <-b.done:
		}
	}
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	end := int64(len(b.data))
	switch {
	case b.closed:
		return 0, fs.ErrClosed
	case b.err() != nil:
		return 0, b.err()
	case b.node.onlyHeader, b.node.breakAt > 0 && b.offset >= b.node.breakAt:
		if b.node.breakErr != nil {
			return 0, b.node.breakErr
		}
		return 0, &wire.PeerError{Node: b.node.member.ID, Code: codes.Unavailable, Err: errors.New("reset")}
	case b.offset == end:
		return 0, io.EOF
	case b.node.breakAt > 0:
		end = min(end, b.node.breakAt)
	}
	n := copy(p[:min(len(p), maxReadSize)], b.data[b.offset:end])
	b.offset += int64(n)
	return n, nil
}

func (b *fakeBody) Resume() (wire.Resume, bool) {
	return wire.Resume{Offset: b.offset, SHA256: b.sum}, b.sum != [32]byte{}
}

func (b *fakeBody) Prefix() (int64, [32]byte) { return b.offset, sha256.Sum256(b.data[:b.offset]) }

func (b *fakeBody) Close() error {
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	if !b.closed {
		b.f.open--
	}
	b.closed = true
	return nil
}

// newCluster returns a Cluster for a gateway in region eu, zone a.
func newCluster(t testing.TB, f *fakeNodes, change func(*cluster.Config)) *cluster.Cluster {
	t.Helper()
	cfg := cluster.Config{
		Cluster: "test", Region: "eu", Zone: "a", Peers: f, View: f, SpoolDir: t.TempDir(),
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	if change != nil {
		change(&cfg)
	}
	return cluster.New(cfg)
}

// get requests an object and reads its whole body.
func get(t testing.TB, c *cluster.Cluster, req cacheapi.Request) ([]byte, *cacheapi.Object, error) {
	t.Helper()
	obj, err := c.Get(t.Context(), req)
	if err != nil {
		return nil, nil, err
	}
	defer obj.Body.Close()
	data, err := io.ReadAll(obj.Body)
	return data, obj, err
}

func request(t testing.TB, name string) cacheapi.Request {
	t.Helper()
	return cacheapi.Request{Target: mustParse(t, name)}
}

// checkGet sends req and fails the test unless the response body equals want.
func checkGet(t testing.TB, c *cluster.Cluster, req cacheapi.Request, want []byte) *cacheapi.Object {
	t.Helper()
	got, obj, err := get(t, c, req)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: got %d bytes, %v, want %d", req.Target, len(got), err, len(want))
	}
	return obj
}

func checkCalls(t testing.TB, f *fakeNodes, want ...string) {
	t.Helper()
	if got := f.takeCalls(); !slices.Equal(got, want) {
		t.Errorf("got calls %q, want %q", got, want)
	}
}

func reasonIs(err error, want cacheapi.Reason) bool {
	e, ok := errors.AsType[*cacheapi.Error](err)
	return ok && e.Reason == want
}
