package document

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
)

// purgedAt is a cluster without other files, in which every version was last purged at a time.
type purgedAt struct {
	fallbackCluster

	at time.Time
}

func (p purgedAt) PurgeTime(module.Version) time.Time { return p.at }

func TestProvisionalCopyStandsInOnlyForAFailingSourceAndIsNotStored(t *testing.T) {
	t.Parallel()
	mod, fetched := target.MustParse("example.com/m/@v/v1.1.0.mod"), time.Now().Add(-time.Hour)
	for name, tt := range map[string]struct {
		reason             cacheapi.Reason
		purged             time.Time
		list               string // of now
		downloaded, served bool
	}{
		"outage":           {reason: cacheapi.Broken, served: true},
		"timeout":          {reason: cacheapi.Slow, served: true},
		"earlier purge":    {reason: cacheapi.Broken, purged: fetched.Add(-time.Minute), served: true},
		"later purge":      {reason: cacheapi.Broken, purged: fetched.Add(time.Minute)},
		"deleted tag":      {reason: cacheapi.NotFound},
		"listed tag":       {reason: cacheapi.Broken, list: "v1.1.0\n", served: true},
		"unlisted tag":     {reason: cacheapi.Broken, list: "v1.0.0\n"},
		"wrong content":    {reason: cacheapi.Mismatch},
		"the zip is known": {reason: cacheapi.Broken, downloaded: true},
	} {
		d := newDocuments(t, unreachableUpstream{}, nil)
		d.Files.Private, d.Regions = "example.com", purgedAt{at: tt.purged}
		copyName, _ := target.ForProvisional(mod.Module())
		if err := d.saveProvisional(t.Context(), copyName, provisionalCopy{Version: mod.Version, Mod: []byte("module example.com/m\n")}, fetched); err != nil {
			t.Fatal(err)
		}
		if tt.list != "" {
			putDocument(t, d, "example.com/m/@v/list", tt.list, 0)
		}
		if tt.downloaded {
			storetest.Put(t, d.Files.Store, "example.com/m/@v/v1.1.0.zip", "", "")
		}
		failure := &cacheapi.Error{Reason: tt.reason}
		obj, err := d.OrProvisional(failWith(failure))(t.Context(), cacheapi.Request{Target: mod})
		if tt.served && (err != nil || !obj.Unverified) {
			t.Errorf("%s: got %+v, %v; want a copy that nobody may cache", name, obj, err)
		}
		if !tt.served && !errors.Is(err, failure) {
			t.Errorf("%s: got %+v, %v; want the source's error", name, obj, err)
		}
		if d.Files.Has(t.Context(), mod) {
			t.Errorf("%s: the file has been stored", name)
		}
	}
}

// withOneVersion is a cluster that has v1.0.0 of every module.
type withOneVersion struct{ purgedAt }

func (withOneVersion) Indexed(string) ([]string, bool) { return []string{"v1.0.0"}, true }

// countedHangs counts the checks of a source that does not hang.
type countedHangs struct {
	fakeHangs

	checks atomic.Int64
}

func (h *countedHangs) Check(context.Context, target.Target) bool {
	h.checks.Add(1)
	return false
}

func TestSourceIsCheckedWhileAClientWaitsButNotWhileBackgroundWorkDoes(t *testing.T) {
	t.Parallel()
	inTurn := func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		time.Sleep(time.Minute)
		return objectOf("module example.com/m\n"), nil
	}
	for _, background := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d, hangs := newDocuments(t, unreachableUpstream{}, nil), new(countedHangs)
			d.Files.Private, d.Hangs, d.Regions = "example.com", hangs, withOneVersion{}
			req := cacheapi.Request{Target: target.MustParse("example.com/m/@v/v1.1.0.mod")}
			if background {
				req.Purpose = purpose.Completion
			}
			if _, err := d.OrProvisional(inTurn)(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			if checks := hangs.checks.Load(); (checks == 0) != background {
				t.Errorf("background %t: got %d checks", background, checks)
			}
		})
	}
}

func TestOnlyVersionsWithAZipAreAddedToAList(t *testing.T) {
	t.Parallel()
	local := resolve.Inventory{"v1.0.0": resolve.Complete, "v1.1.0": resolve.Zip, "v1.2.0": resolve.Info | resolve.Mod, "v0.0.0-20200101000000-abcdefabcdef": resolve.Complete}
	if got := string(withLocal([]byte("v1.0.0 2020-01-01T00:00:00Z"), local)); got != "v1.0.0 2020-01-01T00:00:00Z\nv1.1.0\n" {
		t.Errorf("got %q", got)
	}
}

func TestSourcesListReplacesASourcelessOneAndIsSavedUnchanged(t *testing.T) {
	t.Parallel()
	d, list := documentsWithVersion(t), target.MustParse("example.com/m/@v/list")
	fromYesterday := decode(store.Document{Body: []byte("v1.0.0\n"), Fetched: time.Now().Add(-24 * time.Hour)})
	for _, step := range []struct {
		saved  document
		origin origin
		want   string
	}{
		{newSourceless([]byte("v1.5.0\n")), sourceless, "v1.5.0\n"},
		{newSourceless([]byte("v1.6.0\n")), sourceless, "v1.6.0\nv1.5.0\n"},
		{fromYesterday, fromSource, "v1.0.0\n"},
		{newSourceless([]byte("v1.7.0\n")), fromSource, "v1.0.0\n"},
	} {
		d.save(t.Context(), list, step.saved)
		if got := d.stored(t.Context(), list); got.origin != step.origin || string(got.Body) != step.want {
			t.Errorf("after saving %q: got %q of origin %d", step.saved.Body, got.Body, got.origin)
		}
	}
	obj, err := d.Get(t.Context(), cacheapi.Request{Target: list})
	if got, _ := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText); string(got) != "v1.0.0\n"+onDisk+"\n" || string(d.stored(t.Context(), list).Body) != "v1.0.0\n" {
		t.Errorf("a client got %q, %v, and the node has %q", got, err, d.stored(t.Context(), list).Body)
	}
}
