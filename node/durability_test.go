package node_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// blockingCopier is a fill.Copier whose Secure method blocks until c.release is closed.
type blockingCopier struct {
	t       *testing.T
	mem     *store.Disk // must already contain the object when Secure is called
	release chan struct{}
	err     error
	calls   int
}

func (c *blockingCopier) Secure(_ context.Context, t target.Target) error {
	if _, err := c.mem.Stat(t.String()); err != nil {
		c.t.Errorf("Secure was called before %s was stored: %v", t, err)
	}
	c.calls++
	<-c.release
	return c.err
}

func TestResponseCompletesOnlyAfterReplicationSucceedsOrFails(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 300<<10)
	for _, test := range []struct {
		what, name string
		data       []byte
		err        error
	}{
		{"a zip", zipName, zip, nil},
		{"a go.mod", modName, []byte(modBody), nil},
		{"a zip, replication fails", zipName, zip, errors.New("no other node is up")},
		{"a go.mod, replication fails", modName, []byte(modBody), errors.New("no other node is up")},
	} {
		t.Run(test.what, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &blockingCopier{t: t, release: make(chan struct{}), err: test.err}
				up := newScripted(map[string]string{test.name: string(test.data)})
				n, mem := newNode(t, node.Config{Source: up, Copier: c})
				c.mem = mem
				type result struct {
					data []byte
					err  error
				}
				results := make(chan result, 2)
				request := func() {
					obj, err := n.Get(t.Context(), cacheapi.Request{Target: target.MustParse(test.name)})
					if err != nil {
						results <- result{nil, err}
						return
					}
					defer obj.Body.Close()
					if small := test.name == modName; obj.Single != (small && test.err != nil) {
						t.Errorf("Single = %t", obj.Single)
					}
					data, err := io.ReadAll(obj.Body)
					results <- result{data, err}
				}
				go request()
				synctest.Wait()
				go request() // the object is on disk by now
				synctest.Wait()
				if len(results) > 0 {
					t.Error("a response completed before a second node had the object")
				}
				if obj, err := n.Get(t.Context(), cacheapi.Request{Target: target.MustParse(test.name), Mode: cacheapi.Peek, Hops: 1}); err != nil {
					t.Errorf("the second node cannot get it: %v", err)
				} else {
					obj.Body.Close()
				}
				close(c.release)
				for range 2 {
					if a := <-results; a.err != nil || !bytes.Equal(a.data, test.data) {
						t.Errorf("got %d bytes, %v, want %d", len(a.data), a.err, len(test.data))
					}
				}
				if c.calls != 1 {
					t.Errorf("Secure was called %d times, want once", c.calls)
				}
			})
		})
	}
}
