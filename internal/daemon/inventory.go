package daemon

import (
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/listing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type nodeInventory struct {
	cluster *catalog.Cluster
	service *listing.Service
}

func (n *NodeRole) openInventory(pending listing.Pending) {
	n.node.UseRegions(regions{n})
	n.inventory.cluster = &catalog.Cluster{Self: n.ID, View: n.members.View, Conns: usableConns{n.conns}, Logger: n.log}
	cfg := listing.Config{Cluster: n.inventory.cluster, Disk: n.disk, Pending: pending, Private: n.Private, Purged: n.Purges.CheckVersion}
	if n.archiver != nil {
		cfg.Archive, cfg.ArchiveURL = n.archiver.Contents(), n.Archive
	}
	cfg.OldGateways = func() (ids []string) {
		for _, g := range n.gateways() {
			if !g.GetRecordsUsage() {
				ids = append(ids, g.GetId())
			}
		}
		return ids
	}
	n.inventory.service = listing.New(cfg)
	ringmodv1.RegisterInventoryServiceServer(n.grpc, n.inventory.service)
}
