package document

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	parentZip   = "example.com/m/@v/v1.0.0.zip"
	packageInfo = "example.com/m/dir/@v/v1.0.0.info"
	packageList = "example.com/m/dir/@v/list"
)

// zipWithPackage returns the content of parentZip.
func zipWithPackage(t *testing.T) string {
	t.Helper()
	var data bytes.Buffer
	w := zip.NewWriter(&data)
	_, err := w.Create("example.com/m@v1.0.0/dir/a.go")
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return data.String()
}

func objectOf(data string) *cacheapi.Object {
	return &cacheapi.Object{Size: int64(len(data)), Body: cacheapi.NewBytesBody([]byte(data))}
}

func failWith(err error) getter {
	return func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return nil, err }
}

func putDocument(t *testing.T, d *Documents, name, body string, age time.Duration) {
	t.Helper()
	if err := d.Store.PutDocument(name, store.Document{Body: []byte(body), Fetched: time.Now().Add(-age)}); err != nil {
		t.Fatal(err)
	}
}

type allPurged struct{ noPurges }

func (allPurged) Check(string) error                { return fallbackCauses["purged"] }
func (allPurged) CheckVersion(module.Version) error { return fallbackCauses["purged"] }

func TestParentsAreFetchedOnlyIfASourceLacksThePathAndNoPrivateNameLeaks(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		private      string
		partlyAbsent bool
		purges       Purges
		fetched      bool
	}{
		"public path":                     {"", true, noPurges{}, true},
		"private parent":                  {"example.com/m", true, noPurges{}, true},
		"public parent of a private path": {"example.com/m/dir", true, noPurges{}, false},
		"every source has failed":         {"", false, noPurges{}, false},
		"purged parent":                   {"", true, allPurged{}, false},
	} {
		d, fetched := newDocuments(t, unreachableUpstream{}, nil), false
		d.Files.Private, d.Purges = tt.private, tt.purges
		d.Object = func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			fetched = true
			if req.Target.Kind == target.Zip {
				return objectOf(zipWithPackage(t)), nil
			}
			return objectOf(`{"Version":"v1.0.0"}`), nil
		}
		e := d.evidence(t.Context(), target.MustParse(packageInfo), &cacheapi.Error{Reason: cacheapi.Broken, PartlyAbsent: tt.partlyAbsent})
		if fetched != tt.fetched || e.Path.IsPackage() != tt.fetched {
			t.Errorf("%s: fetched = %t, package = %t, want %t", name, fetched, e.Path.IsPackage(), tt.fetched)
		}
	}
}

func TestDirectoryOfAStoredZipIsAPackageUnlessItMayBeAModule(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		prepare func(*Documents)
		want    bool
	}{
		"nothing else is known": {func(*Documents) {}, true},
		"empty list":            {func(d *Documents) { putDocument(t, d, packageList, "", 0) }, true},
		"listed":                {func(d *Documents) { putDocument(t, d, packageList, "v0.1.0\n", 0) }, false},
		"cached":                {func(d *Documents) { storetest.Put(t, d.Files.Store, "example.com/m/dir/@v/v0.1.0.mod", "", "") }, false},
		"indexed":               {func(d *Documents) { d.Regions = fallbackCluster{c: fallbackCase{cluster: "version"}} }, false},
		"archived":              {func(d *Documents) { d.Routes.Archive = fallbackArchive{state: "version"} }, false},
		"archive down":          {func(d *Documents) { d.Routes.Archive = fallbackArchive{state: "down"} }, false},
		"never archived":        {func(d *Documents) { d.Routes.Archive = fallbackArchive{state: "down, empty catalogs"} }, true},
		"purged parent":         {func(d *Documents) { d.Purges = allPurged{} }, false},
		"on another node": {func(d *Documents) {
			d.Inventories = func(context.Context, string, bool) (resolve.Inventory, bool) {
				return resolve.CompleteInventory("v0.1.0"), true
			}
		}, false},
	} {
		d, info := newDocuments(t, unreachableUpstream{}, nil), target.MustParse(packageInfo)
		storetest.Put(t, d.Files.Store, parentZip, zipWithPackage(t), "")
		tt.prepare(d)
		if got := d.evidence(t.Context(), info, errHanging).Path.IsPackage(); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
		for accepted, want := range map[string]bool{"example.com/m": tt.want, "example.com": false} {
			if got := d.Examine(t.Context(), info, func(_ context.Context, parent string) bool { return parent == accepted }).IsPackage(); got != want {
				t.Errorf("%s, accepting %s: got %t, want %t", name, accepted, got, want)
			}
		}
	}
}

