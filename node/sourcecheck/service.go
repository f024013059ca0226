package sourcecheck

import (
	"context"

	"github.com/ringmod/ringmod/internal/source/prober"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Service implements SourceService.
type Service struct {
	ringmodv1.UnimplementedSourceServiceServer

	Hangs  *Hangs
	Prober *prober.Prober
}

// PingSource implements SourceService.
func (s Service) PingSource(ctx context.Context, req *ringmodv1.PingSourceRequest) (*ringmodv1.PingSourceResponse, error) {
	return s.Hangs.PingSource(ctx, req)
}

// ListSamples implements SourceService.
func (s Service) ListSamples(ctx context.Context, req *ringmodv1.ListSamplesRequest) (*ringmodv1.ListSamplesResponse, error) {
	return s.Prober.ListSamples(ctx, req)
}
