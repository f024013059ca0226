package changelog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type request = ringmodv1.ListChangesRequest

func open(tb testing.TB, db table.DB) *Log {
	tb.Helper()
	l, err := Open(db)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

func entry(kind string, n int) *change {
	return &change{
		Id: rand.Uint64(), Time: timestamppb.New(time.Unix(int64(1e9+n), 0)), Kind: kind, Subject: fmt.Sprintf("example.com/m%d@v1.0.0", n),
		Reason: "the reason for it", Actor: &ringmodv1.Actor{Name: "ci", Id: "token:ci", Verified: true},
	}
}

func fill(l *Log, kind string, from, to int) {
	for n := from; n < to; n++ {
		l.Add(entry(kind, n))
	}
}

// synchronize returns the bytes that were exchanged.
func synchronize(tb testing.TB, a, b *Log) (size int) {
	tb.Helper()
	exchange := func(in *ringmodv1.ChangeSync) (*ringmodv1.ChangeSync, error) {
		out := b.Reply(tb.Context(), in)
		size += proto.Size(in) + proto.Size(out)
		return out, nil
	}
	first, _ := exchange(a.Offer())
	if err := a.Sync(tb.Context(), first, exchange); err != nil || !proto.Equal(a.Offer(), b.Offer()) {
		tb.Fatalf("the lists differ: %v", err)
	}
	return size
}

// faultyDB counts the rows that it writes, and fails or hangs in before.
type faultyDB struct {
	tabletest.DB

	before func() error
	rows   int
}

func (db *faultyDB) Apply(rows ...table.Change) error {
	if db.before != nil {
		if err := db.before(); err != nil {
			return err
		}
	}
	db.rows += len(rows)
	return db.DB.Apply(rows...)
}

func TestFullListDropsOnlyItsOwnKindAndStaysCheapToChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &faultyDB{}
		a, b := open(t, &tabletest.DB{}), open(t, db)
		fill(a, Purge, 0, 1)
		fill(a, Publish, 0, maxEntries)
		if dropped := a.List(&request{}).GetDropped(); len(dropped) > 0 {
			t.Errorf("a list within the limit has dropped %v", dropped)
		}
		fill(b, Publish, maxEntries, maxEntries+10)
		synchronize(t, a, b)
		r := open(t, db).List(&request{})
		if len(r.GetChanges()) != maxEntries+1 || len(r.GetDropped()) != 1 || !proto.Equal(r.GetDropped()[Publish], entry("", 9).GetTime()) {
			t.Errorf("after a restart: %d entries, dropped %v", len(r.GetChanges()), r.GetDropped())
		}
		if dropped := a.List(&request{Since: entry("", 10).GetTime()}).GetDropped(); len(dropped) > 0 {
			t.Errorf("a complete period has dropped %v", dropped)
		}
		db.rows = 0
		a.Add(entry(Publish, 2*maxEntries))
		if size := synchronize(t, a, b); size > 16<<10 || db.rows != 2 {
			t.Errorf("one change cost %d bytes and %d rows", size, db.rows)
		}
	})
}

func TestLargeEntriesConvergeWithinTheByteLimit(t *testing.T) {
	t.Parallel()
	logs := []*Log{open(t, &tabletest.DB{}), open(t, &tabletest.DB{})}
	for n := range 40 {
		c := entry(Import, n)
		c.Detail = strings.Repeat("x", (n%4)*300_000)
		logs[n%3%2].Add(c)
	}
	synchronize(t, logs[0], logs[1])
	if size := logs[0].kinds[Import].bytes; size <= maxBytes || size > maxBytes+maxEntrySize {
		t.Errorf("the list has %d bytes", size)
	}
}

func TestSyncEndsWithANodeThatKeepsNothing(t *testing.T) {
	t.Parallel()
	l, steps := open(t, &tabletest.DB{}), 0
	fill(l, Purge, 0, 3)
	err := l.Sync(t.Context(), &ringmodv1.ChangeSync{}, func(in *ringmodv1.ChangeSync) (*ringmodv1.ChangeSync, error) {
		if steps++; steps > 5 {
			return nil, errors.New("too many steps")
		}
		in.Changes = nil
		return open(t, &tabletest.DB{}).Reply(t.Context(), in), nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestEntryIsSavedOnceAHungDiskRecovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		db := &faultyDB{before: func() error { return <-results }}
		l := open(t, db)
		if !l.Reply(t.Context(), &ringmodv1.ChangeSync{Changes: []*change{entry(Purge, 1)}}).GetUnsaved() {
			t.Error("a hung disk confirmed the entry")
		}
		results <- errors.New("the disk is full")
		close(results)
		if err := l.Save(t.Context()); err != nil || len(open(t, db).List(&request{}).GetChanges()) != 1 {
			t.Errorf("the entry was not saved: %v", err)
		}
	})
}

