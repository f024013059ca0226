package holdings

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestInventoryShowsWhatUnresponsiveNodesMayHave(t *testing.T) {
	t.Parallel()
	const indexed, retracting = "v1.0.0", "v1.1.0"
	marked := resolve.Inventory{indexed: resolve.Unreachable, retracting: resolve.UnreachableMod}
	stored := peer{far: true, versions: []*ringmodv1.HeldVersion{
		{Version: "v0.1.0", Zip: true, Mod: new(false)},
		{Version: "v0.2.0", Mod: new(true)},
		{Version: "v0.3.0", Info: true, Mod: new(false)},
		{Version: "v0.4.0", Zip: true}, // from an older release
	}}
	for name, tt := range map[string]struct {
		peers                peers
		allRegions, complete bool
		want                 resolve.Inventory
	}{
		"all up":              {peers{stored}, true, true, resolve.Inventory{"v0.1.0": resolve.Zip, "v0.2.0": resolve.Mod, "v0.3.0": resolve.Info, "v0.4.0": resolve.Complete}},
		"one replica down":    {peers{healthy, stopped}, true, true, marked},
		"both replicas down":  {peers{stopped, stopped}, true, false, marked},
		"other region down":   {peers{{far: true, down: true}}, true, false, marked},
		"timeout":             {peers{healthy, {timesOut: true}}, true, false, marked},
		"own region":          {peers{stored, stopped, stopped}, false, true, nil},
		"own region, timeout": {peers{{timesOut: true}}, false, false, nil},
	} {
		c := tt.peers.cluster(t, indexed)
		c.Retracting = func(context.Context, string) ([]string, error) { return []string{retracting}, nil }
		if got, complete := c.Inventories(t.Context(), zipFile.Path, tt.allRegions); complete != tt.complete || !maps.Equal(got, tt.want) {
			t.Errorf("%s: got %v, %t, want %v, %t", name, got, complete, tt.want, tt.complete)
		}
	}
}

func TestUnresponsiveNodeMayHaveAnyVersionIfTheIndexAndRecordsAreUnavailable(t *testing.T) {
	t.Parallel()
	c := peers{stopped}.cluster(t)
	c.Index = func(string) ([]string, bool) { return nil, false }
	c.Retracting = func(context.Context, string) ([]string, error) { return nil, errTimeout }
	got, _ := c.Locate(t.Context(), zipFile.Path, func(resolve.Inventory) bool { return false })
	if want := (resolve.Inventory{resolve.AnyVersion: resolve.Unreachable | resolve.UnreachableMod}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestReadReturnsTheNewestDocumentButTheFirstFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := peers{{timesOut: true}, {age: time.Hour}, {age: time.Second}, {age: time.Minute}}.cluster(t)
		for file, want := range map[target.Target]string{target.MustParse("corp.test/m/@v/list"): "c", modFile: "b"} {
			if got, _, err := c.Read(t.Context(), file); err != nil || string(got) != want {
				t.Errorf("%s: got the copy of %q, %v, want that of %q", file, got, err, want)
			}
		}
		if _, _, err := (peers{stopped}).cluster(t).Read(t.Context(), modFile); err == nil {
			t.Error("Read succeeded without a usable node")
		}
	})
}
