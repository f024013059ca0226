package vulnfeed

import (
	"testing"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

func TestFirstSnapshotAwaitsTheFileSourcesOfOtherNodes(t *testing.T) {
	t.Parallel()
	var feeds []*Feed
	var list string
	for _, id := range []string{"GO-1", "MAL-1"} {
		list += vulndbtest.FileURL(vulndbtest.Dir(t, vulndbtest.Record{ID: id, Module: "public.test/m"})) + ","
		sources, err := Parse(list)
		if err != nil {
			t.Fatal(err)
		}
		feeds = append(feeds, New(Config{Sources: sources}))
	}
	s, err := feeds[0].Fetch(t.Context(), nil, Plan{Scheduled: true, Complete: true, Others: [][]string{feeds[1].Keys()}})
	if err != nil || !s.LacksInitialSource() {
		t.Fatalf("the first snapshot has %v (%v), want the other node's source as missing", s.Meta(), err)
	}
	s, err = feeds[1].Fetch(t.Context(), s, Plan{Complete: true, Others: [][]string{feeds[0].Keys()}})
	if err != nil || s.LacksInitialSource() || s.Meta().Records != 2 {
		t.Errorf("the second snapshot has %v (%v), want both sources", s.Meta(), err)
	}
}
