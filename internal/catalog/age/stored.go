package age

import (
	"cmp"
	"context"
	"io"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Storage times come from the index, which sets them when a file is committed or adopted. File
// modification times and the times in bundles or HTTP headers never reach it.

// scanSample is the number of recent lookups that a scan reads, and also that of older ones.
const scanSample = 2048

// scanLookups adds the tree heads of stored lookups, each dated by its storage time.
func (k *Service) scanLookups(ctx context.Context) {
	if k.cfg.Database == nil {
		return
	}
	type lookup struct {
		name   string
		stored instant
	}
	var all []lookup
	offset, now := max(0, k.clock.offset()), instantOf(k.clock.now())
	err := k.cfg.Disk.Walk(ctx, "sumdb/"+k.cfg.Database.Name()+"/lookup/", func(e store.Entry) bool {
		all = append(all, lookup{e.Name, min(now, instantOf(e.Stored.Add(offset)))})
		return true
	})
	if err != nil && ctx.Err() == nil {
		k.cfg.Logger.WarnContext(ctx, "cannot list all stored checksum records, so some versions may count as younger", "err", err)
	}
	slices.SortFunc(all, func(a, b lookup) int { return cmp.Compare(b.stored, a.stored) })
	var e evidence
	for i := 0; i < len(all) && ctx.Err() == nil; i++ {
		if i >= scanSample && i%(len(all)/scanSample) != 0 && i != len(all)-1 {
			continue
		}
		if p := (point{k.storedTreeSize(ctx, all[i].name), all[i].stored}); k.plausible(p) {
			e.trees = append(e.trees, observation{p, k.key})
		}
	}
	_ = k.add(e)
}

// storedTreeSize returns the size of the signed tree in a stored lookup, or 0 if it is unusable.
func (k *Service) storedTreeSize(ctx context.Context, name string) int64 {
	t, err := target.Parse(name)
	if err != nil {
		return 0
	}
	data, err := k.read(ctx, name)
	if err != nil {
		return 0
	}
	_, size, _, _ := k.cfg.Database.Position(t.Module(), data)
	return size
}

// read returns a small stored file, without counting that as a use.
func (k *Service) read(ctx context.Context, name string) ([]byte, error) {
	obj, err := k.cfg.Disk.Open(store.Unused(ctx), name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = obj.File.Close() }()
	return io.ReadAll(io.LimitReader(obj.File, cache.MaxText))
}

// storedZips returns the hashes and storage times of this node's zips of versions.
func (k *Service) storedZips(versions []module.Version) evidence {
	var zips []store.Entry
	for _, m := range versions {
		t, err := target.ForVersion(m, target.Zip)
		if err != nil {
			continue
		}
		if entry, err := k.cfg.Disk.Stat(t.String()); err == nil {
			zips = append(zips, entry)
		}
	}
	return k.sightingsOf(zips)
}

// clusterZips is storedZips for all reachable nodes. It also merges their sightings of the versions.
func (k *Service) clusterZips(ctx context.Context, path string, versions []string) []sighting {
	e := k.storedZips(versionsOf(path, versions))
	for _, r := range k.exchange(ctx, k.cfg.Peers.UsableIDs(), callTimeout, &ringmodv1.SyncAgesRequest{Module: path, Versions: versions}) {
		theirs, _ := evidenceOf(&ringmodv1.AgeEvidence{Sightings: r.Value.GetStored()}, k.clock.now())
		e.add(theirs)
	}
	return e.sightings
}

func versionsOf(path string, versions []string) []module.Version {
	return sliceutil.Map(versions, func(v string) module.Version { return module.Version{Path: path, Version: v} })
}
