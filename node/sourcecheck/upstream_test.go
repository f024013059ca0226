package sourcecheck

import (
	"context"
	"io"
	"io/fs"
	"net/url"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/privateguard"
)

// fakeUpstream counts requests, and responds to each with the same body or error.
type fakeUpstream struct {
	upstream.Source

	body     []byte
	err      error
	requests int
}

func (u *fakeUpstream) respond() (*upstream.Response, error) {
	u.requests++
	return &upstream.Response{Body: cacheapi.NewBytesBody(u.body)}, u.err
}

func (*fakeUpstream) Offline() bool { return false }

func (u *fakeUpstream) Fetch(context.Context, target.Target, upstream.Validators, cacheapi.Options) (*upstream.Response, error) {
	return u.respond()
}

func (u *fakeUpstream) FetchSumdb(context.Context, target.Target, *url.URL, cacheapi.Options) (*upstream.Response, error) {
	return u.respond()
}

func (u *fakeUpstream) FetchSumdbFrom(context.Context, target.Target, *url.URL, cacheapi.Options) (*upstream.Response, error) {
	return u.respond()
}

func (u *fakeUpstream) FetchListed(context.Context, target.Target, cacheapi.Options) (*upstream.Response, bool, error) {
	u.requests++
	return nil, false, u.err
}

func (u *fakeUpstream) Refs(context.Context, string, string, cacheapi.Options) (map[string]string, error) {
	u.requests++
	return nil, u.err
}

func TestModuleThatIsPrivateOnlyOnOtherNodesNeverReachesUpstream(t *testing.T) {
	t.Parallel()
	private := privacy.New("")
	private.Learn("corp.test")
	private.SetReady()
	for path, want := range map[string]int{"corp.test/m": 0, "public.test/m": 5} {
		ctx, u := t.Context(), &fakeUpstream{}
		g := &Guarded{Source: u, Guard: privateguard.Guard{Private: private}}
		list, lookup := target.MustParse(path+"/@v/list"), target.MustParse("sumdb/sum.test/lookup/"+path+"@v1.0.0")
		_, _ = g.Fetch(ctx, list, upstream.Validators{}, cacheapi.Options{})
		_, _ = g.FetchSumdb(ctx, lookup, nil, cacheapi.Options{Purpose: purpose.Import, Import: &cacheapi.Import{}})
		_, _ = g.FetchSumdbFrom(ctx, lookup, nil, cacheapi.Options{})
		_, _, _ = g.FetchListed(ctx, list, cacheapi.Options{})
		_, _ = g.Refs(ctx, path, "", cacheapi.Options{})
		if u.requests != want {
			t.Errorf("%s: got %d requests, want %d", path, u.requests, want)
		}
	}
}

func TestUncachedZipMustBeValidAndUnlessPrivateMatchTheChecksumDatabase(t *testing.T) {
	t.Parallel()
	m := upstreamtest.Module{Path: "a.test/m", Version: "v1.0.0"}
	server := upstreamtest.New(t, m)
	spec, err := sumdb.ParseSpec(server.SumdbKey() + " " + server.SumdbURL())
	if err != nil {
		t.Fatal(err)
	}
	client, err := upstream.New(upstream.Config{List: server.URL, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	mem := storetest.NewDisk(t)
	files := &node.ChecksumFiles{Store: mem, Documents: mem, Writes: local.NewWriteBehind(mem, nil)}
	db, err := sumdb.New(sumdb.Config{Spec: spec, Fetch: sumdb.Remote{Upstream: client, Spec: spec}.Read, Files: files, Heads: files})
	if err != nil {
		t.Fatal(err)
	}
	m.Files = map[string]string{"added.go": ""}
	changed, err := m.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		zip     []byte
		private string
		want    bool
	}{
		"original":  {server.Zip(m.Path, m.Version), "", true},
		"changed":   {changed, "", false},
		"private":   {changed, "a.test", true},
		"malformed": {[]byte("<html>"), "a.test", false},
	} {
		u, read := Uncached{&fakeUpstream{body: tt.zip}, []*sumdb.DB{db}, tt.private}, false
		err := u.Zip(t.Context(), m.Path, m.Version, func(io.ReaderAt, int64) error { read = true; return nil })
		if read != tt.want || (err == nil) != tt.want {
			t.Errorf("%s: read = %t, %v", name, read, err)
		}
	}
}

func TestOnlyNotFoundShowsThatTheProxiesLackAModule(t *testing.T) {
	t.Parallel()
	for reason, want := range map[cacheapi.Reason]bool{cacheapi.NotFound: true, cacheapi.Gone: true, cacheapi.Broken: false, cacheapi.Slow: false, cacheapi.Denied: false, cacheapi.NotCached: false} {
		v := NewVCS(nil, nil, func() upstream.Source { return &fakeUpstream{err: &cacheapi.Error{Reason: reason}} }, nil, nil)
		for range 2 {
			if proxied := v.isProxied(t.Context(), "a.test/m"); proxied || v.isOnlyInRepository("a.test/m") != want {
				t.Errorf("after %v: proxied = %t, only in its repository = %t", reason, proxied, v.isOnlyInRepository("a.test/m"))
			}
		}
	}
}

func TestChecksumFileIsAbsentOfflineOnlyIfTheArchiveLacksIt(t *testing.T) {
	t.Parallel()
	for archiveErr, absent := range map[error]bool{nil: true, fs.ErrPermission: false} {
		synctest.Test(t, func(t *testing.T) {
			empty, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			faulty := &archivetest.Moody{Store: empty}
			faulty.Is(func(string, string) error { return archiveErr })
			offline := sumdb.Remote{Upstream: &fakeUpstream{err: &cacheapi.Error{Reason: cacheapi.NotCached}}}
			fetch := WithArchive(offline.Read, archiver.New(archiver.Config{Archive: faulty, Tables: storetest.NewDisk(t).Tables(), Purges: purge.NewSet()}))
			_, err = fetch(t.Context(), target.MustParse("sumdb/sum.test/lookup/a.test/m@v1.0.0"), cacheapi.Options{})
			if err == nil || cacheapi.ReasonOf(err).Absent() != absent {
				t.Errorf("archive error %v: got %v", archiveErr, err)
			}
		})
	}
}

func TestOnlyTheAbsenceOfARequestedFileIsExamined(t *testing.T) {
	t.Parallel()
	private := privacy.New("")
	private.SetReady()
	for name, tt := range map[string]struct {
		options cacheapi.Options
		reason  cacheapi.Reason
		want    bool
	}{
		"requested":  {cacheapi.Options{}, cacheapi.NotFound, true},
		"failure":    {cacheapi.Options{}, cacheapi.Broken, false},
		"import":     {cacheapi.Options{Purpose: purpose.Import, Import: &cacheapi.Import{}}, cacheapi.NotFound, false},
		"completion": {cacheapi.Options{Purpose: purpose.Completion}, cacheapi.NotFound, false},
	} {
		got := false
		m := &Missing{SeemsEmpty: func(string) bool {
			got = true
			return false
		}}
		g := Guarded{Source: &fakeUpstream{err: &cacheapi.Error{Reason: tt.reason, Source: "proxy"}}, Guard: privateguard.Guard{Private: private}, Missing: m}
		_, _ = g.Fetch(t.Context(), target.MustParse("a.test/m/@v/list"), upstream.Validators{}, tt.options)
		if got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
