// Package inproc calls the gRPC services of a node in the same process, so that callers use the
// generated clients for local and remote nodes alike.
package inproc

import (
	"context"
	"log/slog"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/work"
)

type handler func(ctx context.Context, decode func(any) error) (any, error)

// Conn is a connection to the unary and server-streaming methods of the services that were registered with it. Calls
// bypass the server's interceptors, and so its authorization.
type Conn struct {
	server  grpc.ServiceRegistrar
	log     *slog.Logger
	methods map[string]handler
	streams map[string]func(grpc.ServerStream) error
}

// New returns a Conn that also registers its services with server.
func New(server grpc.ServiceRegistrar, log *slog.Logger) *Conn {
	return &Conn{server: server, log: log, methods: map[string]handler{}, streams: map[string]func(grpc.ServerStream) error{}}
}

// RegisterService implements grpc.ServiceRegistrar. It must not be called after the first Invoke.
func (c *Conn) RegisterService(desc *grpc.ServiceDesc, impl any) {
	c.server.RegisterService(desc, impl)
	for _, s := range desc.Streams {
		if !s.ClientStreams {
			c.streams["/"+desc.ServiceName+"/"+s.StreamName] = func(stream grpc.ServerStream) error { return s.Handler(impl, stream) }
		}
	}
	for _, m := range desc.Methods {
		c.methods["/"+desc.ServiceName+"/"+m.MethodName] = func(ctx context.Context, decode func(any) error) (any, error) {
			return m.Handler(impl, ctx, decode, nil)
		}
	}
}

// Invoke implements grpc.ClientConnInterface. Like a remote call, it returns when ctx ends, even if
// the method is blocked, for example on a hung disk.
func (c *Conn) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	handle := c.methods[method]
	if handle == nil {
		return status.Error(codes.Unimplemented, "unknown method "+method)
	}
	var (
		resp any
		err  error
	)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer work.Recover(ctx, c.log, "calling the local node", &err, "method", method)
		resp, err = handle(ctx, func(dst any) error { return merge(dst, req) })
	}()
	if !work.Await(ctx, done) {
		return status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		return err
	}
	return merge(reply, resp)
}

func merge(dst, src any) error {
	proto.Merge(dst.(proto.Message), src.(proto.Message)) //nolint:errcheck // generated code passes messages
	return nil
}
