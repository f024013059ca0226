package daemon

import (
	"path/filepath"

	"github.com/ringmod/ringmod/gateway/edge"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/store"
)

// edgeDir is the directory of --disk-cache in --cache-dir.
const edgeDir = "disk-cache"

// openEdge puts the disk cache, if there is one, in front of the nodes.
func (b *base) openEdge(nodes *nodeClient, downloads *usage.Recorder, drop func(match func(name string) bool)) error {
	limit, err := b.DiskCacheLimit()
	if err != nil || limit == (store.Limit{}) {
		return err
	}
	nodes.edge = edge.New(edge.Config{
		Disk:      store.DiskConfig{Dir: filepath.Join(b.CacheDir, edgeDir), Limit: limit, Fault: b.machine.DiskCacheFault, Tasks: &b.periodic},
		Owner:     filepath.Base(b.state.FilePath("")),
		Get:       nodes.cache.Get,
		Databases: b.SumdbSpecs(),
		Purges:    b.Purges,
		Downloads: downloads,
		Trusted:   func() bool { return b.state.Known() == nil && b.lockout.Refusal() == nil },
		Connected: func() bool { return !b.state.Contact().IsZero() && nodes.cluster.Reachable() > 0 },
		CanFetch:  nodes.fallback.CanFetch,
		IsPrivate: b.private.Contains,
		Drop:      drop,
		Metrics:   b.Metrics,
		Logger:    b.log,
	})
	nodes.cache, b.lockout.Expired = nodes.edge, b.state.Expired
	b.run("disk-cache", nodes.edge.Run)
	return nil
}

// withDiskCache returns the connections for a gateway's reports. On an edge, they add the state of the cache to each report.
func withDiskCache(nodes *nodeClient) report.Nodes {
	if nodes.edge == nil {
		return nodes.reportTo
	}
	return edge.Reporting{Nodes: nodes.reportTo, Cache: nodes.edge}
}
