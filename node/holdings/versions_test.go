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
	}}
	for name, tt := range map[string]struct {
		peers                peers
		allRegions, complete bool
		want                 resolve.Inventory
	}{
		"all up":              {peers{stored}, true, true, resolve.Inventory{"v0.1.0": resolve.Zip, "v0.2.0": resolve.Mod, "v0.3.0": resolve.Info}},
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

func TestUnresponsiveNodeMayHaveAnyVersionIfTheIndexOrTheRecordsAreUnavailable(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		hasIndex  bool
		recordErr error
		want      resolve.Inventory
	}{
		{true, nil, nil},
		{false, nil, resolve.Inventory{resolve.AnyVersion: resolve.Unreachable}},
		{true, errTimeout, resolve.Inventory{resolve.AnyVersion: resolve.UnreachableMod}},
		{false, errTimeout, resolve.Inventory{resolve.AnyVersion: resolve.Unreachable | resolve.UnreachableMod}},
	} {
		c := peers{stopped}.cluster(t)
		c.Index = func(string) ([]string, bool) { return nil, tt.hasIndex }
		c.Retracting = func(context.Context, string) ([]string, error) { return nil, tt.recordErr }
		if got, _ := c.Locate(t.Context(), zipFile.Path, func(resolve.Inventory) bool { return false }); !maps.Equal(got, tt.want) {
			t.Errorf("%+v: got %v", tt, got)
		}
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

func TestLaterResponseHidesNeitherAFailureNorAnotherNodesFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := zipFile.Version
		c := peers{
			{timesOut: true},
			{slowness: time.Millisecond, versions: []*ringmodv1.HeldVersion{{Version: v, Zip: true, Mod: new(false)}}},
			{slowness: time.Second, versions: []*ringmodv1.HeldVersion{{Version: v, Mod: new(true)}}},
		}.cluster(t, v)
		for needed, want := range map[resolve.Files]resolve.Files{resolve.Zip: resolve.Zip, resolve.Info: resolve.Zip | resolve.Mod | resolve.Unreachable} {
			got, ok := c.Locate(t.Context(), zipFile.Path, func(found resolve.Inventory) bool { return found.Has(v, needed) })
			if got[v] != want || ok != got.Has(v, needed) {
				t.Errorf("looking for %v: got %v, %t, want %v", needed, got, ok, want)
			}
		}
	})
}

func TestReadKeepsACopyAndItsAgeIfALaterNodeFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		got, age, err := peers{{age: time.Hour}, {timesOut: true}}.cluster(t).Read(t.Context(), target.MustParse("corp.test/m/@v/list"))
		if string(got) != "a" || age != time.Hour || err != nil {
			t.Errorf("got %q, %v, %v", got, age, err)
		}
	})
}
