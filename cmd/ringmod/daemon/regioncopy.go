package daemon

import (
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// copyRegions adds the task that copies the objects of other regions. It returns nil without --copy all.
func (n *NodeRole) copyRegions(r replication) *antientropy.Copier {
	rate, _ := n.CopyBytesPerSecond() // Check has validated it
	if rate == 0 {
		return nil
	}
	copier := antientropy.NewCopier(antientropy.CopierConfig{Fills: n.node.Fills, Rate: rate, Metrics: n.Metrics, Space: func() (taken, limit int64) {
		u := n.disk.Usage()
		return u.Taken - u.Hot, u.Limit
	}})
	comparer := antientropy.New(antientropy.Config{
		Self: n.ID, Region: n.Region, View: n.members.View, Changed: n.members.Changed, Nodes: n.conns,
		Store: n.disk, Keeps: n.disk, Pulls: r.copies, Regions: copier,
		Declines:   func(t target.Target, _ *ringmodv1.Copy) bool { return n.Purges.Purged(t.String()) },
		OnConflict: n.Scrubber.Conflict, Period: antientropy.CopyPeriod, Logger: n.log,
	})
	n.run("region-copy", comparer.Run)
	return copier
}
