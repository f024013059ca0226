package recordlog

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	importTimeout = 10 * time.Second // for a node without which an import may fail
	// announcementTTL covers the time from the announcement of an import until its hash is recorded.
	announcementTTL = 30 * time.Second
	maxAnnounced    = 1 << 12 // versions
	maxImporters    = 16      // per version
)

// announcements lets two nodes that cannot reach each other find out from a third that both import a version.
type announcements struct {
	mu       sync.Mutex
	versions lru.Cache[module.Version, []announcement] // in order of arrival
}

type announcement struct {
	node string
	time time.Time
}

// add records that a node imports m, and returns the nodes that began to earlier.
func (a *announcements) add(m module.Version, node string) (earlier []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.versions == nil {
		a.versions = lru.New[module.Version, []announcement](maxAnnounced)
	}
	all, _ := a.versions.Get(m)
	all = slices.DeleteFunc(all, func(old announcement) bool { return time.Since(old.time) > announcementTTL })
	i := slices.IndexFunc(all, func(old announcement) bool { return old.node == node })
	if i < 0 {
		i = len(all)
		all = append(all, announcement{node: node})
	}
	all[i].time = time.Now()
	a.versions.Add(m, all[:min(len(all), maxImporters)])
	return sliceutil.Map(all[:i], func(old announcement) string { return old.node })
}

// AnnounceImport notifies nodes that this one is about to import a version, and merges their records of its zip and .mod.
// It returns the nodes that responded, and those that announced the same version shortly before.
func (l *Log) AnnounceImport(ctx context.Context, ids []string, zip, mod target.Target) (responded, earlier []string) {
	l.active.Open()
	if l.loaded.Wait(ctx) != nil {
		return nil, nil
	}
	zipKey, _ := l.keyOf(zip)
	modKey, _ := l.keyOf(mod)
	earlier = l.importers.add(zip.Module(), l.cfg.Peers.Self)
	results := l.exchange(ctx, ids, importTimeout, &ringmodv1.SyncAgesRequest{
		Module: zip.Path, Versions: []string{zipKey.EncodeVersion(), modKey.EncodeVersion()}, Importer: l.cfg.Peers.Self,
	})
	for _, r := range results {
		earlier = append(earlier, r.Value.GetEarlierImporters()...)
	}
	return idsOf(results), earlier
}

// Share records the hash of the stored file t and sends it to nodes. For each node that has saved it,
// the result yields its ID and all its hashes of t.
func (l *Log) Share(ctx context.Context, ids []string, t target.Target, h1 string) iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		l.active.Open()
		if l.greeted.Wait(ctx) != nil { // the time needs the correction of the clock
			return
		}
		key, _ := l.keyOf(t)
		e := evidence{sightings: []Sighting{{key, h1, InstantOf(l.clock.now())}}}
		_ = l.add(e) // after a failure, scanFiles finds the stored file
		req := &ringmodv1.SyncAgesRequest{Evidence: e.proto(), Module: t.Path, Versions: []string{key.EncodeVersion()}, Durable: true}
		for r := range fanout.Stream(ctx, ids, fanout.Call[*ringmodv1.SyncAgesResponse]{
			Conns: l.cfg.Peers.Nodes, Timeout: importTimeout, Logger: l.cfg.Logger,
			Remote: fanout.Unary(ringmodv1.NewAgeServiceClient, ringmodv1.AgeServiceClient.SyncAges, req),
		}) {
			hashes := sliceutil.Map(r.Value.GetEvidence().GetSightings(), (*ringmodv1.Sighting).GetH1)
			if slices.Contains(hashes, h1) && !yield(r.ID, hashes) {
				return
			}
		}
	}
}

// serveImport is the called node's part of AnnounceImport and Share.
func (l *Log) serveImport(ctx context.Context, req *ringmodv1.SyncAgesRequest, keys []content.Key) (earlier []string, err error) {
	id := req.GetImporter()
	hasImporter := id != "" && len(id) <= ring.MaxIDLen
	if hasImporter && len(keys) > 0 && keys[0].Check() == nil {
		earlier = l.importers.add(keys[0].Module, id)
	}
	if !req.GetDurable() {
		return earlier, nil
	}
	if err := l.scanned.Wait(ctx); err != nil { // the file must not exist before then; see Run
		return nil, err
	}
	return earlier, l.save(context.WithoutCancel(ctx)) // the caller cancels once it has a majority
}
