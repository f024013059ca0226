package scrub_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/scrub"
)

// testEnv fakes a scrubber's dependencies: its disk and node, the peers, upstream and the checksum
// database.
type testEnv struct {
	t       *testing.T
	disk    *fakeDisk
	archive scrub.Archive

	mu        sync.Mutex
	peers     map[string]map[string][]byte // content by node ID and object name
	upstream  map[string][]byte            // content by object name
	confirmed map[string]bool              // hashes that the checksum database confirms; if the map is not nil, all others are mismatches
	sumdbErr  error                        // if set, the checksum database is unavailable
	fetched   []string                     // names requested from upstream
	announced []string
}

func newTestEnv(t *testing.T) *testEnv {
	t.Helper()
	return &testEnv{t: t, disk: newFakeDisk(t), peers: map[string]map[string][]byte{}}
}

// hash returns a fake h1 hash that depends only on the first four bytes of data.
func hash(data []byte) string { return fmt.Sprintf("h1:%.4s", data) }

func (w *testEnv) putOnPeer(node, name string, data []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.peers[node] == nil {
		w.peers[node] = map[string][]byte{}
	}
	w.peers[node][name] = data
}

func object(data []byte) *cacheapi.Object {
	return &cacheapi.Object{
		Size: int64(len(data)), SHA256: sha256.Sum256(data), H1: hash(data), Verified: true, Body: io.NopCloser(bytes.NewReader(data)),
	}
}

// peek returns a peer's copy of t for which the match function returns true. It tries node n2
// before n3.
func (w *testEnv) peek(t target.Target, match func([]byte) bool) (*cacheapi.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, node := range []string{"n2", "n3"} {
		if data, ok := w.peers[node][t.String()]; ok && match(data) {
			return object(data), nil
		}
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
}

func (w *testEnv) Peek(_ context.Context, t target.Target) (*cacheapi.Object, error) {
	return w.peek(t, func([]byte) bool { return true })
}

func (w *testEnv) PeekSame(_ context.Context, t target.Target, sum [32]byte) (*cacheapi.Object, error) {
	return w.peek(t, func(data []byte) bool { return sha256.Sum256(data) == sum })
}

// Take stores obj unless the object already exists, as a real node does.
func (w *testEnv) Take(_ context.Context, t target.Target, obj *cacheapi.Object) error {
	data, err := io.ReadAll(obj.Body)
	if _, statErr := w.disk.Stat(t.String()); statErr == nil || err != nil {
		return err
	}
	return w.disk.put(t.String(), data, store.Proof{H1: obj.H1, Verified: obj.Verified})
}

func (w *testEnv) Replace(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	confirmed, err := w.Vet(ctx, t, obj.H1)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(obj.Body)
	if err != nil {
		return err
	}
	return w.disk.put(t.String(), data, store.Proof{H1: obj.H1, Verified: confirmed})
}

func (w *testEnv) Vet(_ context.Context, _ target.Target, h1 string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.sumdbErr != nil:
		return false, w.sumdbErr
	case w.confirmed == nil || h1 == "":
		return false, nil
	case w.confirmed[h1]:
		return true, nil
	default:
		return false, &cacheapi.Error{Reason: cacheapi.Mismatch, Text: "the checksum database says otherwise"}
	}
}

// nodes implements scrub.Nodes with the fake peers.
type nodes struct{ *testEnv }

func (n nodes) Get(ctx context.Context, id string, req cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
	if id == "hung" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if req.Mode != cacheapi.Peek {
		n.t.Errorf("the request to %s is not a peek", id)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if data, ok := n.peers[id][req.Target.String()]; ok {
		return object(data), nil
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
}

// Get simulates a fill from upstream. It fails the test if a peer could have supplied the lost
// content instead.
func (w *testEnv) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	name := req.Target.String()
	if obj, err := w.Peek(ctx, req.Target); err == nil {
		if l, err := w.disk.Lost(name); err == nil && l.SHA256 == obj.SHA256 {
			w.t.Errorf("%s is fetched though another node has it", name)
		}
	}
	w.mu.Lock()
	data, ok := w.upstream[name]
	w.fetched = append(w.fetched, name)
	w.mu.Unlock()
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "offline"}
	}
	_ = w.disk.put(name, data, store.Proof{H1: hash(data)}) // a fill serves the content even if the store rejects it
	return object(data), nil
}

// requests returns the names that were requested from upstream.
func (w *testEnv) requests() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.fetched)
}

func (w *testEnv) announce(member, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.announced = append(w.announced, member+" "+name)
}

// run starts a scrubber that runs until the end of the test.
func (w *testEnv) run(reg prometheus.Registerer) *scrub.Scrubber {
	s := scrub.New(scrub.Config{
		Disk: w.disk, Node: w, Copies: w, Archive: w.archive, Nodes: nodes{w}, Announce: w.announce, Metrics: reg, Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := s.Run(ctx); err != nil {
			w.t.Error(err)
		}
	}()
	w.t.Cleanup(func() {
		cancel()
		<-done
	})
	return s
}

func (w *testEnv) wantStored(name string, want []byte) {
	w.t.Helper()
	w.disk.mu.Lock()
	defer w.disk.mu.Unlock()
	if got := w.disk.bytes[name]; !bytes.Equal(got, want) {
		w.t.Errorf("%s: %.20q, want %.20q", name, got, want)
	}
}

// settle advances the fake clock by a minute, which lets queued work finish.
func settle() {
	time.Sleep(time.Minute)
	synctest.Wait()
}
