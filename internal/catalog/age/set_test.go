package age

import (
	"math/rand/v2"
	"slices"
	"testing"

	"golang.org/x/mod/module"
)

func TestThinningConvergesAndNeverDatesEarlier(t *testing.T) {
	t.Parallel()
	const limit = 100
	random := rand.New(rand.NewPCG(1, 2))
	var points []point
	for i := range int64(1000) {
		points = append(points, point{1 + i + random.Int64N(5), instant(i+1) * day / 24})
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

func TestTrimKeepsTheNewestSightings(t *testing.T) {
	t.Parallel()
	s := newSet()
	versions := versionsOf(privatePath, manyVersions(3))
	for i, m := range versions {
		s.merge(evidence{sightings: []sighting{{content{m, h1Of("")}, instant(i + 1)}}})
	}
	s.trim(2)
	if s.len() != 2 || s.firstSeen(content{Version: versions[0]}) != 0 || s.firstSeen(content{Version: versions[2]}) != 3 {
		t.Errorf("kept %v", s.all())
	}
}

func TestSetAtItsLimitEqualsOneTrimmedOnceAndRarelySorts(t *testing.T) {
	t.Parallel()
	const limit, merges = 320, 3000
	random := rand.New(rand.NewPCG(1, 2))
	versions := versionsOf(privatePath, manyVersions(merges))
	s, sorts := newSet(), 0
	for i := range merges {
		before := s.all().sightings
		each := sighting{content{versions[max(0, i-random.IntN(limit))], h1Of("")}, instant(1 + limit + i - random.IntN(2*limit)/2)}
		if s.merge(evidence{sightings: []sighting{each}}); s.count > limit && len(s.oldest) == 0 {
			sorts++
		}
		s.trim(limit)
		if i%10 != 0 {
			continue
		}
		want := newSet()
		want.merge(evidence{sightings: append(before, each)})
		all := slices.SortedFunc(slices.Values(want.all().sightings), sighting.compare)
		want = newSet()
		want.merge(evidence{sightings: all[max(0, len(all)-limit):]})
		if s.count != want.count || !slices.Equal(s.digests(), want.digests()) {
			t.Fatalf("after %d merges, the set does not have the newest %d sightings", i+1, want.count)
		}
	}
	if sorts == 0 || sorts > merges/(limit/16) {
		t.Errorf("%d sorts for %d merges", sorts, merges)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(encode(evidence{
		trees:     []observation{{point{1, 2}, testKey}},
		sightings: []sighting{{content{module.Version{Path: publicPath, Version: "v1.0.0"}, h1Of("")}, 3}},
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
