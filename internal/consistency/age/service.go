// Package age proves how long module versions have existed, for a minimum age, without using commit times.
//
// A [Service] on each node looks up a version's checksum record, and takes the earlier of two times: that of
// the record's tree, and that at which the cluster first saw the zip. Package recordlog keeps both times and
// picks the tree. A [Client] on each gateway caches the results, and package policy decides whether they are
// old enough.
package age

import (
	"cmp"
	"context"
	"log/slog"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Config configures a [Service].
type Config struct {
	Log      *recordlog.Log
	Database recordlog.Database // that of Log; nil without a checksum database
	Private  *privacy.Modules
	// Get returns an object as the node does for a gateway, and Peek another node's copy.
	Get    func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	Peek   func(ctx context.Context, t target.Target) (*cacheapi.Object, error)
	Logger *slog.Logger // may be nil
}

// Service serves AgeService on a node.
type Service struct {
	ringmodv1.UnimplementedAgeServiceServer

	cfg     Config
	records lru.Cache[module.Version, record]
	slots   chan struct{} // for the lookups of lists
	flights *flights[[]*ringmodv1.VersionAge]
}

// NewService returns a Service. It does no I/O.
func NewService(cfg Config) *Service {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Service{
		cfg:     cfg,
		records: lru.New[module.Version, record](cacheSize),
		slots:   make(chan struct{}, nodeLookups),
		flights: newFlights[[]*ringmodv1.VersionAge](cfg.Logger),
	}
}

// Run cancels the remaining requests when ctx ends.
func (s *Service) Run(ctx context.Context) error {
	<-ctx.Done()
	s.flights.stop()
	return nil
}

// SyncAges implements ringmodv1.AgeServiceServer.
func (s *Service) SyncAges(ctx context.Context, req *ringmodv1.SyncAgesRequest) (*ringmodv1.SyncAgesResponse, error) {
	return s.cfg.Log.SyncAges(ctx, req)
}

// ImportAges implements ringmodv1.AgeServiceServer.
func (s *Service) ImportAges(ctx context.Context, req *ringmodv1.ImportAgesRequest) (*ringmodv1.ImportAgesResponse, error) {
	if err := s.cfg.Log.Import(ctx, req.GetEvidence()); err != nil {
		return nil, err
	}
	return &ringmodv1.ImportAgesResponse{}, nil
}