func TestListFiltersAndCombinesEntries(t *testing.T) {
	t.Parallel()
	l := open(t, &tabletest.DB{})
	for i, c := range []*change{
		{Kind: Purge, Subject: "a.test/...", Event: 7, Inferred: true},
		{Kind: Purge, Subject: "a.test/...", Event: 7, Actor: &ringmodv1.Actor{Name: "Kim", Id: "one"}},
		{Kind: Purge, Subject: "b.test/!m/@v/v1.0.0.zip", Actor: &ringmodv1.Actor{Name: "Kim", Id: "two"}},
		{Kind: Import, Command: 9, Items: []*item{{Type: "version", Name: "a.test/m@v1.0.0"}}},
		{Kind: Import, Command: 9, Items: []*item{{Type: "version", Name: "c.test/m@v1.0.0"}}},
		{Kind: Settings, Items: []*item{{Type: "token", Name: "ci"}, {Type: "rule", Name: "x.test,c.test <v2.0.0"}}},
		{Kind: Join, Subject: "n1", Event: 8, Inferred: true},
		{Kind: Join, Subject: "n1", Event: 8, Inferred: true},
	} {
		c.Id, c.Time = uint64(i+1), entry("", i+1).GetTime()
		l.Add(c)
	}
	for req, want := range map[*request]string{
		{}:                              "[7 6 4 3 2]",
		{PageSize: 2}:                   "[7 6 4 3 2]",
		{Subject: "a.test/m"}:           "[4 2]",
		{Subject: "a.test/m@v1.1.0"}:    "[2]",
		{Subject: "a.tester/m"}:         "[]",
		{Subject: "b.test/M@v1.0.0"}:    "[3]",
		{Subject: "c.test/m"}:           "[6 5]",
		{Subject: "ci"}:                 "[6]",
		{Subject: "n1"}:                 "[7]",
		{By: "kim"}:                     "[3 2]",
		{By: "one"}:                     "[2]",
		{Kinds: []string{Join, Import}}: "[7 4]",
		{Since: entry("", 6).GetTime()}: "[7 6]",
	} {
		var ids []uint64
		for more := true; more; more = req.GetPageToken() != "" {
			r := l.List(req)
			ids = append(ids, sliceutil.Map(r.GetChanges(), (*change).GetId)...)
			req.PageToken = r.GetNextPageToken()
		}
		if fmt.Sprint(ids) != want {
			t.Errorf("%v: got %v, want %s", req, ids, want)
		}
	}
	if got := Who(l.List(&request{By: "one"}).GetChanges()[0].GetActor()); got != "Kim [one] (unverified)" {
		t.Errorf("one of two people with the same name is %q", got)
	}
}

func TestRevisionNamesWhatChangedWithoutSecrets(t *testing.T) {
	t.Parallel()
	before := &ringmodv1.SettingsRevision{
		Tokens: "old sha256:1 *\nci sha256:2 *\nsame sha256:3 *\nsign-in oidc:https://a.test web-secret=one\nblock email=a@a.test\n",
		Rules:  "rules: [{modules: a.test, deny: bad}, {modules: b.test, min-age: 1d}]",
	}
	after := &ringmodv1.SettingsRevision{
		Tokens: "same sha256:3 *\nci sha256:4 *\nblock sha256:5 *\nsign-in oidc:https://a.test web-secret=two\nblock email=a@a.test,b@a.test\n",
		Rules:  "rules: [{modules: b.test, min-age: 2d}]",
	}
	const want = "removed token old; changed token ci, sign-in; added block b@a.test; added token block; removed rule a.test; changed rule b.test"
	if got := Describe(OfRevision(before, after), 100); got != want {
		t.Errorf("got %q", got)
	}
}

func TestEachOfTwentyThousandRevokedTokensIsFound(t *testing.T) {
	t.Parallel()
	var file strings.Builder
	for n := range 20_000 {
		fmt.Fprintf(&file, "build-agent-%d sha256:1 *\n", n)
	}
	l, c := open(t, &tabletest.DB{}), &change{Kind: Settings, Items: DiffTokens(file.String(), "")}
	Complete(c)
	l.Add(c)
	if got := l.List(&request{Subject: "build-agent-9999"}).GetChanges(); len(got) != 1 || Describe(got[0], 5) != "removed token build-agent-9999; and 19999 more" {
		t.Errorf("got %.200v", got)
	}
}

func FuzzAnyTextCanBeRecordedAndUsedAsAFilter(f *testing.F) {
	f.Add("a.test/!m/@v/\xff\x1b", "7d")
	f.Add("block email=a,\n\n", "2026-05-31")
	f.Fuzz(func(t *testing.T, text, since string) {
		l, c := open(t, &tabletest.DB{}), &change{Kind: Purge, Subject: text, Reason: text, Items: DiffTokens(text, since)}
		Complete(c)
		l.Add(c)
		req, _ := NewRequest(text, text, since, nil)
		l.List(req)
		if err := l.write(); err != nil || len(l.List(&request{Subject: c.GetSubject()}).GetChanges()) != 1 {
			t.Errorf("the entry is lost: %v", err)
		}
	})
}

// BenchmarkFullList has as many entries of every kind as a list can have.
func BenchmarkFullList(b *testing.B) {
	ours, theirs := open(b, &tabletest.DB{}), open(b, &tabletest.DB{})
	for _, kind := range Kinds() {
		fill(ours, kind, 0, maxEntries)
	}
	b.Logf("an empty node catches up with %d bytes", synchronize(b, theirs, ours))
	b.Run("sync-one", func(b *testing.B) {
		for n := maxEntries; b.Loop(); n++ {
			ours.Add(entry(Publish, n))
			b.ReportMetric(float64(synchronize(b, ours, theirs)), "sent-B/op")
		}
	})
	for name, req := range map[string]*request{"page": {PageSize: 100}, "module": OfModule("example.com/m7")} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				ours.List(req)
			}
		})
	}
}

func TestPastedModuleNamesAreNormalizedOrRefused(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]string{
		"https://github.com/spf13/pflag": "github.com/spf13/pflag",
		"github.com/spf13/...":           "github.com/spf13/...",
		"github.com/spf13/pflag@1.0.5":   "",
		"dev@example.com":                "dev@example.com",
	} {
		if req, err := NewRequest(typed, "", "", nil); req.GetSubject() != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", typed, req.GetSubject(), err, want)
		}
	}
}
