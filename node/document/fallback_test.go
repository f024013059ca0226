package document

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Each place has its own version, so a response shows which places it was built from.
const (
	inStoredDocument = "v1.0.0"
	onDisk           = "v1.1.0"
	inArchive        = "v1.2.0"
	inOtherRegion    = "v1.3.0"
	inRemoteDocument = "v1.4.0"
)

// fallbackCase is one combination of the inputs of withoutUpstream.
type fallbackCase struct{ file, request, cause, stored, disk, archive, cluster string }

func fallbackCases() []fallbackCase {
	cases := []fallbackCase{{}}
	vary := func(set func(*fallbackCase, string), values ...string) {
		cases = slices.Repeat(cases, len(values))
		for i := range cases {
			set(&cases[i], values[i*len(values)/len(cases)])
		}
	}
	vary(func(c *fallbackCase, v string) { c.file = v }, "@v/list", "@latest", "@v/v1.info", "@v/main.info")
	vary(func(c *fallbackCase, v string) { c.request = v }, "fill", "coordinate", "downloadable", "any file")
	vary(func(c *fallbackCase, v string) { c.cause = v }, "not contacted", "outage", "offline", "not found", "purged")
	vary(func(c *fallbackCase, v string) { c.stored = v }, "none", "sourceless", "usable")
	vary(func(c *fallbackCase, v string) { c.disk = v }, "empty", "go.mod", "version")
	vary(func(c *fallbackCase, v string) { c.archive = v }, "empty", "version", "slow", "down", "down, empty catalogs")
	vary(func(c *fallbackCase, v string) { c.cluster = v },
		"none", "unresponsive", "unresponsive region", "unindexed",
		"version", "version, unreadable", "version, list", "version, documents")
	return cases
}

// fallbackResult is a response, or the reason and the source of an error.
type fallbackResult struct {
	body         string
	source       cacheapi.Source
	stale, dated bool

	reason cacheapi.Reason
	blamed string
}

var fallbackCauses = map[string]error{
	"outage":    &cacheapi.Error{Reason: cacheapi.Slow, Source: "cause"},
	"offline":   &cacheapi.Error{Reason: cacheapi.NotCached, Source: "cause"},
	"not found": &cacheapi.Error{Reason: cacheapi.NotFound, Source: "cause"},
	"purged":    &cacheapi.Error{Reason: cacheapi.Purged, Source: "cause"},
}

func TestResponseWithoutUpstreamFollowsTheDecisionTable(t *testing.T) {
	t.Parallel()
	nodes := map[string]*Documents{}
	for disk, files := range map[string][]string{"empty": nil, "go.mod": {".mod"}, "version": {".info", ".mod", ".zip"}} {
		nodes[disk] = newDocuments(t, unreachableUpstream{}, nil)
		for _, ext := range files {
			name := "example.com/m/@v/" + onDisk + ext
			storetest.Put(t, nodes[disk].Files.Store, name, bodyWith(target.MustParse(name), onDisk), "")
		}
	}
	for _, c := range fallbackCases() {
		rows := slices.Concat(c.documentRows(), c.computedRows())
		row := rows[slices.IndexFunc(rows, func(r fallbackRow) bool { return r.applies })]
		if got := c.run(t, nodes[c.disk]); got != row.want {
			t.Fatalf("%+v: %s:\n got %+v\nwant %+v", c, row.rule, got, row.want)
		}
	}
}

// fallbackRow is a row of the decision table. The first one that applies decides.
type fallbackRow struct {
	rule    string
	applies bool
	want    fallbackResult
}

func (c fallbackCase) documentRows() []fallbackRow {
	usable, offline := c.stored == "usable", c.cause == "offline"
	stored := fallbackResult{body: bodyWith(c.target(), inStoredDocument), source: cacheapi.Disk, stale: true, dated: true}
	remote := fallbackResult{body: bodyWith(c.target(), inOtherRegion, inRemoteDocument), source: cacheapi.Disk, stale: true, dated: true}
	knowsList := c.cluster == "version, list" || (c.stored == "sourceless" && c.file == "@v/list")
	return []fallbackRow{
		{"a purge is final", c.cause == "purged", c.failure()},
		{"an offline coordinator defers to its caller", offline && c.request == "coordinate", c.failure()},
		{"another region's newer document outlasts an outage", c.needsSource() && c.hasRemote(c.target()), remote},
		{"the stored document outlasts an outage", usable && c.temporary(), stored},
		{"an offline query keeps its result", usable && offline && c.target().Kind == target.Query, stored},
		{"only upstream resolves a branch", c.file == "@v/main.info", c.failure()},
		{"the archive may have unknown versions", usable && c.archiveUnknown(), stored},
		{"no version is guessed", c.needsSource() && c.target().Kind != target.Query && !knowsList, c.failure()},
	}
}

