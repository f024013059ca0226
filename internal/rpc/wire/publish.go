package wire

import (
	"bytes"
	"context"
	"io"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const publishChunkSize = 256 << 10 // maximum bytes of zip data per message

type tokenNameKey struct{}

// WithTokenName returns a context for publishing on behalf of the named token.
func WithTokenName(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, tokenNameKey{}, name)
}

// TokenName returns the name set by WithTokenName, or "".
func TokenName(ctx context.Context) string {
	name, _ := ctx.Value(tokenNameKey{}).(string)
	return name
}

// Publish uploads zip to the member at cc as version m. It returns gRPC and read errors unchanged.
func Publish(ctx context.Context, cc grpc.ClientConnInterface, m module.Version, zip io.Reader) (*ringmodv1.PublishResponse, error) {
	ctx, cancel := context.WithCancel(ctx) // on error, abort the stream so that a partial upload does not look complete
	defer cancel()
	stream, err := ringmodv1.NewAdminServiceClient(cc).Publish(ctx)
	if err != nil {
		return nil, err
	}
	send := func(req *ringmodv1.PublishRequest) error {
		if req.GetModule() != nil {
			req.TokenName = strings.ToValidUTF8(TokenName(ctx), "\uFFFD")
		}
		return stream.Send(req)
	}
	if err := SendZip(m, zip, send); err != nil && err != io.EOF { //nolint:errorlint // Send returns a plain io.EOF if the server has ended the call; CloseAndRecv then returns the cause
		return nil, err
	}
	return stream.CloseAndRecv()
}

// SendZip splits zip into publish requests and passes them to send. The first request names m.
func SendZip(m module.Version, zip io.Reader, send func(*ringmodv1.PublishRequest) error) error {
	req := &ringmodv1.PublishRequest{Module: &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version}}
	for {
		chunk := bytes.NewBuffer(make([]byte, 0, publishChunkSize+bytes.MinRead))
		if _, err := chunk.ReadFrom(io.LimitReader(zip, publishChunkSize)); err != nil {
			return err
		}
		req.Data = chunk.Bytes()
		if err := send(req); err != nil || chunk.Len() < publishChunkSize {
			return err
		}
		req = &ringmodv1.PublishRequest{}
	}
}
