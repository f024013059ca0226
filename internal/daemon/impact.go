package daemon

import (
	"github.com/ringmod/ringmod/internal/catalog/impact"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type nodeImpact struct{ service *impact.Service }

func (n *NodeRole) openImpact() {
	n.impact.service = impact.New(impact.Config{
		Self: n.ID, View: n.members.View, Nodes: n.inventory.cluster.Conns, Database: n.vulns.keeper, Inventory: n.inventory.service,
		Objects: n.disk, Tables: n.disk.Tables(), Private: n.Private, Purged: n.Purges.CheckVersion, Metrics: n.Metrics, Logger: n.log,
	})
	ringmodv1.RegisterImpactServiceServer(n.grpc, n.impact.service)
	n.tasks = append(n.tasks, n.impact.service.Run)
}
