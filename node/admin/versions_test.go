package admin

import (
	"testing"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestMergedListHasTheVersionsOfAllNodesAndNamesTheSilentOnes(t *testing.T) {
	t.Parallel()
	got := mergeVersions([]string{"n1", "n2", "n3"}, map[string]*ringmodv1.HeldResponse{
		"n1": {Described: []*ringmodv1.HeldVersion{{Version: "v1.0.0", Size: 5, Zip: true}}},
		"n2": {Described: []*ringmodv1.HeldVersion{{Version: "v1.0.0", Size: 1}, {Version: "v1.1.0", Size: 2}}},
	})
	want := &ringmodv1.HeldModule{Unknown: []string{"n3"}, Versions: []*ringmodv1.HeldVersion{
		{Version: "v1.1.0", NodeIds: []string{"n2"}, Size: 2}, {Version: "v1.0.0", NodeIds: []string{"n1", "n2"}, Size: 5, Zip: true},
	}}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
