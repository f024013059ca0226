package daily

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const oneDay = 24 * time.Hour

func open(id string, db table.DB) (*Keeper, *Meter) {
	m := new(Meter)
	return Open(Config{Meter: m, Tables: db, Peers: peersync.Cluster{Self: id, Region: "r0", View: func() *ring.View { return nil }}}), m
}

func TestSampleIsExactWhileSmallAndCloseWhenFull(t *testing.T) {
	t.Parallel()
	for files, tolerance := range map[int]float64{sampleSize - 1: 0, 10_000: 0.05, 200_000: 0.05} {
		random := rand.New(rand.NewPCG(1, 2))
		var whole sampler
		var parts [3]sampler
		var want float64
		for i := range files {
			f := newFile(fmt.Sprint("m", i), int64(min(62e3*math.Exp(2*random.NormFloat64()), 500e6)))
			want += float64(f.size)
			whole.add(f)
			parts[random.IntN(3)].add(f)
			parts[random.IntN(3)].add(f)
		}
		if len(whole.files) > 2*sampleSize {
			t.Errorf("the sampler holds %d files", len(whole.files))
		}
		merged := parts[0].take().union(parts[1].take()).union(parts[2].take())
		if !slices.Equal(merged, whole.take()) {
			t.Errorf("%d files: the union of the parts differs from the sample of the whole", files)
		}
		var scan sampler // on another day
		for i := range min(20*files, 400_000) {
			scan.add(newFile(fmt.Sprint("scanned", i), 1e6))
		}
		got := repeatedBytes([]sample{merged, scan.take(), merged})
		deviation := float64(got)/want - 1
		if t.Logf("%d files: %+.2f%%", files, 100*deviation); math.Abs(deviation) > tolerance {
			t.Errorf("%d files: got %d bytes, want %.0f", files, got, want)
		}
	}
}

func TestWorkingSetCountsEachFileThatIsUsedOnSeveralDaysOfAWeek(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 1000 + store.Overhead
		db := new(tabletest.DB)
		k, m := open("n1", db)
		time.Sleep(3*oneDay + time.Hour)
		for age := range 50 {
			m.Use("daily", 1000)
			m.Use(fmt.Sprint("once", age), 1000)
			m.Use(fmt.Sprint("twice", age), 1000)
			m.Use(fmt.Sprint("twice", age+1), 1000)
			k.Finish(t.Context())
			k, m = open("n1", db)
			got := k.WorkingSet()
			if want := uint64(min(age, 1)+min(age, week)) * size; got.GetBytes() != want {
				t.Errorf("day %d: %d bytes, want %d", age, got.GetBytes(), want)
			}
			if want := time.Duration(min(age, keptDays-1)) * oneDay; got.GetHistory().AsDuration() != want {
				t.Errorf("day %d: history of %v, want %v", age, got.GetHistory(), want)
			}
			if want := slices.Repeat([]uint64{7 * size}, min(max(age-week, 0), maxWeeks)); !slices.Equal(got.GetWeeklyBytes(), want) {
				t.Errorf("day %d: weeks %v, want %v", age, got.GetWeeklyBytes(), want)
			}
			time.Sleep(oneDay)
		}
		if rows, _, _ := db.Scan(recordsTable, "", 1000); len(rows) != 2*keptDays {
			t.Errorf("%d rows, want %d", len(rows), 2*keptDays)
		}
		if days := k.Traffic(t.Context(), nil).GetDays(); len(days) != shownDays {
			t.Errorf("%d days, want %d", len(days), shownDays)
		}
	})
}

func TestTrafficNamesEachMemberOnTheDaysThatMayLackItsShare(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := func(id string, report *ringmodv1.MemberReport) *ringmodv1.StatusResponse {
			member := &ringmodv1.Member{Id: id, Role: ringmodv1.Role_ROLE_NODE, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE}
			return &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Member: member, Report: report}}}
		}
		db := new(tabletest.DB)
		k, m := open("n1", db)
		m.AddUpstream(130) // with an unused prefetch
		m.AddServed(100, false)
		m.AddServed(200, true)
		k.Collect()
		time.Sleep(oneDay)
		m.AddUpstream(5)
		k.Collect()
		k.trySave(t.Context())
		k, m = open("n1", db) // a crash
		m.AddUpstream(2)
		k.Collect()
		k.add(record{key: key{day: k.day}, runs: map[run]counts{{"down", 1}: {otherRegion: 9, complete: true}}})
		time.Sleep(2 * oneDay)
		want := &ringmodv1.Traffic{Days: []*ringmodv1.TrafficDay{
			{Date: "2000-01-01", UpstreamBytes: 130, ServedBytes: 300, CacheBytes: 200},
			{Date: "2000-01-02", UpstreamBytes: 7, OtherRegionBytes: 9, Missing: []string{"n1"}},
			{Date: "2000-01-03", Missing: []string{"down"}},
			{Date: "2000-01-04", Missing: []string{"down"}},
		}}
		if got := k.Traffic(t.Context(), node("down", nil)); !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestDayWithTooManyProcessesKeepsTheLargestAndSaysSo(t *testing.T) {
	t.Parallel()
	pods, node := record{runs: map[run]counts{}}, record{runs: map[run]counts{{"z", 1}: {upstream: 100, complete: true}}}
	for i := range uint64(maxRuns) {
		pods.runs[run{"pod", i + 1}] = counts{served: 1, complete: true}
	}
	merged := pods.merge(node).merge(pods)
	if sum, missing := merged.total(nil); sum.upstream != 100 || sum.served != maxRuns-1 || !slices.Equal(missing, []string{droppedRuns}) {
		t.Errorf("got %+v without %q", sum, missing)
	}
}

