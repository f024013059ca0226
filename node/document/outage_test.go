package document

import (
	"context"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/route"
)

func TestOnlyASourceFailureInAClientsPathLookupBecomesNotFound(t *testing.T) {
	t.Parallel()
	d := newDocuments(t, unreachableUpstream{}, nil)
	storetest.Put(t, d.Files.Store, parentZip, zipWithPackage(t), "")
	info, broken := target.MustParse(packageInfo), cacheapi.Error{Reason: cacheapi.Broken}
	lookup := cacheapi.Request{Target: info}
	for name, tt := range map[string]struct {
		req     cacheapi.Request
		failure cacheapi.Error
		assumed bool
	}{
		"broken source":    {lookup, broken, true},
		"slow source":      {lookup, cacheapi.Error{Reason: cacheapi.Slow}, true},
		"access denied":    {lookup, cacheapi.Error{Reason: cacheapi.Denied}, true},
		"busy source":      {lookup, cacheapi.Error{Reason: cacheapi.Busy, Source: "upstream"}, true},
		"unreachable copy": {lookup, cacheapi.Error{Reason: cacheapi.Busy, PartlyAbsent: true}, true},
		"busy node":        {lookup, cacheapi.Error{Reason: cacheapi.Busy}, false},
		"internal error":   {lookup, cacheapi.Error{}, false},
		"purged":           {lookup, cacheapi.Error{Reason: cacheapi.Purged}, false},
		"peek":             {cacheapi.Request{Target: info, Mode: cacheapi.Peek}, broken, false},
		"wrong content":    {lookup, cacheapi.Error{Reason: cacheapi.Mismatch}, false},
		"list":             {cacheapi.Request{Target: target.MustParse(packageList)}, broken, true},
		"other directory":  {cacheapi.Request{Target: target.MustParse("example.com/m/other/@v/list")}, broken, false},
		"download":         {cacheapi.Request{Target: target.MustParse("example.com/m/dir/@v/v1.0.0.zip")}, broken, false},
		"forwarded":        {cacheapi.Request{Target: info, Hops: 1}, broken, false},
		"coordinated":      {cacheapi.Request{Target: info, Mode: cacheapi.Coordinate}, broken, false},
		"cached only":      {cacheapi.Request{Target: info, Mode: cacheapi.OnlyIfCached}, broken, false},
		"prefetch":         {cacheapi.Request{Target: info, Purpose: purpose.Prefetch}, broken, false},
		"import":           {cacheapi.Request{Target: info, Purpose: purpose.Import, Import: &cacheapi.Import{}}, broken, false},
	} {
		want := tt.failure.Reason
		if tt.assumed {
			want = cacheapi.NotFound
		}
		_, err := d.DespiteOutage(t.Context(), tt.req, failWith(&tt.failure))
		if got := cacheapi.Details(err); err == nil || got.Reason != want || got.Assumed != tt.assumed {
			t.Errorf("%s: got %#v, want %v", name, err, want)
		}
	}
}

type fakeHangs struct{ known, found bool }

func (h fakeHangs) Known(context.Context, target.Target) bool { return h.known }
func (h fakeHangs) Check(context.Context, target.Target) bool { return h.found }
func (fakeHangs) ServedStale(target.Target)                   {}

