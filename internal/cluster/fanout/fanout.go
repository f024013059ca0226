// Package fanout sends one request to any node of a list, or to all of them.
package fanout

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/work"
)

// Conns provides connections by node ID.
type Conns interface {
	Conn(id string) (grpc.ClientConnInterface, error)
}

// Call is a request with a response of type T.
type Call[T any] struct {
	// Conns may be nil if Remote connects by itself, in which case it receives no connection.
	Conns Conns
	// Remote sends the request to the node id.
	Remote func(ctx context.Context, conn grpc.ClientConnInterface, id string) (T, error)
	// Local, if set, is called instead of Remote for the node Self.
	Local func(ctx context.Context) (T, error)
	Self  string
	// Timeout limits the request to each node. Zero is for long-running streams, which only
	// the context ends. A Local call that outlasts it, such as on a hung disk, is left running.
	Timeout time.Duration
	// IdleTimeout is an alternative to Timeout that starts again whenever the call reports [Progress].
	IdleTimeout time.Duration
	// Final, if set, reports whether every node would return err, in which case Any stops.
	Final func(err error) bool
	// Hedge makes Any also call the next node while the current one does not answer health checks,
	// such as a frozen process. It requires Conns, and a request that is safe to repeat.
	Hedge bool
	// Logger, if set, logs panics with their stack.
	Logger *slog.Logger
}

// Result is the response or the error of one node.
type Result[T any] struct {
	ID    string
	Value T
	Err   error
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

// send calls one node.
func (c Call[T]) send(ctx context.Context, id string) Result[T] {
	if c.IdleTimeout > 0 {
		return c.sendWhileProgressing(ctx, id)
	}
	r := Result[T]{ID: id}
	if c.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout)
		defer cancel()
	}
	if c.Timeout > 0 && c.isLocal(id) {
		r.Value, r.Err = work.Within(c.Timeout, func() (T, error) { return c.invoke(ctx, id) }, func(T, error) {})
	} else {
		r.Value, r.Err = c.invoke(ctx, id)
	}
	return r
}

func (c Call[T]) isLocal(id string) bool { return c.Local != nil && id == c.Self }

// invoke calls Local or Remote. It returns a panic as an error, because the caller cannot recover
// one from another goroutine.
func (c Call[T]) invoke(ctx context.Context, id string) (value T, err error) {
	defer work.Recover(ctx, cmp.Or(c.Logger, discard), "calling a node", &err, "peer", id)
	if c.isLocal(id) {
		return c.Local(ctx)
	}
	var conn grpc.ClientConnInterface
	if c.Conns != nil {
		if conn, err = c.Conns.Conn(id); err != nil {
			return value, err
		}
	}
	return c.Remote(ctx, conn, id)
}

var discard = slog.New(slog.DiscardHandler)

// Unary returns a Call.Remote that sends the same request to every node. The request must not change afterwards.
func Unary[Client, Request, Response any](
	newClient func(grpc.ClientConnInterface) Client, method func(Client, context.Context, Request, ...grpc.CallOption) (Response, error), req Request,
) func(context.Context, grpc.ClientConnInterface, string) (Response, error) {
	return func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (Response, error) {
		return method(newClient(conn), ctx, req)
	}
}
