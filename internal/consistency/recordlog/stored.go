package recordlog

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Storage times come from the index, which sets them when a file is committed or adopted. File
// modification times and the times in bundles or HTTP headers never reach it.

// scanSample is the number of recent lookups that a scan reads, and also that of older ones.
const scanSample = 2048

// scanLookups adds the tree heads of stored lookups, each dated by its storage time.
func (l *Log) scanLookups(ctx context.Context) {
	if l.cfg.Database == nil {
		return
	}
	type lookup struct {
		name   string
		stored Instant
	}
	var all []lookup
	offset, now := max(0, l.clock.offset()), InstantOf(l.clock.now())
	err := l.cfg.Disk.Walk(ctx, "sumdb/"+l.cfg.Database.Name()+"/lookup/", func(e store.Entry) bool {
		all = append(all, lookup{e.Name, min(now, InstantOf(e.Stored.Add(offset)))})
		return true
	})
	if err != nil && ctx.Err() == nil {
		l.cfg.Logger.WarnContext(ctx, "cannot list all stored checksum records, so some versions may count as younger", "err", err)
	}
	slices.SortFunc(all, func(a, b lookup) int { return cmp.Compare(b.stored, a.stored) })
	var e evidence
	for i := 0; i < len(all) && ctx.Err() == nil; i++ {
		if i >= scanSample && i%(len(all)/scanSample) != 0 && i != len(all)-1 {
			continue
		}
		if p := (point{l.storedTreeSize(ctx, all[i].name), all[i].stored}); l.plausible(p) {
			e.trees = append(e.trees, observation{p, l.key})
		}
	}
	_ = l.add(e)
}

// storedTreeSize returns the size of the signed tree in a stored lookup, or 0 if it is unusable.
func (l *Log) storedTreeSize(ctx context.Context, name string) int64 {
	t, err := target.Parse(name)
	if err != nil {
		return 0
	}
	data, err := l.read(ctx, name)
	if err != nil {
		return 0
	}
	_, size, _, _ := l.cfg.Database.Position(t.Module(), data)
	return size
}

// read returns a small stored file, without counting that as a use.
func (l *Log) read(ctx context.Context, name string) ([]byte, error) {
	obj, err := l.cfg.Disk.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = obj.File.Close() }()
	return io.ReadAll(io.LimitReader(obj.File, cacheapi.MaxText))
}

// storedZips returns the hashes and storage times of this node's zips of the keys' versions.
func (l *Log) storedZips(keys []content.Key) evidence {
	var zips []store.Entry
	for _, key := range keys {
		t, err := target.ForVersion(key.Module, target.Zip)
		if err != nil {
			continue
		}
		if entry, err := l.cfg.Disk.Stat(t.String()); err == nil {
			zips = append(zips, entry)
		}
	}
	return l.sightingsOf(zips)
}

// StoredZips returns the hashes and storage times of the zips of a module's versions on all reachable nodes.
func (l *Log) StoredZips(ctx context.Context, path string, versions []string) []Sighting {
	return append(l.storedZips(decodeKeys(path, versions)).sightings, l.query(ctx, path, versions)...)
}

// query merges the other nodes' sightings of some encoded versions, and returns their results of storedZips.
func (l *Log) query(ctx context.Context, path string, versions []string) (stored []Sighting) {
	for _, r := range l.exchange(ctx, l.cfg.Peers.UsableIDs(), callTimeout, &ringmodv1.SyncAgesRequest{Module: path, Versions: versions}) {
		theirs, _ := evidenceOf(&ringmodv1.AgeEvidence{Sightings: r.Value.GetStored()}, l.clock.now())
		stored = append(stored, theirs.sightings...)
	}
	return stored
}

func decodeKeys(path string, versions []string) []content.Key {
	return sliceutil.Map(versions, func(v string) content.Key { return content.DecodeKey(path, v) })
}