func TestSlowSourceIsAwaitedButAHangingOneOnlyIfTheClientNeedsIt(t *testing.T) {
	t.Parallel()
	const awaited, lastList, timeout = "response of the source", "v0.1.0\n", "upstream_slow"
	slowly := func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
		select {
		case <-time.After(30 * time.Second):
			return objectOf(awaited), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	for file, whileHanging := range map[string]string{
		packageInfo:                     "not_found",
		packageList:                     "not_found",
		"example.com/listed/@v/list":    lastList,
		"example.com/refreshed/@v/list": awaited,
		"example.com/m/@v/list":         timeout, // the stored version need not be the latest
		"example.com/m/@latest":         timeout,
		"example.com/m/@v/v1.1.0.info":  awaited,
		"example.com/m/@v/main.info":    awaited,
		"example.com/@v/v0.1.0.info":    awaited, // above a module, but stored itself
		"example.com/@v/v1.0.0.info":    timeout,
	} {
		for hangs, want := range map[Hangs]string{nil: awaited, fakeHangs{}: awaited, fakeHangs{known: true}: whileHanging, fakeHangs{found: true}: whileHanging} {
			synctest.Test(t, func(t *testing.T) {
				d := newDocuments(t, unreachableUpstream{}, nil)
				d.Hangs, d.IndexedBelow = hangs, func(path string) bool { return path == "example.com" }
				storetest.Put(t, d.Files.Store, parentZip, zipWithPackage(t), "")
				storetest.Put(t, d.Files.Store, "example.com/@v/v0.1.0.zip", "", "")
				putDocument(t, d, "example.com/listed/@v/list", lastList, time.Hour)
				putDocument(t, d, "example.com/refreshed/@v/list", lastList, time.Hour)
				if _, err := d.Jobs.Orders.Give(refresh.Subject{Path: "example.com/refreshed"}); err != nil {
					t.Fatal(err)
				}
				obj, err := d.DespiteOutage(t.Context(), cacheapi.Request{Target: target.MustParse(file)}, slowly)
				got, err := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
				if err != nil {
					got = []byte(cacheapi.ReasonOf(err).String())
				}
				if string(got) != want {
					t.Errorf("%s, hangs %+v: got %q, want %q", file, hangs, got, want)
				}
				time.Sleep(time.Minute) // abandoned requests end
			})
		}
	}
}

func TestStoredVersionsAreListedDuringAnOutageOnlyIfTheSourceHadDroppedTheModule(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		file    string
		earlier cacheapi.Error
		dropped bool
	}{
		{"@v/list", cacheapi.Error{Reason: cacheapi.NotFound}, true},
		{"@v/list", cacheapi.Error{Reason: cacheapi.Gone}, true},
		{"@v/list", cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true}, false},
		{"@v/list", cacheapi.Error{Reason: cacheapi.NotCached}, false},
		{"@latest", cacheapi.Error{Reason: cacheapi.NotFound}, false},
	} {
		d, file := documentsWithVersion(t), target.MustParse("example.com/m/"+tt.file)
		if _, err := d.withoutUpstream(t.Context(), cacheapi.Request{Target: file}, document{}, &tt.earlier); err != nil {
			t.Fatal(err)
		}
		_, err := d.Get(t.Context(), cacheapi.Request{Target: file})
		if (err == nil) != tt.dropped || isDropped(file, &tt.earlier) != tt.dropped {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func documentsWithVersion(t *testing.T) *Documents {
	t.Helper()
	d := newDocuments(t, unreachableUpstream{}, nil)
	d.Object = failWith(fs.ErrNotExist)
	for _, ext := range []string{".info", ".mod", ".zip"} {
		name := "example.com/m/@v/" + onDisk + ext
		storetest.Put(t, d.Files.Store, name, bodyWith(target.MustParse(name), onDisk), "")
	}
	return d
}

func TestOfflineNodeSelectsNoVersionThatAnUnreachableNodeCouldOverrule(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file   string
		others resolve.Inventory
		busy   bool
	}{
		"all nodes up":            {"m/@latest", nil, false},
		"earlier version":         {"m/@latest", resolve.Inventory{"v1.0.0": resolve.Unreachable}, false},
		"later version":           {"m/@latest", resolve.Inventory{"v1.9.0": resolve.Unreachable}, true},
		"only version, by prefix": {"other/@v/v1.info", resolve.Inventory{"v1.9.0": resolve.Unreachable}, true},
		"only version":            {"other/@latest", resolve.Inventory{"v1.9.0": resolve.Unreachable}, true},
		"retractions":             {"m/@latest", resolve.Inventory{"v1.9.0": resolve.UnreachableMod}, true},
		"no index":                {"m/@v/list", resolve.Inventory{resolve.AnyVersion: resolve.Unreachable}, true},
		"no index, prefix query":  {"m/@v/v1.info", resolve.Inventory{resolve.AnyVersion: resolve.Unreachable}, true},
	} {
		d := documentsWithVersion(t)
		d.Inventories = func(context.Context, string, bool) (resolve.Inventory, bool) { return tt.others, true }
		r, err := d.withoutUpstream(t.Context(), cacheapi.Request{Target: target.MustParse("example.com/" + tt.file)}, document{}, fallbackCauses["offline"])
		if busy := cacheapi.ReasonOf(err) == cacheapi.Busy; busy != tt.busy || (!busy && target.VersionOf(r.Body) != onDisk) {
			t.Errorf("%s: got %q, %v", name, r.Body, err)
		}
		if err == nil && r.stale != (tt.others != nil) {
			t.Errorf("%s: got stale = %t", name, r.stale)
		}
	}
}

func TestLatestIsNotGuessedFromAListWithoutTags(t *testing.T) {
	t.Parallel()
	for list, known := range map[string]bool{onDisk + "\n": true, "": false, "v0.0.0-20260102030405-abcdefabcdef\n": false} {
		d := documentsWithVersion(t)
		putDocument(t, d, "example.com/m/@v/list", list, time.Hour)
		if _, err := d.Get(t.Context(), cacheapi.Request{Target: target.MustParse("example.com/m/@latest")}); (err == nil) != known {
			t.Errorf("with the list %q: got %v", list, err)
		}
	}
}

// remoteList is a cluster in which another region has a list that is an hour old.
type remoteList struct {
	Regions

	body string
}

func (remoteList) Indexed(string) ([]string, bool) { return []string{onDisk}, true }

func (r remoteList) Read(context.Context, target.Target) ([]byte, time.Duration, error) {
	return []byte(r.body), time.Hour, nil
}

func TestOnlyAValidListOfAnotherRegionReplacesASourcelessOne(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]bool{onDisk + "\n": true, "<html>": false} {
		d := documentsWithVersion(t)
		d.Regions = remoteList{body: body}
		if got := d.newest(t.Context(), target.MustParse("example.com/m/@v/list"), newSourceless([]byte(onDisk+"\n"))); d.isUsable(got) != want {
			t.Errorf("%q: got %+v", body, got)
		}
	}
}

