package fill

import (
	"context"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
)

// lateRecords has no record for the first reads.
type lateRecords struct {
	world

	emptyReads int
}

func (r *lateRecords) Hashes(ctx context.Context, t target.Target) ([]string, error) {
	if r.emptyReads > 0 {
		r.emptyReads--
		return nil, nil
	}
	return r.world.Hashes(ctx, t)
}

// nearestPeers is a cluster whose regions fetch their own misses.
type nearestPeers struct{ route.Peers }

func (nearestPeers) Regions() route.Regions { return nearestRegions{} }

type nearestRegions struct{ route.Regions }

func (nearestRegions) FetchesOwnMisses() bool { return true }

func TestRegionFetchesItsOwnZipWheneverAnotherRegionsRecordArrives(t *testing.T) {
	t.Parallel()
	for emptyReads := range 4 {
		same := files{zipFile: ours}
		w := world{public: true, other: same, recorded: same, upstream: same}
		f := w.operation(t)
		f.Records, f.Routes.Peers = &lateRecords{w, emptyReads}, nearestPeers{}
		var source cacheapi.Source
		_, err := f.copyOrFetch(t.Context(), zipFile, "", true, func(s *route.Supply) error {
			source = s.Source
			return nil
		})
		if err != nil || source != cacheapi.Upstream {
			t.Errorf("record after %d reads: got source %v and error %v, want upstream", emptyReads, source, err)
		}
	}
}
