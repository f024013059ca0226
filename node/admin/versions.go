package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/semver"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func (s *service) describeLocal(ctx context.Context, path string) (*ringmodv1.HeldResponse, error) {
	versions, err := s.cfg.Inventory.Describe(ctx, path)
	if err != nil {
		return nil, err
	}
	resp := &ringmodv1.HeldResponse{}
	for version, v := range versions {
		d := &ringmodv1.HeldVersion{Version: version, NodeIds: []string{s.cfg.Self}, Size: uint64(max(0, v.Size)), Zip: v.Zip, Mod: &v.Mod, Info: v.Info}
		if !v.Used.IsZero() {
			d.UsedAge = durationpb.New(max(0, time.Since(v.Used)))
		}
		resp.Described = append(resp.Described, d)
	}
	return resp, nil
}

// startVersions starts collecting a module's cached versions, and returns a function that waits for
// them. That function returns nil if m is nil or names a version.
func (s *service) startVersions(ctx context.Context, m *ringmodv1.ModuleVersion) func() *ringmodv1.HeldModule {
	if m == nil || m.GetVersion() != "" {
		return func() *ringmodv1.HeldModule { return nil }
	}
	found := make(chan *ringmodv1.HeldModule, 1)
	go func() {
		defer close(found)
		defer work.Recover(ctx, s.cfg.Logger, "serving an admin request", nil, "about", m.GetPath())
		ids := s.nodeIDs()
		found <- mergeVersions(ids, s.collectHeld(ctx, ids, &ringmodv1.HeldRequest{Name: m.GetPath(), Local: true, Describe: true}))
	}()
	return func() *ringmodv1.HeldModule { return <-found }
}

// mergeVersions merges the versions that the nodes have cached, and sorts them newest first.
func mergeVersions(ids []string, responses map[string]*ringmodv1.HeldResponse) *ringmodv1.HeldModule {
	all, merged := map[string]*ringmodv1.HeldVersion{}, &ringmodv1.HeldModule{}
	for _, id := range ids {
		resp := responses[id]
		if resp == nil {
			merged.Unknown = append(merged.Unknown, id)
			continue
		}
		for _, d := range resp.GetDescribed() {
			v := all[d.GetVersion()]
			if v == nil {
				v = &ringmodv1.HeldVersion{Version: d.GetVersion()}
				all[d.GetVersion()] = v
			}
			v.NodeIds, v.Size, v.Zip = append(v.NodeIds, id), max(v.GetSize(), d.GetSize()), v.GetZip() || d.GetZip()
			if used := d.GetUsedAge(); used != nil && (v.GetUsedAge() == nil || used.AsDuration() < v.GetUsedAge().AsDuration()) {
				v.UsedAge = used
			}
		}
	}
	merged.Versions = slices.SortedFunc(maps.Values(all), func(a, b *ringmodv1.HeldVersion) int {
		return cmp.Or(semver.Compare(b.GetVersion(), a.GetVersion()), cmp.Compare(b.GetVersion(), a.GetVersion()))
	})
	return merged
}