func TestUnreachableNodesMakeASelectionUncertainOnlyIfStoredFilesDecideIt(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		cause                     string
		archived                  bool
		byVersions, byRetractions bool
	}{
		{"offline", false, true, true},
		{"offline", true, false, true},
		{"not found", false, false, true},
		{"not found", true, false, true},
		{"outage", false, false, false},
		{"not contacted", false, false, false},
	} {
		for file, selects := range map[string]bool{"@v/list": true, "@latest": true, "@v/v1.info": true, "@v/0123456789ab.info": false} {
			f := fallback{req: cacheapi.Request{Target: target.MustParse("example.com/m/" + file)}, cause: fallbackCauses[tt.cause], archive: &route.ArchiveRead{Done: tt.archived}}
			check := func(others resolve.Inventory, want bool) {
				m := documentsWithVersion(t).factsOf(t.Context(), "example.com/m", nil).module(t.Context(), cacheapi.OnlyIfCached, false)
				m.Available.Merge(others)
				if got := f.maySelectWrongVersion(m); got != (want && selects) {
					t.Errorf("%+v, %s, other nodes %v: got %t", tt, file, others, got)
				}
			}
			check(nil, false)
			check(resolve.Inventory{resolve.AnyVersion: resolve.Unreachable}, tt.byVersions)
			check(resolve.Inventory{resolve.AnyVersion: resolve.UnreachableMod}, tt.byVersions)
			check(resolve.Inventory{"v1.9.0": resolve.UnreachableMod}, tt.byRetractions)
		}
	}
}

