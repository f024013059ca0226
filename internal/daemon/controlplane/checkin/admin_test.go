package checkin

import (
	"testing"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestRemovedMembersAreListedOnceInOrderAndBeforeTheArchive(t *testing.T) {
	t.Parallel()
	got := &ringmodv1.PurgeResponse{
		Confirmed: []string{"n1"}, Unconfirmed: []string{"n2", "the archive"}, ArchiveError: "down",
		ConfirmedGateways: []string{"g1"}, UnconfirmedGateways: []string{"g3"},
	}
	want := proto.CloneOf(got)
	want.Unconfirmed, want.UnconfirmedGateways = []string{"n2", "us1", "the archive"}, []string{"g0", "g2", "g3"}
	addRemoved(got, []*ringmodv1.RemovedMember{
		{Id: "g1", Node: "us1"}, {Id: "g2", Node: "us1"}, {Id: "g3", Node: "us1"}, {Id: "n2", Node: "n2"}, {Id: "us1", Node: "us1"},
	}, []string{"g0", "g1", "g2", "g3"})
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
