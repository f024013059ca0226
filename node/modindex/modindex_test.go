package modindex_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/purge/purgetest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/node/modindex"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The reader requests each page of 10 entries from a random node.
func TestReaderSeesEachVersionOnceWhileNodesRestart(t *testing.T) {
	t.Parallel()
	seeds := uint64(2)
	if !suite.Short() {
		seeds = 20
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				rnd := rand.New(rand.NewPCG(seed, 0))
				ids := []string{"n1", "n2", "n3", "n4"}
				w := newCluster(t, ids...)
				disks, nodes := map[string]*disk{}, map[string]*keeper{}
				for _, id := range ids {
					disks[id] = newDisk(t)
					nodes[id] = w.start(id, disks[id])
				}
				randomID := func() string { return ids[rnd.IntN(len(ids))] }
				r := reader{seen: map[string]int64{}}
				const versions = 300
				for i := range versions {
					for _, id := range []string{randomID(), randomID()} { // the fetching node and a replica, which may be the same node
						nodes[id].fetch(t, fmt.Sprintf("example.com/m@v1.0.%d", i))
					}
					if i%50 == 25 {
						id := randomID()
						nodes[id].stop()
						time.Sleep(time.Duration(rnd.IntN(5000)) * time.Millisecond)
						nodes[id] = w.start(id, disks[id])
					}
					time.Sleep(time.Duration(rnd.IntN(300)) * time.Millisecond)
					r.read(t, nodes[randomID()])
				}
				time.Sleep(20 * time.Second)
				for r.read(t, nodes["n1"]) {
				}
				if len(r.seen) != versions || len(r.repeated) > 0 {
					t.Errorf("%d versions were seen, want %d; %d of them again: %q", len(r.seen), versions, len(r.repeated), r.repeated)
				}
			})
		})
	}
}

func TestIndexReadersSeeAllVersionsAfterANetworkPartitionHeals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b", "c")
		nodes := []*keeper{w.start("a", newDisk(t)), w.start("b", newDisk(t)), w.start("c", newDisk(t))}
		time.Sleep(time.Minute)
		w.Split(1, "c")
		left, right := reader{seen: map[string]int64{}}, reader{seen: map[string]int64{}}
		for i := range 40 {
			nodes[i%2].fetch(t, fmt.Sprintf("example.com/left@v1.0.%d", i))
			nodes[2].fetch(t, fmt.Sprintf("example.com/right@v1.0.%d", i))
			time.Sleep(time.Second)
			left.read(t, nodes[i%2])
			right.read(t, nodes[2])
		}
		if len(left.seen) < 20 || len(right.seen) < 20 {
			t.Errorf("%d and %d versions were seen during the network partition", len(left.seen), len(right.seen))
		}
		w.Split(0, "c")
		time.Sleep(time.Minute)
		for _, r := range []*reader{&left, &right} {
			for r.read(t, nodes[1]) {
			}
			if len(r.seen) != 80 {
				t.Errorf("%d versions were seen, want 80", len(r.seen))
			}
		}
	})
}

func TestInitialIndexUsesTheTimesAtWhichZipsWereStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, w := newDisk(t), newCluster(t, "a")
		var want []string
		start := time.Now()
		for i := range 30 {
			v := fmt.Sprintf("example.com/m%d@v1.0.0", 30-i)
			want = append(want, v)
			storeZip(t, d.Disk, v) // stored before the node had an index
			time.Sleep(time.Hour)
		}
		k := w.start("a", d)
		time.Sleep(time.Second)
		resp, err := k.ModuleIndex(t.Context(), &ringmodv1.ModuleIndexRequest{Limit: 2000})
		var got []string
		for i, v := range resp.GetVersions() {
			got = append(got, v.GetVersion())
			if at := time.UnixMicro(v.GetTime()).Sub(start); at.Round(time.Minute) != time.Duration(i)*time.Hour {
				t.Errorf("%s is indexed at %s after the start, want %d h", v.GetVersion(), at, i)
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("the index has %q (%v), want %q", got, err, want)
		}
	})
}

func TestVersionStoredAgainAfterAPurgeGetsANewIndexTimestamp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		purges := &purgetest.Versions{}
		withPurgeTime := func(c *modindex.Config) { c.Purges = purges }
		w := newCluster(t, "a", "b")
		a, b := w.start("a", newDisk(t), withPurgeTime), w.start("b", newDisk(t), withPurgeTime)
		r := reader{seen: map[string]int64{}}
		indexedTime := func() int64 {
			time.Sleep(time.Minute)
			for r.read(t, b) {
			}
			return r.seen["example.com/m@v1.0.0"]
		}
		a.fetch(t, "example.com/m@v1.0.0")
		first := indexedTime()
		b.fetch(t, "example.com/m@v1.0.0")
		if again := indexedTime(); again != first {
			t.Errorf("after a second node stored it, the time is %d, want %d", again, first)
		}
		purged := time.Now()
		purges.Last = purged
		time.Sleep(time.Minute)
		b.fetch(t, "example.com/m@v1.0.0")
		if again := indexedTime(); again <= purged.UnixMicro() {
			t.Errorf("after the purge, the time is %d, want one after %d", again, purged.UnixMicro())
		}
		second := indexedTime()
		a.fetch(t, "example.com/m@v1.0.0")
		if again := indexedTime(); again != second {
			t.Errorf("after a second node stored it again, the time is %d, want %d", again, second)
		}
	})
}

func TestIndexOmitsPurgedVersionsAndByDefaultPrivateOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, d := newCluster(t, "a"), newDisk(t)
		k := w.start("a", d, func(c *modindex.Config) {
			c.Private = "corp.example.com"
			c.Purges = purgetest.Versions{Purged: func(m module.Version) error {
				if m.Version == "v1.6.6" {
					return errors.New("purged")
				}
				return nil
			}}
		})
		for _, v := range []string{"example.com/m@v1.0.0", "corp.example.com/m@v1.0.0", "example.com/m@v1.6.6"} {
			k.fetch(t, v)
		}
		k.Add(module.Version{Path: "corp.example.com/published", Version: "v1.0.0"})
		time.Sleep(time.Second)
		for private, want := range map[bool]int{false: 1, true: 3} {
			resp, err := k.ModuleIndex(t.Context(), &ringmodv1.ModuleIndexRequest{Limit: 10, IncludePrivate: private})
			if len(resp.GetVersions()) != want || err != nil {
				t.Errorf("with private modules (%t) the index has %v (%v), want %d versions", private, resp.GetVersions(), err, want)
			}
		}
	})
}