func (c fallbackCase) computedRows() []fallbackRow {
	versions := c.available()
	empty := fallbackResult{source: cacheapi.Disk, stale: c.temporary() || c.archiveUnknown() || strings.HasPrefix(c.cluster, "unresponsive")}
	if c.archived() {
		empty.source = cacheapi.Archive
	}
	computed := empty
	computed.body = bodyWith(c.target(), versions...)
	newerIsListed := c.needsSource() && c.file == "@latest" && c.cluster == "version, list"
	mayDowngrade := newerIsListed || c.file == "@v/v1.info" && c.temporary()
	unreadable := c.file != "@v/list" && c.cluster == "version, unreadable"
	return []fallbackRow{
		{"an unreadable version is not skipped", unreadable && !mayDowngrade, fallbackResult{reason: cacheapi.Busy}},
		{"available versions are served, unless that may be a downgrade", len(versions) > 0 && !mayDowngrade, computed},
		{"any file proves that the module exists", c.request == "any file" && (c.disk != "empty" || len(versions) > 0), empty},
		{"an unread archive rules out a 404", c.cause != "outage" && c.archiveUnknown(), fallbackResult{reason: cacheapi.Broken, blamed: "archive"}},
		{"otherwise the cause stands", true, c.failure()},
	}
}

func (c fallbackCase) target() target.Target { return target.MustParse("example.com/m/" + c.file) }

func (c fallbackCase) temporary() bool { return c.cause == "not contacted" || c.cause == "outage" }

func (c fallbackCase) needsSource() bool {
	return c.temporary() && (c.request == "fill" || c.request == "coordinate")
}

func (c fallbackCase) failure() fallbackResult {
	if c.cause == "not contacted" {
		return fallbackResult{reason: cacheapi.NotCached}
	}
	return fallbackResult{reason: cacheapi.ReasonOf(fallbackCauses[c.cause]), blamed: "cause"}
}

// archived reports whether the archive's version is found. Only a request without a usable document waits for it.
func (c fallbackCase) archived() bool {
	return c.request != "downloadable" && (c.archive == "version" || c.archive == "slow" && c.stored != "usable")
}

func (c fallbackCase) archiveUnknown() bool {
	byCatalogs := c.archive == "down, empty catalogs" && (c.cause == "outage" || c.cause == "not found")
	return c.request != "downloadable" && c.archive != "empty" && !c.archived() && !byCatalogs
}

func (c fallbackCase) hasRemote(document target.Target) bool {
	return c.cluster == "version, documents" || c.cluster == "version, list" && document.Kind == target.List
}

func (c fallbackCase) available() (versions []string) {
	if c.disk == "version" {
		versions = append(versions, onDisk)
	}
	if c.archived() {
		versions = append(versions, inArchive)
	}
	known := c.disk != "empty" || c.file == "@v/list" && c.stored != "none"
	queriesAllRegions := c.cause == "offline" || known && !c.archived()
	if strings.HasPrefix(c.cluster, "version") || c.cluster == "unindexed" && queriesAllRegions {
		versions = append(versions, inOtherRegion)
	}
	return versions
}

// bodyWith returns the content of t for a module with the given ascending versions.
func bodyWith(t target.Target, versions ...string) string {
	switch {
	case t.Kind == target.List || len(versions) == 0:
		return string(resolve.FormatList(versions))
	case t.Kind == target.Mod:
		return "module example.com/m\n"
	}
	return `{"Version":"` + versions[len(versions)-1] + `"}`
}

