package admin

import (
	"testing"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// A node of an older release returns only version names, and may truncate the list.
func TestMergedListIncludesVersionsFromNodesRunningAnOlderRelease(t *testing.T) {
	t.Parallel()
	got := mergeVersions([]string{"new", "old"}, map[string]*ringmodv1.HeldResponse{
		"new": {Described: []*ringmodv1.HeldVersion{{Version: "v1.0.0", Size: 5, Zip: true}}},
		"old": {Versions: []string{"a.b/c@v1.0.0", "a.b/c@v1.1.0"}, More: true},
	})
	want := &ringmodv1.HeldModule{More: true, Versions: []*ringmodv1.HeldVersion{
		{Version: "v1.1.0", NodeIds: []string{"old"}}, {Version: "v1.0.0", NodeIds: []string{"new", "old"}, Size: 5, Zip: true},
	}}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
