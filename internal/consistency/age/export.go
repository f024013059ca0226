package age

import (
	"context"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// exportModules is the number of modules that an export dates concurrently.
const exportModules = 8

// ExportAges implements ringmodv1.AgeServiceServer. It sends no upstream requests.
func (s *Service) ExportAges(ctx context.Context, req *ringmodv1.ExportAgesRequest) (*ringmodv1.ExportAgesResponse, error) {
	if len(req.GetVersions()) > maxVersions {
		return nil, status.Errorf(codes.InvalidArgument, "at most %d versions are allowed per request", maxVersions)
	}
	byPath := make(map[string][]string)
	for _, name := range req.GetVersions() {
		path, version, _ := strings.Cut(name, "@")
		if module.Check(path, version) != nil {
			return nil, status.Errorf(codes.InvalidArgument, "%.100q is not a valid MODULE@VERSION", name)
		}
		byPath[path] = append(byPath[path], version)
	}
	if err := s.cfg.Log.AwaitReady(ctx); err != nil {
		return nil, wire.OperatorStatus(ctx, s.cfg.Logger, err)
	}
	paths := slices.Sorted(maps.Keys(byPath))
	failures := make(chan error, len(paths)+1)
	work.Each(ctx, exportModules, paths, func(path string) {
		// Dating turns the storage times of zips into sightings.
		if _, err := s.date(ctx, &ringmodv1.AgesRequest{Module: path, Versions: byPath[path], CachedOnly: true}); err != nil {
			failures <- err
		}
	})
	failures <- ctx.Err()
	if err := <-failures; err != nil {
		return nil, wire.OperatorStatus(ctx, s.cfg.Logger, err)
	}

	var versions []module.Version
	for _, path := range paths {
		versions = append(versions, versionsOf(path, byPath[path])...)
	}
	evidence, err := s.cfg.Log.Export(versions, req.GetTrees())
	if err != nil {
		return nil, wire.OperatorStatus(ctx, s.cfg.Logger, err)
	}
	return &ringmodv1.ExportAgesResponse{Evidence: evidence}, nil
}
