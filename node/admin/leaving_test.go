package admin_test

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/ring"
)

// mutableMembership is a Membership whose members' state can change during a call.
type mutableMembership struct {
	*cluster

	state atomic.Int32
}

func (c *mutableMembership) Members() []member.Status {
	all := c.cluster.Members()
	for i := range all {
		all[i].Entry.State = ring.State(c.state.Load())
	}
	return all
}

type unusedFiller struct{ admin.Filler }

func TestLeavingNodeRefusesImports(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		start, end ring.State
		refused    bool
	}{
		{ring.Active, ring.Active, false},
		{ring.Leaving, ring.Active, true}, // the node is Leaving only when the import starts
		{ring.Active, ring.Leaving, true},
		{ring.Active, ring.Left, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newScrubCluster(t)
			members, cfg := &mutableMembership{cluster: c.cluster}, c.config("n1")
			members.state.Store(int32(test.start))
			cfg.Membership, cfg.Filler = members, unusedFiller{}
			c.replaceMember("n1", cfg)
			stream, err := c.operator("n1").Import(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			members.state.Store(int32(test.end))
			for err = stream.CloseSend(); err == nil; {
				_, err = stream.Recv()
			}
			if test.refused && status.Code(err) != codes.ResourceExhausted || !test.refused && !errors.Is(err, io.EOF) {
				t.Errorf("%v, then %v: got %v, want refused: %v", test.start, test.end, err, test.refused)
			}
		})
	}
}
