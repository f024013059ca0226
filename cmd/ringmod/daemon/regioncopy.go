package daemon

import (
	"cmp"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// DefaultCopyRate is the default value of --copy-rate.
const DefaultCopyRate = "10MiB"

// copyRate validates --copy and --copy-rate. It returns the bytes per second, or 0 without --copy all.
func (o *Options) copyRate() (int64, error) {
	limit, err := store.ParseLimit(strings.TrimSuffix(cmp.Or(o.CopyRate, DefaultCopyRate), "/s"))
	switch mode := strings.ToLower(o.Copy); {
	case err != nil || limit.Bytes == 0:
		return 0, settings.Usagef("--copy-rate %q must be a size per second of at least 1MiB, such as 10MiB", o.CopyRate)
	case mode == "all":
		return limit.Bytes, nil
	case mode != "used" && mode != "":
		return 0, settings.Usagef("--copy must be used or all, not %q", o.Copy)
	}
	return 0, nil
}

func (o *Options) copiesAll() bool { return strings.EqualFold(o.Copy, "all") }

// copyRegions adds the task that copies the objects of other regions. It returns nil without --copy all.
func (n *NodeRole) copyRegions(r replication) *antientropy.Copier {
	rate, _ := n.copyRate() // Check has validated it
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
