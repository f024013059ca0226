package recordlog

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/modules/content"
)

func TestThinningConvergesAndNeverDatesEarlier(t *testing.T) {
	t.Parallel()
	const limit = 100
	random := rand.New(rand.NewPCG(1, 2))
	var points []point
	for i := range int64(1000) {
		points = append(points, point{1 + i + random.Int64N(5), Instant(i+1) * day / 24})
	}
	full := timeline(nil).with(points)
	random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
	a, b := timeline(nil).with(points[:500]).thin(limit), timeline(nil).with(points[500:]).thin(limit)
	a, b = a.with(b).thin(limit), b.with(a).thin(limit)
	if !slices.Equal(a, b) || len(a) != limit {
		t.Errorf("replicas of %d and %d points, want equal ones of %d", len(a), len(b), limit)
	}
	thin := full.thin(limit)
	if !slices.Equal(thin.with(full).thin(limit), thin) {
		t.Error("dropped points came back")
	}
	for id := range int64(1000) {
		exact, _ := full.date(id)
		if got, _ := thin.date(id); got < exact || got-exact >= day || id >= 950 && got != exact {
			t.Fatalf("record %d moved from %d to %d", id, exact, got)
		}
	}
}

func TestObservationsAndTheirDigestDoNotDependOnTheOrderOfMerges(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	stepwise, together := newSet(), newSet()
	var all []observation
	for i := range int64(1000) {
		all = append(all, observation{point{1 + i + random.Int64N(9), Instant(1 + i + random.Int64N(9))}, testKey})
		stepwise.merge(all[i:])
	}
	if together.merge(all); !reflect.DeepEqual(stepwise, together) {
		t.Errorf("%d observations, and %d after one merge, or different digests", stepwise.len(), together.len())
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(encode(evidence{
		trees:     []observation{{point{1, 2}, testKey}},
		sightings: []Sighting{{content.DecodeKey(publicPath, "v1.0.0"), h1Of(""), 3}},
	}, true))
	f.Add([]byte("tree key 1 2"))
	f.Fuzz(func(t *testing.T, data []byte) {
		e, used, _ := decode(append(appendLine(nil, data), data...))
		again, usedAgain, corrupt := decode(encode(e, used))
		if corrupt != 0 || used != usedAgain || !slices.Equal(e.trees, again.trees) || !slices.Equal(e.sightings, again.sightings) {
			t.Errorf("%v became %v", e, again)
		}
	})
}

func TestClusterThatDoesNotUseAgesKeepsFewTreeHeadsIncludingTheLast(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a")
		for size := range int64(3600) {
			a.Observe(testKey, size+1)
			c.pass(time.Second)
		}
		c.pass(idleHeadInterval + compareInterval)
		a.mu.Lock()
		defer a.mu.Unlock()
		if tree := a.set.trees[testKey]; len(tree) > idleHeadBurst+7 || tree[len(tree)-1].size != 3600 {
			t.Errorf("got %v", tree)
		}
	})
}
