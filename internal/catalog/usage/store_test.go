package usage

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const oneDay = 24 * time.Hour

// rowsOf returns the values in the table of downloads.
func rowsOf(db table.DB) map[string][]byte {
	all := map[string][]byte{}
	rows, _, _ := db.Scan(Table, "", math.MaxInt)
	for _, r := range rows {
		all[r.Key] = r.Value
	}
	return all
}

func newStore() (*Store, *tabletest.DB) {
	db := &tabletest.DB{}
	return NewStore(db), db
}

func downloadOf(path, name string, at time.Time) *ringmodv1.Download {
	return &ringmodv1.Download{Module: path, Version: "v1.0.0-RC1", Reader: reader{name, dayOf(at)}.proto()}
}

func put(t *testing.T, s *Store, sent int64, downloads ...*ringmodv1.Download) {
	t.Helper()
	if _, err := NewReplicator(ReplicatorConfig{Store: s}).RecordUsage(t.Context(), &ringmodv1.RecordUsageRequest{Downloads: downloads, SentUnix: sent}); err != nil {
		t.Fatal(err)
	}
}

// ages returns the age in days of each reader's record.
func ages(t *testing.T, s *Store, path string) map[string]int {
	t.Helper()
	uses, err := s.Module(path)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]int{}
	for _, u := range uses {
		got[u.Reader] = int(dayOf(time.Now()) - dayOf(u.Day))
	}
	return got
}

func modules(t *testing.T, s *Store, from string) (got []string) {
	t.Helper()
	if err := s.scan(from+separator, func(r row) bool { got = append(got, strings.Split(r.key, separator)[0]); return true }); err != nil {
		t.Fatal(err)
	}
	return slices.Compact(got)
}

func TestLatestDayWinsUntilItExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db := newStore()
		now := time.Now()
		put(t, s, 0, downloadOf("a.com/M", "github:org/repo", now), downloadOf("a.com/M", "", now.Add(-oneDay)))
		put(t, s, 0, downloadOf("a.com/M", "github:org/repo", now.Add(-5*oneDay)), downloadOf("a.com/M/sub", "other", now))
		if got, want := ages(t, s, "a.com/M"), map[string]int{"github:org/repo": 0, "": 1}; !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		time.Sleep((RetentionDays - 1) * oneDay)
		if got, want := ages(t, s, "a.com/M"), map[string]int{"github:org/repo": RetentionDays - 1}; !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		time.Sleep(oneDay)
		if err := s.prune(t.Context()); err != nil || len(rowsOf(db)) != 0 {
			t.Errorf("got %v and rows %q", err, rowsOf(db))
		}
	})
}

func TestGatewayClockSkewIsCorrected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(23 * time.Hour)
		for _, skew := range []time.Duration{-400 * oneDay, -time.Hour, 2 * time.Hour, 400 * oneDay} {
			s, _ := newStore()
			at := time.Now().Add(skew)
			put(t, s, at.Unix(), downloadOf("a.com/m", "ci", at))
			time.Sleep(oneDay)
			if got := ages(t, s, "a.com/m"); got["ci"] != 1 {
				t.Errorf("skew %v: got %v, want an age of 1", skew, got)
			}
		}
	})
}

func TestRowsAreInIndexOrder(t *testing.T) {
	t.Parallel()
	s, _ := newStore()
	for _, path := range []string{"a.com/m", "a.com/m/v", "a.com/m/2", "a.com/m-x", "a.com/M"} {
		put(t, s, 0, downloadOf(path, "", time.Now()))
	}
	want := []string{"a.com/!m", "a.com/m-x", "a.com/m/2", "a.com/m", "a.com/m/v"}
	for i, from := range want {
		if got := modules(t, s, from); !slices.Equal(got, want[i:]) {
			t.Errorf("from %s: got %q, want %q", from, got, want[i:])
		}
	}
}

func TestLimitsDropTheOldestRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db := newStore()
		s.maxRows = 20
		put(t, s, 0, downloadOf("a.com/m", "a-old", time.Now().Add(-oneDay)))
		for i := range MaxReaders {
			put(t, s, 0, downloadOf("a.com/m", fmt.Sprint("r", i), time.Now()))
		}
		if got := ages(t, s, "a.com/m"); len(got) != MaxReaders || got["a-old"] != 0 {
			t.Errorf("got %d readers; age of the oldest: %d", len(got), got["a-old"])
		}
		for age := 50; age > 0; age-- {
			put(t, s, 0, downloadOf(fmt.Sprint("b.com/m", age), "", time.Now().Add(-time.Duration(age)*oneDay)))
		}
		if got := modules(t, s, ""); len(rowsOf(db)) > s.maxRows || !slices.Contains(got, "a.com/m") || !slices.Contains(got, "b.com/m17") {
			t.Errorf("got %q", got)
		}
	})
}

func TestInvalidDownloadsDoNotBlockValidOnes(t *testing.T) {
	t.Parallel()
	for _, bad := range []*ringmodv1.Download{
		{},
		downloadOf("../m", "", time.Now()), downloadOf("a.com/bad", strings.Repeat("n", maxReaderName+1), time.Now()),
		{Module: "a.com/bad", Version: "v1.0.0", Reader: &ringmodv1.Reader{LastDay: "today"}},
	} {
		s, _ := newStore()
		_, err := NewReplicator(ReplicatorConfig{Store: s}).RecordUsage(t.Context(), &ringmodv1.RecordUsageRequest{
			Downloads: []*ringmodv1.Download{bad, downloadOf("a.com/m", "", time.Now())},
		})
		if got := modules(t, s, ""); status.Code(err) != codes.InvalidArgument || !slices.Equal(got, []string{"a.com/m"}) {
			t.Errorf("%v: got %v and %q", bad, err, got)
		}
	}
}

func TestRowFormatIsStable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, db := newStore()
		put(t, s, 0, downloadOf("a.com/M", "ci", time.Now())) // 2000-01-01
		if got, want := string(rowsOf(db)["a.com/!m/@v/v1.0.0-!r!c1"]), "\x01\x9a\xab\x01\x02ci"; got != want {
			t.Errorf("got rows %q, want the value %q", rowsOf(db), want)
		}
	})
}

func FuzzRow(f *testing.F) {
	const today = 20_000
	f.Add(encodeRow([]reader{{"ci", today}, {"", today - 1}}))
	f.Fuzz(func(t *testing.T, value []byte) {
		readers := decodeRow(value, today)
		if again := decodeRow(encodeRow(readers), today); !slices.Equal(again, readers) {
			t.Errorf("got %v, want %v", again, readers)
		}
	})
}
