package daemon

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/node/life"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type nodeUsage struct {
	store      *usage.Store
	replicator *usage.Replicator
}

type gatewayUsage struct {
	recorder *usage.Recorder
}

func (n *NodeRole) openUsage() {
	n.usage.store = usage.NewStore(n.disk.Tables(), n.Purges.CheckVersion)
	n.usage.replicator = usage.NewReplicator(usage.ReplicatorConfig{Self: n.ID, Store: n.usage.store, Cluster: n.members, Conns: n.conns, Logger: n.log})
	ringmodv1.RegisterUsageServiceServer(n.grpc, n.usage.replicator)
	n.tasks = append(n.tasks, n.usage.replicator.Run)
}

// usageHandover makes a drain wait for the download records as well as the objects.
type usageHandover struct {
	life.Copies

	usage *nodeUsage
}

// Left implements life.Copies.
func (h usageHandover) Left() (objects, bytes int64, known bool) {
	objects, bytes, known = h.Copies.Left()
	return objects, bytes, known && (objects > 0 || h.usage.replicator.HandedOver())
}

func (g *gatewayRole) openUsage() {
	cfg := usage.RecorderConfig{Self: g.ID, Region: g.Region, Cluster: g.members, Conns: g.conns, Metrics: g.Metrics, Logger: g.log}
	if g.local != nil {
		cfg.Local = g.local.usage.replicator
	}
	recorder := usage.NewRecorder(cfg)
	g.usage.recorder = recorder
	g.tasks = append(g.tasks, recorder.Run)
	g.drops = append(g.drops, func(func(string) bool) { recorder.Reset() })
}

// downloaded is the value of gateway.Config.Downloaded.
func (g *gatewayRole) downloaded(m module.Version, reader string, at time.Time) {
	g.usage.recorder.Record(m, reader, at)
}

// flushUsage sends the remaining download records. It runs after the last request, while the
// connections to nodes are still open.
func (g *gatewayRole) flushUsage(ctx context.Context) { g.usage.recorder.Flush(ctx) }