func TestUnreachableVersionIsListedExceptAmongTheDownloadableOnes(t *testing.T) {
	t.Parallel()
	const own, both = onDisk + "\n", onDisk + "\nv1.9.0\n"
	for _, tt := range []struct {
		scope             cacheapi.Scope
		unreachable, want string
	}{
		{cacheapi.AllVersions, "v1.9.0", both},
		{cacheapi.AllVersions, onDisk, own},
		{cacheapi.AnyFile, "v1.9.0", both},
		{cacheapi.Downloadable, "v1.9.0", own},
		{cacheapi.Downloadable, resolve.AnyVersion, own},
		{cacheapi.AnyFile, resolve.AnyVersion, own},
	} {
		d := documentsWithVersion(t)
		d.Inventories = func(context.Context, string, bool) (resolve.Inventory, bool) {
			return resolve.Inventory{tt.unreachable: resolve.Unreachable}, true
		}
		req := cacheapi.Request{Target: target.MustParse("example.com/m/@v/list"), Scope: tt.scope}
		r, err := d.withoutUpstream(t.Context(), req, document{}, fallbackCauses["offline"])
		if err != nil || string(r.Body) != tt.want || r.stale != (tt.unreachable != onDisk) {
			t.Errorf("%+v: got %q, stale = %t, %v", tt, r.Body, r.stale, err)
		}
	}
}

func infoFrom(vcs, version string) string {
	return `{"Version":"` + version + `","Origin":{"VCS":"` + vcs + `"}}`
}

// originArchive is a parentArchive whose version came from vcs.
type originArchive struct {
	parentArchive

	vcs string
}

func (a originArchive) Text(_ context.Context, t target.Target, _ time.Time) []byte {
	if t.Path != "example.com/m" {
		return nil
	}
	return []byte(infoFrom(a.vcs, "v1.0.0"))
}

func TestOnlyAPackageOfAPublishedModuleStopsWaitingForASlowSource(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		vcs, file string
		delay     time.Duration
		assumed   bool
	}{
		{verify.Published, packageInfo, 3 * time.Second, true},
		{verify.Published, packageInfo, time.Second, false},
		{verify.Published, "example.com/m/other/@v/list", 3 * time.Second, false},
		{"git", packageInfo, 3 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newDocuments(t, unreachableUpstream{}, originArchive{parentArchive{zip: zipWithPackage(t)}, tt.vcs})
			_, err := d.DespiteOutage(t.Context(), cacheapi.Request{Target: target.MustParse(tt.file)}, func(ctx context.Context, _ cacheapi.Request) (*cacheapi.Object, error) {
				return objectOf(""), work.Sleep(ctx, tt.delay)
			})
			if (err != nil) != tt.assumed || cacheapi.Details(err).Assumed != tt.assumed {
				t.Errorf("%+v: got %v", tt, err)
			}
			time.Sleep(time.Minute) // abandoned requests end
		})
	}
}

func TestModuleNeedsNoSourceOnlyIfItsLatestVersionWasPublished(t *testing.T) {
	t.Parallel()
	down := fallbackArchive{state: "down"}
	for name, tt := range map[string]struct {
		archive   route.Archive
		published string
		want      bool
	}{
		"latest in the archive": {originArchive{vcs: verify.Published}, "v0.1.0", true},
		"latest on disk":        {down, "v1.9.0", true},
		"an earlier one":        {down, "v0.1.0", false},
		"no archive":            {nil, "v1.9.0", false},
	} {
		d := documentsWithVersion(t)
		d.Routes.Archive = tt.archive
		storetest.Put(t, d.Files.Store, "example.com/m/@v/"+tt.published+".info", infoFrom(verify.Published, tt.published), "")
		r, err := d.withoutUpstream(t.Context(), cacheapi.Request{Target: target.MustParse("example.com/m/@v/list")}, document{}, errHanging)
		if (err == nil) != tt.want {
			t.Errorf("%s: got %q, %v", name, r.Body, err)
		}
	}
}
