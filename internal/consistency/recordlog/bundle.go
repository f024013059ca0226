package recordlog

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxExported limits the observations of an export, which must fit in one message.
const maxExported = 16_384

// Export returns the sightings of the versions' zips and, on request, the tree observations. A version
// that was purged has a sighting for each of its contents, so a bundle must select the one that it packs.
func (l *Log) Export(versions []module.Version, withTrees bool) (*ringmodv1.AgeEvidence, error) {
	rows, err := l.Zips(versions)
	if err != nil {
		return nil, err
	}
	var e evidence
	if withTrees {
		trees := l.trees()
		e = trees.observations(func(t timeline) timeline { return t.thin(maxExported / len(trees.trees)) })
	}
	e.sightings = slices.Concat(rows...)
	return e.proto(), nil
}

// Import merges the valid statements of a bundle whose files this node has just stored, and then reports
// the first invalid one. The error is a gRPC status.
func (l *Log) Import(ctx context.Context, p *ringmodv1.AgeEvidence) error {
	return l.addExternal(ctx, p, l.withoutOtherContents)
}

// addExternal merges statements from outside the cluster, with only the sightings that filter returns.
func (l *Log) addExternal(ctx context.Context, p *ringmodv1.AgeEvidence, filter func([]Sighting) ([]Sighting, error)) error {
	err := l.AwaitReady(ctx)
	if err != nil {
		return wire.OperatorStatus(ctx, l.cfg.Logger, err)
	}
	e, invalid := evidenceOf(p, l.clock.now())
	e.trees = slices.DeleteFunc(e.trees, func(o observation) bool { return o.key == l.key && !l.plausible(o.point) })
	if e.sightings, err = filter(e.sightings); err != nil {
		return wire.OperatorStatus(ctx, l.cfg.Logger, err)
	}
	if err := l.add(e); err != nil {
		return wire.OperatorStatus(ctx, l.cfg.Logger, err)
	}
	l.AwaitFlush(ctx)
	if invalid != nil {
		return status.Error(codes.InvalidArgument, invalid.Error())
	}
	return nil
}

// withoutOtherContents omits the sightings that would give a version a further content. A bundle may only
// make content older. Those of 0.5.0 also name purged contents, and its import command passes them on.
func (l *Log) withoutOtherContents(all []Sighting) (kept []Sighting, _ error) {
	byVersion := map[module.Version]Row{}
	for _, s := range all {
		if s.Key == content.ZipKey(s.Key.Module) { // the epochs of another cluster mean nothing here
			byVersion[s.Key.Module] = append(byVersion[s.Key.Module], s)
		}
	}
	versions := slices.Collect(maps.Keys(byVersion))
	recorded, err := l.Zips(versions)
	if err != nil {
		return nil, err
	}
	for i, m := range versions {
		offered := byVersion[m]
		known := slices.Concat(recorded[i], l.storedZips([]content.Key{content.ZipKey(m)}).sightings)
		isAmbiguous := slices.ContainsFunc(offered, func(s Sighting) bool { return s.H1 != offered[0].H1 })
		for _, s := range offered {
			isRecorded := known.FirstSeen(s.H1) != 0
			isOnlyContent := len(known) == 0 && !isAmbiguous
			if isRecorded || isOnlyContent {
				kept = append(kept, s)
			}
		}
	}
	return kept, nil
}