func (c fallbackCase) run(t *testing.T, d *Documents) fallbackResult {
	t.Helper()
	d.Store, d.Routes.Archive = &documentMap{}, fallbackArchive{state: c.archive}
	d.compared.Purge()
	d.Routes.Peers, d.Regions, d.Inventories = nil, nil, nil
	if c.cluster != "none" {
		cluster := fallbackCluster{c: c}
		d.Routes.Peers, d.Regions, d.Inventories = emptyPeers{}, cluster, cluster.inventory
	}
	req := map[string]cacheapi.Request{
		"fill": {Mode: cacheapi.AllowFill}, "coordinate": {Mode: cacheapi.Coordinate},
		"downloadable": {Mode: cacheapi.OnlyIfCached, Scope: cacheapi.Downloadable}, "any file": {Mode: cacheapi.OnlyIfCached, Scope: cacheapi.AnyFile},
	}[c.request]
	req.Target = c.target()
	d.Object = func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return nil, fs.ErrNotExist }
	if age, ok := map[string]time.Duration{"usable": 365 * 24 * time.Hour, "sourceless": sourcelessAge}[c.stored]; ok {
		doc := store.Document{Body: []byte(bodyWith(req.Target, inStoredDocument)), Fetched: time.Now().Add(-age)}
		if err := d.Store.PutDocument(req.Target.String(), doc); err != nil {
			t.Fatal(err)
		}
	}
	r, err := d.withoutUpstream(t.Context(), req, d.stored(t.Context(), req.Target), fallbackCauses[c.cause])
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return fallbackResult{reason: e.Reason, blamed: e.Source}
	}
	return fallbackResult{body: string(r.Body), source: r.source, stale: r.stale, dated: !r.Fetched.IsZero()}
}

type fallbackArchive struct {
	route.Archive

	state string
}

func (a fallbackArchive) ReadText(ctx context.Context, t target.Target, since time.Time, patient bool) ([]byte, error) {
	switch {
	case a.state == "empty":
		return nil, fs.ErrNotExist
	case a.state == "version", a.state == "slow" && patient:
		return a.Text(ctx, t, since), nil
	}
	return nil, route.ErrArchiveDown
}

func (fallbackArchive) Text(_ context.Context, t target.Target, _ time.Time) []byte {
	return []byte(bodyWith(t, inArchive))
}

func (fallbackArchive) Files(context.Context, string, time.Time, bool) ([]string, error) {
	return nil, nil
}

func (a fallbackArchive) Presence(context.Context, target.Target) ringmodv1.ArchivePresence {
	if a.state == "down, empty catalogs" {
		return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT
	}
	return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
}

// fallbackCluster has files only in another region.
type fallbackCluster struct {
	Regions

	c fallbackCase
}

func (fallbackCluster) PurgeTime(module.Version) time.Time { return time.Time{} }

type emptyPeers struct{ route.Peers }

func (emptyPeers) Peek(context.Context, target.Target) (*cacheapi.Object, error) {
	return nil, fs.ErrNotExist
}

func (f fallbackCluster) inventory(_ context.Context, _ string, allRegions bool) (resolve.Inventory, bool) {
	switch {
	case f.c.cluster == "unresponsive", f.c.cluster == "unresponsive region" && allRegions:
		return nil, false
	case !allRegions:
		return nil, true
	}
	return resolve.CompleteInventory(inOtherRegion), true
}

func (f fallbackCluster) Indexed(string) ([]string, bool) {
	if strings.HasPrefix(f.c.cluster, "version") || f.c.cluster == "unresponsive region" {
		return []string{inOtherRegion}, true
	}
	return nil, true
}

func (f fallbackCluster) Locate(ctx context.Context, path string, _ func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	return f.inventory(ctx, path, true)
}

func (f fallbackCluster) Read(_ context.Context, t target.Target) ([]byte, time.Duration, error) {
	switch {
	case t.Kind.Immutable() && f.c.cluster != "version, unreadable":
		return []byte(bodyWith(t, inOtherRegion)), 0, nil
	case f.c.hasRemote(t):
		return []byte(bodyWith(t, inOtherRegion, inRemoteDocument)), time.Hour, nil
	}
	return nil, 0, fs.ErrNotExist
}

// documentMap stores documents in memory, because the decision table has thousands of cases.
type documentMap struct{ byName sync.Map }

func (m *documentMap) Document(name string) (store.Document, error) {
	value, _ := m.byName.Load(name)
	doc, ok := value.(store.Document)
	if !ok {
		return doc, fs.ErrNotExist
	}
	return doc, nil
}

func (m *documentMap) PutDocument(name string, doc store.Document) error {
	m.byName.Store(name, doc)
	return nil
}
