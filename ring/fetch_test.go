package ring_test

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/ring"
)

func TestFetchModeIsAnnouncedWithItsBitsAndReadBack(t *testing.T) {
	t.Parallel()
	for name, bits := range map[string]uint64{"nearest": 1 << 4, "shared": 1 << 5, "local": 1, "remote": 2} {
		var mode ring.FetchMode
		if err := mode.UnmarshalText([]byte(" " + strings.ToUpper(name))); err != nil {
			t.Fatal(err)
		}
		node := ring.Member{}.WithFetch(ring.FetchRemote).WithFetch(mode)
		if node.Fetch().String() != name || !node.AnnouncesFetch() || node.Features != bits {
			t.Errorf("%s: got %s with the features %b", name, node.Fetch(), node.Features)
		}
	}
}

func TestNodeThatAnnouncesNoFetchModeIsShared(t *testing.T) {
	t.Parallel()
	if node := (ring.Member{}); node.Fetch() != ring.FetchShared || node.AnnouncesFetch() {
		t.Errorf("got %s; announced: %t", node.Fetch(), node.AnnouncesFetch())
	}
}

func TestUnknownFetchModeIsRejected(t *testing.T) {
	t.Parallel()
	if err := new(ring.FetchMode).UnmarshalText([]byte("closest")); err == nil {
		t.Error("got no error")
	}
}
