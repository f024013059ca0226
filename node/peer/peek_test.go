package peer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

type emptyTables struct{ table.DB }

func (emptyTables) Scan(string, string, int) ([]table.Row, string, error) { return nil, "", nil }

func TestPeekInOtherRegionsIsRepeatedIfTheProcessWasSuspended(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		self := member("a-1", ring.Active)
		view := ringtest.View(t, self, member("b-1", ring.Active))
		var resumed atomic.Bool
		nodes := newNodes(t)
		nodes.respond = func(context.Context, string) (*cacheapi.Object, error) {
			if resumed.Swap(true) {
				return object("zip", 0), nil
			}
			time.Sleep(time.Minute) // the process is suspended
			return nil, context.DeadlineExceeded
		}
		newRegion := egress.New(egress.Config{
			Self: self, Tables: emptyTables{}, HasObjects: func() bool { return false },
			SourceOf: func(target.Target) (source egress.Source) { return source },
		})
		p := peer.New(peer.Config{Self: self.ID, Region: "a", View: func() *ring.View { return view }, Nodes: nodes, Egress: newRegion})
		obj, err := p.PeekFormerHomes(t.Context(), target.MustParse(zipName), cacheapi.Options{})
		if err != nil {
			t.Fatal(err)
		}
		obj.Body.Close()
	})
}
