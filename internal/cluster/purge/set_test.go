package purge_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const dir = "example.com/m/@v/"

// randomTombstone returns a tombstone with one of only a few names and epochs, so that collisions
// are common.
func randomTombstone(r *rand.Rand, made time.Time) purge.Tombstone {
	names := []purge.Name{
		{Name: dir + "v1.0.0.zip"},
		{Name: dir + "v1.0.0.info"},
		{Name: dir + "v1.0.0", Prefix: true},
		{Name: dir, Prefix: true},
		{Name: "example.com/m/@latest"},
		{Name: "example.com/", Prefix: true},
	}
	return purge.Tombstone{
		Name: names[r.IntN(len(names))], Epoch: 1 + r.Uint64N(4), Lifted: r.IntN(2) == 0, Text: []string{"", "a", "b"}[r.IntN(3)],
		Made: made.AddDate(0, 0, -31), Permanent: r.IntN(2) == 0,
	}
}

func TestMergeIsCommutativeAssociativeAndIdempotent(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		now := time.Now()
		all := make([]purge.Tombstone, r.IntN(20))
		for i := range all {
			all[i] = randomTombstone(r, now)
		}
		sets := make([]*purge.Set, 4)
		for i := range sets {
			sets[i] = purge.NewSet()
			mine := slices.Clone(all)
			r.Shuffle(len(mine), func(a, b int) { mine[a], mine[b] = mine[b], mine[a] })
			if i > 1 { // merge indirectly through another set, and merge everything more than once
				other := purge.NewSet()
				k := r.IntN(len(mine) + 1)
				merge(t, other, mine[k:]...)
				merge(t, other, mine[:k]...)
				merged, _ := other.Since(0)
				merge(t, sets[i], mine[:k]...)
				merge(t, sets[i], merged...)
				mine = merged
			}
			merge(t, sets[i], mine...)
		}
		want, _ := sets[0].Since(0)
		for i, s := range sets {
			if got, _ := s.Since(0); !reflect.DeepEqual(got, want) || s.Digest() != sets[0].Digest() {
				t.Fatalf("seed %d, set %d:\ngot  %v\nwant %v", seed, i, got, want)
			}
		}
	}
}

func merge(t *testing.T, s *purge.Set, all ...purge.Tombstone) []purge.Tombstone {
	t.Helper()
	news, err := s.Merge(all...)
	if err != nil {
		t.Fatal(err)
	}
	return news
}

func TestSetBlocksTheSameNamesAsALinearScanOfItsTombstones(t *testing.T) {
	t.Parallel()
	alphabet := []string{"a", "b", "/", "/@v/", ".x"}
	word := func(r *rand.Rand) string {
		w := "a.b/"
		for range r.IntN(6) {
			w += alphabet[r.IntN(len(alphabet))]
		}
		return w
	}
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 2))
		s := purge.NewSet()
		var all []purge.Tombstone
		for range r.IntN(12) {
			all = append(all, purge.Tombstone{
				Name: purge.Name{Name: word(r), Prefix: r.IntN(2) == 0}, Epoch: 1 + r.Uint64N(3), Lifted: r.IntN(3) == 0, Made: time.Now(),
			})
		}
		merge(t, s, all...)
		live, _ := s.Since(0)
		for range 50 {
			name := word(r)
			want := slices.ContainsFunc(live, func(x purge.Tombstone) bool {
				return !x.Lifted && (x.Name.Name == name || x.Prefix && strings.HasPrefix(name, x.Name.Name))
			})
			if got := s.Purged(name); got != want {
				t.Fatalf("seed %d: Purged(%q) = %v, want %v; %v", seed, name, got, want, live)
			}
			if err := s.Check(name); (cacheapi.ReasonOf(err) == cacheapi.Purged) != want {
				t.Fatalf("seed %d: Check(%q) = %v", seed, name, err)
			}
		}
	}
}

