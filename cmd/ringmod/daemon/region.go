package daemon

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// regionCheckDelay is how long a starting process has to discover the nodes of its region.
const regionCheckDelay = 10 * time.Second

// checkRegion warns once if all other nodes are in other regions, as --region may be misspelled.
func (b *base) checkRegion(ctx context.Context) error {
	if work.Sleep(ctx, regionCheckDelay) != nil {
		return nil //nolint:nilerr // the process is stopping
	}
	regions := sliceutil.Map(b.peers.Others(), func(m ring.Member) string { return m.Region })
	slices.Sort(regions)
	if len(regions) > 0 && !slices.Contains(regions, b.Region) {
		b.log.WarnContext(ctx, "no other node is in this region: check --region", "region", b.Region, "others", strings.Join(slices.Compact(regions), ","))
	}
	return nil
}
