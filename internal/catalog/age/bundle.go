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

const (
	// maxExported limits the observations of an export, which must fit in one message.
	maxExported   = 16_384
	exportModules = 8 // concurrently
)

// ExportAges implements ringmodv1.AgeServiceServer. It sends no upstream requests.
func (k *Service) ExportAges(ctx context.Context, req *ringmodv1.ExportAgesRequest) (*ringmodv1.ExportAgesResponse, error) {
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
	k.active.Open()
	if err := k.ready.Wait(ctx); err != nil {
		return nil, wire.Status(err)
	}
	paths := slices.Sorted(maps.Keys(byPath))
	failures := make(chan error, len(paths)+1)
	work.Each(ctx, exportModules, paths, func(path string) {
		// Dating turns the storage times of zips into sightings.
		if _, err := k.date(ctx, &ringmodv1.AgesRequest{Module: path, Versions: byPath[path], CachedOnly: true}); err != nil {
			failures <- err
		}
	})
	failures <- ctx.Err()
	if err := <-failures; err != nil {
		return nil, wire.Status(err)
	}

	var e evidence
	if trees := k.trees(); req.GetTrees() {
		e = trees.observations(func(t timeline) timeline { return t.thin(maxExported / len(trees.trees)) })
	}
	for _, path := range paths {
		rows, err := k.sightings.get(versionsOf(path, byPath[path]))
		if err != nil {
			return nil, wire.Status(err)
		}
		e.sightings = append(e.sightings, slices.Concat(rows...)...)
	}
	return &ringmodv1.ExportAgesResponse{Evidence: e.proto()}, nil
}

// ImportAges implements ringmodv1.AgeServiceServer. It merges the valid statements, and then reports
// the first invalid one.
func (k *Service) ImportAges(ctx context.Context, req *ringmodv1.ImportAgesRequest) (*ringmodv1.ImportAgesResponse, error) {
	k.active.Open()
	if err := k.ready.Wait(ctx); err != nil {
		return nil, wire.Status(err)
	}
	e, invalid := evidenceOf(req.GetEvidence(), k.clock.now())
	e.trees = slices.DeleteFunc(e.trees, func(o observation) bool { return o.key == k.key && !k.plausible(o.point) })
	if err := k.add(e); err != nil {
		return nil, wire.Status(err)
	}
	k.awaitFlush(ctx)
	if invalid != nil {
		return nil, status.Error(codes.InvalidArgument, invalid.Error())
	}
	return &ringmodv1.ImportAgesResponse{}, nil
}
