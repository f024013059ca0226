package inproc

import (
	"cmp"
	"context"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/work"
)

// NewStream implements grpc.ClientConnInterface for methods with one request. As with a remote call,
// the caller must read the stream to its end or cancel ctx.
func (c *Conn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	handle := c.streams[method]
	if handle == nil {
		return nil, status.Error(codes.Unimplemented, "cannot stream "+method+" within a process")
	}
	requests, responses := make(chan proto.Message, 1), make(chan proto.Message)
	client := &stream{ctx: ctx, in: responses, out: requests}
	go func() {
		defer close(responses)
		defer work.Recover(ctx, c.log, "calling the local node", &client.err, "method", method)
		client.err = handle(&stream{ctx: ctx, in: requests, out: responses})
	}()
	return client, nil
}

// stream is either end of a call. It carries no metadata.
type stream struct {
	ctx context.Context //nolint:containedctx // gRPC streams have one
	in  <-chan proto.Message
	out chan<- proto.Message
	err error // set before in is closed
}

func (s *stream) SendMsg(m any) error {
	select {
	case s.out <- proto.Clone(m.(proto.Message)): //nolint:errcheck // generated code passes messages
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

func (s *stream) RecvMsg(m any) error {
	select {
	case received, ok := <-s.in:
		if !ok {
			return cmp.Or(s.err, io.EOF)
		}
		return merge(m, received)
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

func (s *stream) Context() context.Context   { return s.ctx }
func (*stream) CloseSend() error             { return nil }
func (*stream) Header() (metadata.MD, error) { return metadata.MD{}, nil }
func (*stream) Trailer() metadata.MD         { return nil }
func (*stream) SetHeader(metadata.MD) error  { return nil }
func (*stream) SendHeader(metadata.MD) error { return nil }
func (*stream) SetTrailer(metadata.MD)       {}