func TestModuleWasListedOnlyIfItsSourceNamedAVersion(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		list string
		age  time.Duration
		want bool
	}{{"v1.0.0\n", time.Hour, true}, {"", time.Hour, false}, {"v1.0.0\n", sourcelessAge, false}} {
		d := newDocuments(t, unreachableUpstream{}, nil)
		putDocument(t, d, packageList, tt.list, tt.age)
		if got := d.WasListed(t.Context(), "example.com/m/dir"); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

func TestModuleWasListedIfOnlyAnotherRegionHasItsList(t *testing.T) {
	t.Parallel()
	d := documentsWithVersion(t)
	d.Regions = remoteList{body: onDisk + "\n"}
	if !d.WasListed(t.Context(), "example.com/m") {
		t.Error("got false")
	}
}

// parentArchive has only the version of parentZip.
type parentArchive struct {
	fallbackArchive

	zip string
}

func (parentArchive) ReadText(_ context.Context, t target.Target, _ time.Time, _ bool) ([]byte, error) {
	if t.Path != "example.com/m" {
		return nil, fs.ErrNotExist
	}
	return []byte("v1.0.0\n"), nil
}

func (a parentArchive) Open(context.Context, target.Target, bool) (*cacheapi.Object, error) {
	return objectOf(a.zip), nil
}

func TestOnlyTheDirectoriesOfAnArchivedParentArePackages(t *testing.T) {
	t.Parallel()
	d := newDocuments(t, unreachableUpstream{}, parentArchive{zip: zipWithPackage(t)})
	for file, want := range map[string]bool{packageList: true, "example.com/m/other/@v/list": false} {
		if got := d.evidence(t.Context(), target.MustParse(file), errHanging).Path.IsPackage(); got != want {
			t.Errorf("%s: got %t, want %t", file, got, want)
		}
	}
}

func TestCanceledSearchDoesNotShowThatAPathIsNoModule(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := newDocuments(t, unreachableUpstream{}, nil).isModule(ctx, target.MustParse(packageList)); got != absence.Unanswered {
		t.Errorf("got answer %d", got)
	}
}

// parentHolders is a cluster whose index has only parentZip. A node's copy is unreadable if it is empty.
type parentHolders struct {
	Regions

	copies map[string]string
}

func (parentHolders) Indexed(path string) ([]string, bool) {
	return map[string][]string{"example.com/m": {"v1.0.0"}}[path], true
}

func (h parentHolders) Holdings(context.Context, bool, ...target.Target) (map[string][]*ringmodv1.Holding, error) {
	all := map[string][]*ringmodv1.Holding{}
	for node := range h.copies {
		all[node] = []*ringmodv1.Holding{{Copy: &ringmodv1.Copy{}}}
	}
	return all, cacheapi.UnreachableCopy()
}

func (h parentHolders) Peek(ctx context.Context, node string, t target.Target) (*cacheapi.Object, error) {
	return peerWithZip{zip: h.copies[node]}.Peek(ctx, t)
}

type peerWithZip struct {
	route.Peers

	zip string
}

func (p peerWithZip) Peek(context.Context, target.Target) (*cacheapi.Object, error) {
	if p.zip == "" {
		return nil, fs.ErrNotExist
	}
	return objectOf(p.zip), nil
}

func TestOneReadableCopyOfTheParentOnAnyNodeShowsAPackage(t *testing.T) {
	t.Parallel()
	for holder, want := range map[string]bool{"self": true, "peer": true, "far": true, "none": false} {
		d, zips := newDocuments(t, unreachableUpstream{}, nil), map[string]string{holder: zipWithPackage(t)}
		d.Routes.Peers, d.Regions = peerWithZip{zip: zips["peer"]}, parentHolders{copies: map[string]string{"far": zips["far"], "a": "", "b": ""}}
		if holder == "self" {
			storetest.Put(t, d.Files.Store, parentZip, zips[holder], "")
		}
		if got := d.evidence(t.Context(), target.MustParse(packageInfo), errHanging).Path.IsPackage(); got != want {
			t.Errorf("copy on %s: got %t, want %t", holder, got, want)
		}
		if !d.IsStored("example.com/m") || d.IsStored("example.com/m/dir") {
			t.Error("IsStored contradicts the index")
		}
	}
}

func TestDirectoryOfAnEarlierVersionCountsOnlyAfterTheSourceHasFailed(t *testing.T) {
	t.Parallel()
	d, list := documentsWithVersion(t), target.MustParse(packageList)
	storetest.Put(t, d.Files.Store, parentZip, zipWithPackage(t), "")
	before := d.Examine(t.Context(), list, func(context.Context, string) bool { return true }).IsPackage()
	if after := d.evidence(t.Context(), list, errHanging).Path.IsPackage(); before || !after {
		t.Errorf("got %t before the failure and %t after it", before, after)
	}
}
