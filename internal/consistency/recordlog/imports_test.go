package recordlog

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

func TestImportersLearnOfRecentEarlierOnesThroughAThirdNode(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.start("a")
		c.start("b")
		c.start("third")
		c.start("down").stop()
		announce := func(id, version string, want ...string) {
			t.Helper()
			name := privatePath + "/@v/" + version
			responded, earlier := c.nodes[id].AnnounceImport(t.Context(), []string{"third", "down"}, target.MustParse(name+".zip"), target.MustParse(name+".mod"))
			if !slices.Equal(responded, []string{"third"}) || !slices.Equal(earlier, want) {
				t.Errorf("%s imports %s: got responses from %q and the importers %q, want %q", id, version, responded, earlier, want)
			}
		}
		announce("a", "v1.0.0")
		announce("b", "v1.1.0")
		c.pass(20 * time.Second)
		announce("b", "v1.0.0", "a")
		announce("a", "v1.0.0") // it remains the first
		c.pass(time.Minute)
		announce("b", "v1.0.0")
	})
}

func TestSharedHashIsConfirmedOnlyByNodesThatHaveSavedIt(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, b, zip := c.start("a"), c.start("b"), target.MustParse(privatePath+"/@v/v1.0.0.zip")
		c.start("down").stop()
		b.Record(zip, h1Of("theirs"))
		c.pass(time.Minute)
		got := maps.Collect(a.Share(t.Context(), []string{"b", "down"}, zip, h1Of("ours")))
		if len(got) != 1 || len(got["b"]) != 2 {
			t.Errorf("got %v, want both hashes from b", got)
		}
		if saved, err := os.ReadFile(b.cfg.File); !strings.Contains(string(saved), h1Of("ours")) {
			t.Errorf("b has saved %q, %v", saved, err)
		}
	})
}
