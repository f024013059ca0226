package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// These versions are imported or deleted, so that the cluster's lists differ from upstream's. Each
// is the newest version of its module.
var (
	unknownImport  = retiredFamily.version(0, 0)  // upstream lacks the module
	unlistedImport = upstreamFamily.version(0, 1) // upstream has only the previous version
	deletedTag     = upstreamFamily.version(1, 1)
)

// imported is an acknowledged import.
type imported struct {
	version module.Version
	region  string
}

// listing is the response of a gateway for a list or @latest.
type listing struct {
	gateway  *machine
	versions []string // empty for a 404
	detail   string
}

func (w *regionWorld) populateLists() {
	for _, m := range []module.Version{upstreamFamily.version(0, 0), upstreamFamily.version(1, 0), deletedTag} {
		w.ledger.tag(m, 0)
	}
}

// beginChange records that a module's list is changing, which suspends the checks of that list.
// Call done when the change is complete.
func (w *regionWorld) beginChange(path string) (done func()) {
	set := func(at time.Time) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.changed[path] = at
	}
	set(time.Now().Add(time.Hour))
	return func() { set(time.Now()) }
}

func (w *regionWorld) importVersion(node *machine, m module.Version) {
	w.users.Go(func() {
		defer w.beginChange(m.Path)()
		files, results := w.ledger.beginUpload("import", m, 0), map[string]*ringmodv1.ImportResponse{}
		err := w.admin(node, func(ctx context.Context, client ringmodv1.AdminServiceClient) error {
			stream, err := client.Import(ctx)
			if err != nil {
				return err
			}
			return sendFiles(stream, files, results)
		})
		if err == nil && !slices.ContainsFunc(files, func(u *upload) bool {
			result := results[u.target.String()]
			return result == nil || result.GetError() != nil
		}) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.imports = append(w.imports, &imported{m, node.region})
		}
	})
}

// useTag requests the files of deletedTag and the version list of its module, in the background.
func (w *regionWorld) useTag(gw *machine) {
	w.users.Go(func() {
		defer w.beginChange(deletedTag.Path)()
		for _, t := range append([]target.Target{listOf(deletedTag.Path)}, filesOf(deletedTag)...) {
			w.request(gw.host, w.clients.client(gw), t.String(), nil)
		}
	})
}

func (w *regionWorld) deleteTag() {
	defer w.beginChange(deletedTag.Path)()
	w.ledger.untag(deletedTag)
}

// watchLists compares the gateways' responses for the changed modules periodically, and once more
// when the run ends.
func (w *regionWorld) watchLists() {
	for running := true; running; {
		running = w.wait(35 * time.Second)
		w.journal.mu.Lock()
		gateways := w.journal.gateways
		w.journal.mu.Unlock()
		for _, m := range []module.Version{unknownImport, unlistedImport, deletedTag} {
			w.mu.Lock()
			_, changed := w.changed[m.Path]
			w.mu.Unlock()
			if changed {
				w.users.Go(func() { w.compareLists(gateways, listOf(m.Path), !running) })
				w.users.Go(func() { w.compareLists(gateways, target.MustParse(m.Path+"/@latest"), !running) })
			}
		}
	}
}

// compareLists checks invariant R7: all gateways return the same versions for t, including imported
// ones. It skips the comparison if the list or the cluster has changed recently. Failures and stale
// responses are ignored, except in the run's last comparison.
func (w *regionWorld) compareLists(gateways []*machine, t target.Target, last bool) {
	began := time.Now()
	all := w.listings(gateways, t, last)
	w.mu.Lock()
	recent, want := w.changed[t.Path].After(began.Add(-negativeTTL)), ""
	for _, i := range w.imports {
		if i.version.Path == t.Path && !w.lost[i.region] {
			want = i.version.Version
		}
	}
	w.mu.Unlock()
	w.journal.mu.Lock()
	connected := w.journal.always(began.Add(-negativeTTL), time.Now(), epoch.healthy) && w.journal.disturbances(began.Add(-negativeTTL), time.Now()) == 0
	w.journal.mu.Unlock()
	if recent || !connected {
		return
	}
	for _, l := range all {
		switch {
		case want != "" && !slices.Contains(l.versions, want):
			w.violate("R7", "%s %s: %s, without the imported %s", w.journal.at(began), t, l, want)
		case !slices.Equal(l.versions, all[0].versions):
			w.violate("R7", "%s %s: %s, but %s", w.journal.at(began), t, l, all[0])
		}
	}
}

func (l listing) String() string {
	return fmt.Sprintf("%s in %s returns %v [%s]", l.gateway.id, l.gateway.region, l.versions, l.detail)
}

// listings requests a list or @latest from all running gateways concurrently.
func (w *regionWorld) listings(gateways []*machine, t target.Target, last bool) []listing {
	all := make([]listing, len(gateways))
	var requests sync.WaitGroup
	for i, gw := range gateways {
		if !w.journal.current().up(gw.id) {
			continue
		}
		requests.Go(func() {
			status, body, detail := w.request(gw.host, w.clients.client(gw), t.String(), nil)
			var info struct{ Version string }
			switch {
			case status != http.StatusOK && status != http.StatusNotFound:
				if last {
					w.violate("R7", "%s returns %d for %s after healing [%s]", gw.id, status, t, detail)
				}
			case strings.Contains(detail, "fwd=stale") && !last:
			case status == http.StatusNotFound:
				all[i] = listing{gw, nil, detail}
			case json.Unmarshal(body, &info) == nil:
				all[i] = listing{gw, []string{info.Version}, detail}
			default:
				all[i] = listing{gw, strings.Fields(string(body)), detail}
			}
		})
	}
	requests.Wait()
	return slices.DeleteFunc(all, func(l listing) bool { return l.gateway == nil })
}

// checkImports checks that every running gateway serves the imported versions, unless they were
// imported in a region that was lost.
func (w *regionWorld) checkImports() {
	for _, i := range w.imports {
		for _, gw := range w.gatewaysUp() {
			if w.lost[i.region] {
				continue
			}
			for _, t := range filesOf(i.version) {
				if status, body, detail := w.request(gw.host, w.clients.client(gw), t.String(), nil); variantOf(t, body) != 0 {
					w.violate("R7", "%s returns %d for %s, which was imported in %s [%s]", gw.id, status, t, i.region, detail)
				}
			}
		}
	}
}
