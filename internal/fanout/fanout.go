// Package fanout sends one request to any node of a list, or to all of them.
package fanout

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// ErrNoNode is the result of Any for an empty list of nodes.
var ErrNoNode = errors.New("no node is reachable")

// Conns provides connections by node ID.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Call is a request with a response of type T.
type Call[T any] struct {
	Conns Conns
	// Remote sends the request to the node id.
	Remote func(ctx context.Context, conn grpc.ClientConnInterface, id string) (T, error)
	// Local, if set, is called instead of Remote for the node Self.
	Local func(ctx context.Context) (T, error)
	Self  string
	// Timeout limits the request to each node. Zero is for long-running streams, which only
	// the context ends.
	Timeout time.Duration
	// Final, if set, reports whether every node would return err, in which case Any stops.
	Final func(err error) bool
}

// Result is the response or the error of one node.
type Result[T any] struct {
	ID    string
	Value T
	Err   error
}

// Any tries the nodes in order and returns the first successful response, or else the last error.
func Any[T any](ctx context.Context, ids []string, call Call[T]) (T, error) {
	last := Result[T]{Err: ErrNoNode}
	for _, id := range ids {
		last = call.send(ctx, id)
		if last.Err == nil || ctx.Err() != nil || call.Final != nil && call.Final(last.Err) {
			break
		}
	}
	return last.Value, last.Err
}

// All calls the nodes concurrently and returns their results in the order of ids.
func All[T any](ctx context.Context, ids []string, call Call[T]) []Result[T] {
	results := make([]Result[T], len(ids))
	var calls sync.WaitGroup
	for i, id := range ids {
		calls.Go(func() { results[i] = call.send(ctx, id) })
	}
	calls.Wait()
	return results
}

// Stream calls the nodes concurrently and yields each result when it arrives. Leaving the loop
// cancels the remaining calls and waits for them to return.
func Stream[T any](ctx context.Context, ids []string, call Call[T]) iter.Seq[Result[T]] {
	return func(yield func(Result[T]) bool) {
		var calls sync.WaitGroup
		defer calls.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		results := make(chan Result[T], len(ids))
		for _, id := range ids {
			calls.Go(func() { results <- call.send(ctx, id) })
		}
		for range ids {
			if !yield(<-results) {
				return
			}
		}
	}
}

// send calls one node. It returns a panic as an error, because the caller cannot recover one
// from the goroutines of All and Stream.
func (c Call[T]) send(ctx context.Context, id string) (r Result[T]) {
	r.ID = id
	defer func() {
		if p := recover(); p != nil {
			r.Err = &PanicError{Value: p, Stack: debug.Stack()}
		}
	}()
	if c.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout)
		defer cancel()
	}
	if c.Local != nil && id == c.Self {
		r.Value, r.Err = c.Local(ctx)
		return r
	}
	var conn grpc.ClientConnInterface
	if conn, r.Err = c.Conns.Conn(id); r.Err == nil {
		r.Value, r.Err = c.Remote(ctx, conn, id)
	}
	return r
}

// PanicError is the error of a call that panicked.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v", e.Value) }