func names(t *testing.T, path, version string) []purge.Name {
	t.Helper()
	all, err := purge.Names(module.Version{Path: path, Version: version})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func write(t *testing.T, s *purge.Set, path, version string, lifted bool) {
	t.Helper()
	if _, err := s.Write(names(t, path, version), lifted, "because"); err != nil {
		t.Fatal(err)
	}
}

func TestOrderedMethodReturnsTheTimeOfTheNewestLiftCoveringAVersion(t *testing.T) {
	t.Parallel()
	at := time.Now().Add(-time.Hour)
	s := purge.NewSet()
	merge(t, s, purge.Tombstone{Name: purge.Name{Name: dir + "v1.0.0.zip"}, Epoch: 1, Lifted: true, Made: at},
		purge.Tombstone{Name: purge.Name{Name: "example.com/m/", Prefix: true}, Epoch: 2, Lifted: true, Made: at.Add(-time.Minute)})
	for m, want := range map[module.Version]time.Time{
		{Path: "example.com/m", Version: "v1.0.0"}: at, {Path: "example.com/m", Version: "v1.1.0"}: at.Add(-time.Minute), {Path: "example.com/mm", Version: "v1.0.0"}: {},
	} {
		if got := s.Ordered(m); !got.Equal(want) {
			t.Errorf("%s: got %v, want %v", m, got, want)
		}
	}
}

func TestOrderedCoversAPrefixThatDoesNotEndInASlash(t *testing.T) {
	t.Parallel()
	s, at, m := purge.NewSet(), time.Now(), module.Version{Path: "example.com/m", Version: "v1.0.0"}
	merge(t, s, purge.Tombstone{Name: purge.Name{Name: dir + "v1.", Prefix: true}, Epoch: 1, Made: at})
	if got := s.Ordered(m); s.CheckVersion(m) == nil || !got.Equal(at) {
		t.Errorf("got %v and %v, want a purge at %v", s.CheckVersion(m), got, at)
	}
}

func TestVersionListOmitsExactlyThePurgedVersions(t *testing.T) {
	t.Parallel()
	s := purge.NewSet()
	list := "v1.0.0-rc\nv1.0.0-rc.1\nv1.0.0\nv1.1.0\n"
	check := func(want string) {
		t.Helper()
		if got := string(s.List("example.com/M", []byte(list))); got != want {
			t.Errorf("list is %q, want %q", got, want)
		}
	}
	check(list)
	write(t, s, "example.com/M", "v1.0.0-rc", false)
	check("v1.0.0-rc.1\nv1.0.0\nv1.1.0\n") // v1.0.0-rc.1 stays despite the common prefix
	for version, want := range map[string]bool{"v1.0.0-rc": true, "v1.0.0-rc.1": false, "master": false, "": false} {
		if got := s.CheckVersion(module.Version{Path: "example.com/M", Version: version}); (got != nil) != want {
			t.Errorf("CheckVersion(%s) = %v", version, got)
		}
	}
	if _, err := s.Write([]purge.Name{{Name: "example.com/!m/@v/v1.1.0.zip"}}, false, ""); err != nil {
		t.Fatal(err)
	}
	check("v1.0.0-rc.1\nv1.0.0\n") // purging only the zip hides the version
	write(t, s, "example.com/M", "v1.0.0-rc", true)
	check("v1.0.0-rc\nv1.0.0-rc.1\nv1.0.0\n")
	write(t, s, "example.com/M", "", false)
	check("")
	for _, name := range []string{"example.com/!m/@latest", "example.com/!m/@v/list", "example.com/!m/@v/master.info"} {
		if err := s.Check(name); cacheapi.ReasonOf(err) != cacheapi.Purged || !strings.Contains(err.Error(), "because") {
			t.Errorf("Check(%s) = %v", name, err)
		}
	}
	for _, name := range []string{"example.com/!m/v2/@v/list", "example.com/!m2/@latest", "example.com/!m/x/@latest"} {
		if err := s.Check(name); err != nil {
			t.Errorf("Check(%s) = %v, want nothing: it is another module", name, err)
		}
	}
}

func TestFullTombstoneSetRejectsNewPurgesButAllowsLifts(t *testing.T) {
	t.Parallel()
	s := purge.NewSet()
	var all []purge.Tombstone
	for i := range purge.MaxTombstones {
		all = append(all, purge.Tombstone{Name: purge.Name{Name: fmt.Sprintf("a.b/m%d/@latest", i)}, Epoch: 1, Made: time.Now()})
	}
	merge(t, s, all...)
	more := purge.Tombstone{Name: purge.Name{Name: "a.b/more/@latest"}, Epoch: 1, Made: time.Now()}
	if _, err := s.Merge(more); !errors.Is(err, purge.ErrFull) {
		t.Errorf("one too many: %v, want ErrFull", err)
	}
	if _, err := s.Write([]purge.Name{more.Name}, false, ""); !errors.Is(err, purge.ErrFull) {
		t.Errorf("writing one too many: %v, want ErrFull", err)
	}
	if _, err := s.Write([]purge.Name{all[0].Name}, true, ""); err != nil {
		t.Errorf("lifting one of them: %v", err)
	}
	if _, err := s.Write([]purge.Name{more.Name}, false, ""); err != nil {
		t.Errorf("writing one after the lift: %v", err)
	}
	if lift, _ := s.Get(all[0].Name); !lift.Lifted {
		t.Error("the lift was evicted before it expired")
	}
}

// Merging the evicted tombstones again, as a sync with another node would, must not restore them.
func TestFullSetEvictsTheOldestExpiredTombstones(t *testing.T) {
	t.Parallel()
	s := purge.NewSet()
	longAgo := time.Now().AddDate(0, -2, 0)
	var all []purge.Tombstone
	for i := range purge.MaxTombstones {
		all = append(all, purge.Tombstone{Name: purge.Name{Name: fmt.Sprintf("a.b/m%05d/@latest", i)}, Epoch: uint64(1 + i), Made: longAgo})
	}
	merge(t, s, all...)
	write(t, s, "example.com/m", "v1.0.0", false)
	if s.Len() != purge.MaxTombstones || !s.Purged(dir+"v1.0.0.zip") {
		t.Errorf("%d tombstones are kept, purged: %v", s.Len(), s.Purged(dir+"v1.0.0.zip"))
	}
	if news := merge(t, s, all...); len(news) != 0 {
		t.Errorf("%v came back", news)
	}
	if _, known := s.Get(all[3].Name); !known {
		t.Error("more tombstones were evicted than necessary")
	}
}

func TestInvalidModuleVersionsAndPurgeNamesAreRejected(t *testing.T) {
	t.Parallel()
	for _, m := range []module.Version{
		{Path: ""},
		{Path: "nodot/x"},
		{Path: "example.com/m", Version: "master"},
		{Path: "example.com/m", Version: "v1"},
		{Path: "example.com/m", Version: "v2.0.0"},
		{Path: "example.com/m", Version: "latest"},
		{Path: "example.com/../m", Version: "v1.0.0"},
	} {
		if all, err := purge.Names(m); err == nil {
			t.Errorf("Names(%v) = %v, want an error", m, all)
		}
	}
	for _, n := range []purge.Name{
		{},
		{Prefix: true},
		{Name: "a", Prefix: true},
		{Name: "/a", Prefix: true},
		{Name: "a//b", Prefix: true},
		{Name: "a/../b", Prefix: true},
		{Name: "a/\x00", Prefix: true},
		{Name: `a/\`, Prefix: true},
		{Name: "sumdb/", Prefix: true},
		{Name: "sumdb/sum.golang.org/latest"},
		{Name: "a.b/" + strings.Repeat("c", 3000), Prefix: true},
		{Name: "a.b/c"},
	} {
		if n.Check() == nil {
			t.Errorf("Check() of %.40q passes", n.Name)
		}
	}
	for _, n := range []purge.Name{{Name: "a.b/", Prefix: true}, {Name: "a.b/c/@v/v1", Prefix: true}, {Name: "a.b/c/@v/list"}} {
		if err := n.Check(); err != nil {
			t.Errorf("Check() of %q: %v", n.Name, err)
		}
	}
}

// FuzzDecode checks that Decode never panics, and that an accepted tombstone is within the limits
// and survives a round trip.
func FuzzDecode(f *testing.F) {
	s := purge.NewSet()
	if _, err := s.Write([]purge.Name{{Name: "a.b/c/@v/", Prefix: true}, {Name: "a.b/c/@latest"}}, false, "words"); err != nil {
		f.Fatal(err)
	}
	all, _ := s.News(0)
	for _, p := range all {
		b, err := proto.Marshal(p)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var p ringmodv1.Tombstone
		if proto.Unmarshal(b, &p) != nil {
			return
		}
		got, err := purge.Decode(&p)
		if err != nil {
			return
		}
		if len(got.Text) > purge.MaxText || got.Name.Check() != nil || got.Made.After(time.Now()) {
			t.Errorf("out of bounds: %+v", got)
		}
		again, err := purge.Decode(purge.Encode(got))
		again.Made = got.Made
		if err != nil || again != got {
			t.Errorf("got %+v, %v, want %+v", again, err, got)
		}
		if _, err := purge.NewSet().Merge(got); err != nil {
			t.Error(err)
		}
	})
}

func TestWatchLiftedCallsBackForLiftsButNotForPurges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, calls := purge.NewSet(), 0
		go func() { _ = s.WatchLifted(t.Context(), func() { calls++ }) }()
		names := []purge.Name{{Name: dir + "v1.0.0.zip"}, {Name: dir + "v1.0.0.info"}}
		for want, lifted := range []bool{false, true} {
			if _, err := s.Write(names, lifted, "a test"); err != nil {
				t.Fatal(err)
			}
			if synctest.Wait(); calls != want {
				t.Errorf("called %d times, want %d", calls, want)
			}
		}
	})
}

func TestEveryCoveringPurgeHidesAVersionFromLists(t *testing.T) {
	t.Parallel()
	for name, want := range map[purge.Name]bool{
		{Name: "a.test/", Prefix: true}:          true,
		{Name: "a.test/!m/@v/", Prefix: true}:    true,
		{Name: "a.test/!m/@v/v1.", Prefix: true}: true,
		{Name: "a.test/!m/@v/v1.0.0.info"}:       true,
		{Name: "a.test/!m/@v/v1.0.0.mod"}:        true,
		{Name: "a.test/!m/@v/v1.0.0.zip"}:        true,
		{Name: "a.test/!m/@v/v1.0.1.zip"}:        false,
		{Name: "a.test/!m/sub/", Prefix: true}:   false,
	} {
		s := purge.NewSet()
		if _, err := s.Write([]purge.Name{name}, false, ""); err != nil {
			t.Fatal(err)
		}
		list, err := s.List("a.test/M", []byte("v1.0.0\n\n")), s.CheckVersion(module.Version{Path: "a.test/M", Version: "v1.0.0"})
		if hidden := string(list) == "\n"; hidden != want || (err != nil) != want {
			t.Errorf("%+v: got the list %q and %v", name, list, err)
		}
	}
}

func TestBranchOrImpossibleVersionCannotBePurged(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"main", "v1", "v2.0.0"} {
		if names, err := purge.Names(module.Version{Path: "a.test/m", Version: version}); err == nil {
			t.Errorf("%s: got %v", version, names)
		}
	}
}

func TestDigestTellsAPurgeFromALiftAndFromAPrefix(t *testing.T) {
	t.Parallel()
	const zip = "a.test/m/@v/v1.0.0.zip"
	seen := map[uint64]bool{}
	for _, each := range []purge.Tombstone{{Name: purge.Name{Name: zip}}, {Name: purge.Name{Name: zip}, Lifted: true}, {Name: purge.Name{Name: zip, Prefix: true}}} {
		s := purge.NewSet()
		each.Epoch, each.Made = 1, time.Now()
		if _, err := s.Merge(each); err != nil || seen[s.Digest()] {
			t.Errorf("%+v: got the digest %d, %v; earlier ones are %v", each, s.Digest(), err, seen)
		}
		seen[s.Digest()] = true
	}
}
