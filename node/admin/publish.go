package admin

import (
	"context"
	"errors"
	"io"
	"log/slog"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxTokenName = 200 // maximum bytes of a token name that are logged

// Publisher publishes module versions. *publisher.Publisher implements it.
type Publisher interface {
	// Check returns an error if m cannot be published, regardless of its content.
	Check(ctx context.Context, m module.Version) error
	// Publish publishes the first size bytes of zip as m.
	Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error)
}

// Publish publishes an uploaded zip, then invalidates the module's lists on all reachable nodes.
func (s *service) Publish(stream grpc.ClientStreamingServer[ringmodv1.PublishRequest, ringmodv1.PublishResponse]) (err error) {
	ctx, cancel := s.withShutdown(stream.Context())
	defer cancel()
	defer s.finish(ctx, "Publish", &err)
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	m, by, size, err := s.receiveUpload(ctx, stream, file)
	if err != nil {
		return err
	}
	resp, err := s.publish(wire.WithUploader(ctx, by), m, file, size)
	if err != nil {
		return err
	}
	return stream.SendAndClose(resp)
}

// receiveUpload copies the zip to w. It fails early if the version cannot be published.
func (s *service) receiveUpload(ctx context.Context, stream grpc.ClientStreamingServer[ringmodv1.PublishRequest, ringmodv1.PublishResponse], w io.Writer) (m module.Version, by wire.Uploader, size int64, err error) {
	for first := true; ; first = false {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) && !first {
			return m, by, size, nil
		}
		if err != nil {
			return m, by, size, err
		}
		if first {
			m = module.Version{Path: req.GetModule().GetPath(), Version: req.GetModule().GetVersion()}
			by = wire.Uploader{Name: textfmt.Line(req.GetTokenName(), maxTokenName), ID: req.GetTokenId(), Reason: req.GetReason()}
			if err := s.cfg.Publisher.Check(ctx, m); err != nil {
				return m, by, size, err
			}
		}
		if size += int64(len(req.GetData())); size > modzip.MaxZipFile {
			return m, by, size, malformed("the zip is larger than the go command accepts (500 MiB)")
		}
		if _, err := w.Write(req.GetData()); err != nil {
			return m, by, size, err
		}
	}
}

func (s *service) publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	resp, err := s.cfg.Publisher.Publish(ctx, m, zip, size)
	if err != nil {
		return nil, err
	}
	s.publisherLog(ctx).InfoContext(ctx, "version published", "module", m.Path, "version", m.Version, "outcome", resp.GetOutcome().String(), "h1", resp.GetH1())
	orders, err := s.cfg.Refreshes.Orders.Give(refresh.Subject{Path: m.Path})
	if err == nil { // on error, leave the cached lists to expire, which takes at most a minute
		s.invalidate(ctx, orders[0])
	}
	return resp, nil
}

// publisherLog returns a logger that identifies who is publishing: an operator, or else the
// client's token and the caller's member ID or address.
func (s *service) publisherLog(ctx context.Context) *slog.Logger {
	log := s.operatorLog(ctx)
	caller, authenticated := identity.Caller(ctx)
	if caller.Role == identity.Operator {
		return log
	}
	if name := wire.UploaderOf(ctx).Name; name != "" {
		log = log.With("reader", name)
	}
	if authenticated {
		return log.With("peer", caller.ID)
	}
	if p, ok := peer.FromContext(ctx); ok {
		return log.With("remote", p.Addr.String())
	}
	return log
}

// PublishHere publishes m in-process, without gRPC. server must be a value returned by Register.
func PublishHere(ctx context.Context, server ringmodv1.AdminServiceServer, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	s := server.(*service) //nolint:errcheck // Register always returns a *service
	ctx, cancel := s.withShutdown(ctx)
	defer cancel()
	return s.publish(ctx, m, zip, size)
}
