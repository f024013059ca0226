package daemon

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// regionCheckDelay is how long a starting process has to discover the nodes of its region.
const regionCheckDelay = 10 * time.Second

// checkRegion warns once if all other nodes are in other regions, as --region may be misspelled.
func (b *base) checkRegion(ctx context.Context) error {
	if work.Sleep(ctx, regionCheckDelay) != nil {
		return nil //nolint:nilerr // the process is stopping
	}
	var regions []string
	for _, m := range b.members.View().Members() {
		if m.ID == b.ID {
			continue
		}
		if m.Region == b.Region {
			return nil
		}
		regions = append(regions, m.Region)
	}
	if slices.Sort(regions); len(regions) > 0 {
		b.log.WarnContext(ctx, "no other node is in this region: check --region", "region", b.Region, "others", strings.Join(slices.Compact(regions), ","))
	}
	return nil
}
