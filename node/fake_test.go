package node_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/node"
)

// scriptedUpstream serves from memory, so that it works in a synctest bubble. It returns 404 for
// names that are not in s.bodies. If s.fail is set, every request fails with that error.
type scriptedUpstream struct {
	offline bool

	mu      sync.Mutex
	bodies  map[string][]byte
	etags   map[string]string
	fail    error
	delay   time.Duration
	fetched map[string]int
}

func newScripted(bodies map[string]string) *scriptedUpstream {
	s := &scriptedUpstream{bodies: map[string][]byte{}, etags: map[string]string{}, fetched: map[string]int{}}
	for name, body := range bodies {
		s.bodies[name] = []byte(body)
	}
	return s
}

func (s *scriptedUpstream) Offline() bool { return s.offline }

func (s *scriptedUpstream) Fetch(ctx context.Context, t target.Target, v upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fetched[t.String()]++
	if delay := s.delay; delay > 0 {
		s.mu.Unlock()
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
		s.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	if s.fail != nil {
		return nil, s.fail
	}
	body, ok := s.bodies[t.String()]
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "scripted", Text: "404"}
	}
	resp := &upstream.Response{Source: "scripted", Size: int64(len(body)), Validators: upstream.Validators{ETag: s.etags[t.String()]}}
	if v.ETag != "" && v.ETag == resp.ETag {
		resp.NotModified = true
		resp.Body = io.NopCloser(bytes.NewReader(nil))
		return resp, nil
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// behindClient returns a real upstream client with a number of slots, to which s is a proxy on an in-memory network.
func (s *scriptedUpstream) behindClient(t *testing.T, slots int) *upstream.Client {
	t.Helper()
	listener := memconn.Listen(1 << 16)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		resp, err := s.Fetch(r.Context(), target.MustParse(r.URL.Path[1:]), upstream.Validators{}, cacheapi.Options{})
		if cacheapi.ReasonOf(err) == cacheapi.NotFound {
			http.NotFound(w, r)
			return
		} else if err != nil {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.Copy(w, resp.Body)
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	c, err := upstream.New(upstream.Config{
		List: "http://127.0.0.1", PerHost: slots, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (s *scriptedUpstream) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *scriptedUpstream) count(name string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fetched[name]
}

// newNode returns a node with an empty store. The node is stopped when the test ends.
func newNode(t *testing.T, cfg node.Config) (*node.Node, *store.Disk) {
	t.Helper()
	mem := storetest.NewDisk(t)
	cfg.Store, cfg.Documents = mem, mem
	n := node.New(cfg)
	t.Cleanup(func() { stopNode(n) })
	return n, mem
}

// stopNode stops a node and waits until its verified objects are stored.
func stopNode(n *node.Node) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.Run(ctx, 0)
}

// loopbackClient returns a real upstream client that can reach only loopback addresses.
func loopbackClient(t *testing.T, list string) *upstream.Client {
	t.Helper()
	c, err := upstream.New(upstream.Config{List: list, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func fileOf(t *testing.T, path, version string, kind target.Kind) target.Target {
	t.Helper()
	parsed, err := target.ForVersion(module.Version{Path: path, Version: version}, kind)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// read sends req to n and returns the whole body and its object.
func read(ctx context.Context, n *node.Node, req cacheapi.Request) ([]byte, *cacheapi.Object, error) {
	obj, err := n.Get(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	defer obj.Body.Close()
	body, err := io.ReadAll(obj.Body)
	return body, obj, err
}

// isStored reports whether name is in the store.
func isStored(t *testing.T, mem *store.Disk, name string) bool {
	t.Helper()
	obj, err := mem.Open(t.Context(), name)
	if err != nil {
		return false
	}
	obj.File.Close()
	return true
}
