package presence

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestRemovedMembersAreListedOnceInOrderAndBeforeTheArchive(t *testing.T) {
	t.Parallel()
	got := &ringmodv1.PurgeResponse{
		Confirmed: []string{"n1"}, Unconfirmed: []string{"n2", "the archive"}, ArchiveError: "down",
		ConfirmedGateways: []string{"g1", "g4"}, UnconfirmedGateways: []string{"g3"},
	}
	want := proto.CloneOf(got)
	want.Unconfirmed, want.UnconfirmedGateways = []string{"n2", "us1", "the archive"}, []string{"g0", "g2", "g3", "g4"}
	addRemoved(got, []*ringmodv1.RemovedMember{
		{Id: "g1", Node: "us1"}, {Id: "g2", Node: "us1"}, {Id: "g3", Node: "us1"}, {Id: "n2", Node: "n2"}, {Id: "us1", Node: "us1"},
	}, []string{"g0", "g2", "g3", "g4"})
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPurgeThatIsPermanentOnlyOnAGatewayIsNotSettled(t *testing.T) {
	t.Parallel()
	expired := purge.Tombstone{Name: purge.Name{Name: "a.b/c/@latest"}, Epoch: 1, Made: time.Now().AddDate(0, 0, -31)}
	permanent := expired
	permanent.Permanent = true
	for own, want := range map[purge.Tombstone]bool{expired: false, permanent: true} {
		r := &Registry{cfg: Config{Purges: purge.Restore(purge.State{Tombstones: []purge.Tombstone{own}})}}
		if got := r.IsSettled(permanent); got != want {
			t.Errorf("the node has %+v: got %t, want %t", own, got, want)
		}
	}
}