// history returns keptDays of full samples, and of traffic.
func history(regions, members int) (records []record) {
	random := rand.New(rand.NewPCG(1, 2))
	for age := range day(keptDays) {
		d := dayOf(time.Now()) - age
		traffic := record{key: key{day: d}, runs: map[run]counts{}}
		for i := range members {
			traffic.runs[run{fmt.Sprint("member-", i), 1}] = counts{1 << 30, 1 << 30, 1 << 34, 1 << 33, true}
		}
		records = append(records, traffic)
		for region := range regions {
			files := make([]file, sampleSize)
			for i := range files {
				files[i] = file{random.Uint64(), 1 + random.Uint64N(1<<22)}
			}
			records = append(records, record{key: key{d, fmt.Sprint("r", region)}, files: newSample(files)})
		}
	}
	return records
}

func TestWrongClockErasesNoShownDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		today := dayOf(time.Now())
		for _, offset := range []day{-10_000, -20, 20, 10_000} {
			records := book{}.with(history(0, 1))
			want := records.traffic(today, attendance{})
			for wrong := today + offset; wrong < today+offset+5; wrong++ {
				records[key{wrong, "eu"}] = record{}
				records.trim(wrong)
			}
			if got := records.traffic(today, attendance{}); !proto.Equal(got, want) {
				t.Errorf("after a jump of %d days: got %v, want %v", offset, got, want)
			}
		}
	})
}

func TestRecordsAreSavedAgainAfterTheTableLostThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := new(tabletest.DB)
		k, m := open("n1", db)
		for range 2 {
			time.Sleep(oneDay)
			m.Use("file", 0)
			k.Finish(t.Context())
		}
		db.Clear()
		k.trySave(t.Context())
		if k, _ = open("n1", db); k.WorkingSet().GetBytes() != store.Overhead {
			t.Errorf("got %v", k.WorkingSet())
		}
	})
}

type hungDB struct {
	tabletest.DB

	resume chan struct{}
}

func (db *hungDB) Apply(...table.Change) error {
	<-db.resume
	return nil
}

func TestHungDiskDelaysShutdownOnlyBriefly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &hungDB{resume: make(chan struct{})}
		defer close(db.resume)
		k, _ := open("n1", db)
		k.trySave(t.Context())
		start := time.Now()
		if k.Finish(t.Context()); time.Since(start) > maxDelay {
			t.Errorf("took %v", time.Since(start))
		}
	})
}

func TestInvalidRecordsAreRejected(t *testing.T) {
	t.Parallel()
	k, _ := open("n1", nil)
	for _, m := range []*ringmodv1.DailyRecord{
		{Region: "eu", Hashes: []uint64{1}},
		{Region: "eu", Hashes: []uint64{1}, Sizes: []uint64{0}},
		{Hashes: []uint64{1}, Sizes: []uint64{1}},
		{Runs: []*ringmodv1.RunTraffic{{}}},
		{Runs: []*ringmodv1.RunTraffic{{Member: "n", ServedBytes: math.MaxUint64}}},
	} {
		if _, err := k.SyncDaily(t.Context(), &ringmodv1.SyncDailyRequest{Records: []*ringmodv1.DailyRecord{m}}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: got %v", m, err)
		}
	}
}

func FuzzMergeIgnoresOrderAndRepetition(f *testing.F) {
	f.Add(marshal(history(0, 2)[0].encode()), marshal(history(0, 3)[0].encode()))
	f.Add(marshal(&ringmodv1.DailyRecord{Region: "eu", FirstUse: 9, Hashes: []uint64{0, 7}, Sizes: []uint64{1, 2}}), marshal(&ringmodv1.DailyRecord{Region: "eu"}))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var x, y ringmodv1.DailyRecord
		if proto.Unmarshal(first, &x) != nil || proto.Unmarshal(second, &y) != nil {
			return
		}
		a, errA := decode(&x)
		b, errB := decode(&y)
		if errA != nil || errB != nil || a.key != b.key {
			return
		}
		want := a.merge(b).encode()
		if got, err := decode(b.merge(a).merge(b).encode()); err != nil || !proto.Equal(got.encode(), want) {
			t.Errorf("got %v (%v), want %v", got.encode(), err, want)
		}
	})
}

func BenchmarkHit(b *testing.B) {
	for _, files := range []int{1000, 1_000_000} {
		names := make([]string, files)
		for i := range names {
			names[i] = fmt.Sprintf("github.com/example/module%d/@v/v1.2.3.zip", i)
		}
		b.Run(fmt.Sprint(files, "files"), func(b *testing.B) {
			var m Meter
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				m.AddServed(1000, true)
				m.Use(names[i%files], 1000)
			}
		})
	}
}

// BenchmarkLargeCluster has ten times the usual two regions and eight members.
func BenchmarkLargeCluster(b *testing.B) {
	db := new(tabletest.DB)
	k, m := open("n1", db)
	k.add(history(20, 80)...)
	k.trySave(b.Context())
	stored := 0
	for _, r := range k.current() {
		stored += proto.Size(r.encode())
	}
	for name, operation := range map[string]func(){
		"start":         func() { open("n1", db) },
		"traffic":       func() { k.Traffic(b.Context(), nil) },
		"working set":   func() { k.workingSet("r0") },
		"uncached sets": func() { k.sizes.bytes = nil; k.workingSet("r0") },
		"collect and save": func() {
			m.AddServed(1, true)
			m.Use("file", 1)
			k.Collect()
			k.trySave(b.Context())
		},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				operation()
			}
			b.ReportMetric(float64(stored)/1e6, "stored-MB")
		})
	}
}
