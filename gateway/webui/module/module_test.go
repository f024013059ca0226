package module

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	lib     = "example.com/lib"
	content = "content-of-" // starts what the fake renderer makes of a zip
)

// world fakes the cluster and the renderer. Tests change it only between requests.
type world struct {
	versions  []*ringmodv1.InventoryVersion
	files     map[string]string
	findings  []*ringmodv1.AuditFinding
	decisions map[string]policy.Decision
	purged    []string
	database  *vulndb.Snapshot
	rulesErr  error
	renderErr error
	transient bool
	partial   bool
	age       time.Duration // of all files
	handler   *Handler
	licenses  *ringmodv1.Licenses

	mu              sync.Mutex
	renders, copies int
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{files: map[string]string{}, decisions: map[string]policy.Decision{}}
	w.handler = New(Config{
		Site: page.NewSite(page.Config{Tokens: func(*http.Request) bool { return true }, Base: func(*http.Request) string { return "/go" }}), Inventory: w, Store: w, Renderer: w, TempDir: t.TempDir(),
		Refusals: refusal.Checker{Purges: w, Decide: func(_ context.Context, q engine.Query) (all []policy.Decision, err error) {
			if !q.CachedOnly {
				t.Error("the rules may contact upstream")
			}
			for _, version := range q.Versions {
				all = append(all, w.decisions[version])
			}
			return all, w.rulesErr
		}},
		Licenses: func(_ context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
			if !q.Peek {
				t.Error("the lookup of licenses counts as a use")
			}
			return &ringmodv1.GetLicensesResponse{Licenses: w.licenses}, nil
		},
		VulnDB: func(context.Context) (*vulndb.Snapshot, error) {
			if w.database == nil {
				return nil, vulndb.ErrNotLoaded
			}
			return w.database, nil
		},
	})
	t.Cleanup(w.handler.Close)
	return w
}

func (w *world) CheckModule(m module.Version) error {
	if slices.Contains(w.purged, m.String()) || slices.Contains(w.purged, m.Path) {
		return &cacheapi.Error{Reason: cacheapi.Purged, Text: "leaked a key"}
	}
	return nil
}

func (w *world) Named() (named []module.Version) {
	for _, name := range w.purged {
		path, version, _ := strings.Cut(name, "@")
		named = append(named, module.Version{Path: path, Version: version})
	}
	return named
}

// add stores a version. Add the versions of a module in ascending order.
func (w *world) add(path, version, goMod string) *ringmodv1.InventoryVersion {
	v := &ringmodv1.InventoryVersion{Module: path, Version: version, Cached: true, Replicas: 1, Size: 10}
	w.versions = append(w.versions, v)
	w.files[path+"/@v/"+version+".zip"] = content + path + "@" + version
	w.files[path+"/@v/"+version+".mod"] = goMod
	return v
}

func (w *world) ListVersions(_ context.Context, req *ringmodv1.ListVersionsRequest) (coverage.Result[*ringmodv1.ListVersionsResponse], error) {
	resp := &ringmodv1.ListVersionsResponse{Coverage: &ringmodv1.Coverage{Partial: w.partial}}
	for _, v := range w.versions {
		if slices.Contains(req.GetModules(), v.GetModule()) {
			resp.Versions = append(resp.Versions, proto.CloneOf(v))
		}
	}
	return coverage.Of(resp), nil
}

func (*world) Uses(context.Context, *ringmodv1.UsesRequest) (coverage.Result[*ringmodv1.UsesResponse], error) {
	by := &ringmodv1.ModuleVersion{Path: "corp.example/app", Version: "v1.0.0"}
	return coverage.Of(&ringmodv1.UsesResponse{
		Requirements: []*ringmodv1.Requirement{{By: by, ReplacedBy: by}}, NextPageToken: "a&b",
		Readers: []*ringmodv1.VersionReader{{Version: "v1.0.0", Reader: &ringmodv1.Reader{Name: "ci-runner"}}},
	}), nil
}

func (w *world) Stat(_ context.Context, t target.Target) (*cacheapi.Object, error) {
	data, ok := w.files[t.String()]
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	obj := objectOf(data)
	obj.Age = w.age
	return obj, nil
}

func objectOf(data string) *cacheapi.Object {
	return &cacheapi.Object{Size: int64(len(data)), SHA256: sha256.Sum256([]byte(data)), Body: io.NopCloser(strings.NewReader(data))}
}

func (w *world) Open(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	if t.Kind == target.Zip {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.copies++
	}
	return w.Stat(ctx, t)
}

func (w *world) Changes(context.Context, string) ([]*ringmodv1.AuditFinding, error) {
	return w.findings, nil
}

func (w *world) read(zipPath, name string) (template.HTML, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.renders++
	if name == "missing" {
		return "", fs.ErrNotExist
	}
	data, err := os.ReadFile(zipPath)
	return template.HTML(string(data) + ":" + name + ";"), errors.Join(err, w.renderErr)
}

func (w *world) Overview(_ context.Context, zipPath string, _ module.Version, _ render.Links) (*render.Overview, error) {
	html, err := w.read(zipPath, "")
	return &render.Overview{Readme: &render.Readme{HTML: html}, Transient: w.transient}, err
}

func (w *world) Package(_ context.Context, zipPath string, _ module.Version, dir string, _ render.Links) (*render.Package, error) {
	html, err := w.read(zipPath, dir)
	method := render.Decl{ID: "T.M", Name: "M", Recv: "T", Examples: []render.Example{{ID: "example-T.M", Output: "<b>"}}}
	return &render.Package{
		Summary: render.Summary{Name: "p"}, Doc: html, Consts: []render.Decl{{}}, Types: []render.Decl{{ID: "T", Name: "T", Methods: []render.Decl{method}}},
	}, err
}

func (w *world) Source(_ context.Context, zipPath string, _ module.Version, name string, _ render.Links) (*render.Source, error) {
	html, err := w.read(zipPath, name)
	return &render.Source{Lines: []template.HTML{html}}, err
}

func (w *world) getAs(who viewer.Viewer, address string) *httptest.ResponseRecorder {
	rec := httptest.NewRecorder()
	w.handler.ServeHTTP(rec, httptest.NewRequestWithContext(viewer.NewContext(context.Background(), who), http.MethodGet, page.ModulePrefix+address, nil))
	return rec
}

// want checks the status of a page, and that it contains each text, or with a leading ! does not.
func (w *world) want(t *testing.T, address string, status int, texts ...string) {
	t.Helper()
	rec := w.getAs(viewer.Unrestricted(), address)
	if rec.Code != status {
		t.Errorf("%s: got status %d, want %d", address, rec.Code, status)
	}
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(rec.Body.String(), text) == absent {
			t.Errorf("%s: contains %q is %t, want %t", address, text, absent, !absent)
		}
	}
}

var (
	contentPages = []string{"", "/pkg", "/a.go?tab=source"}
	allPages     = append([]string{"?tab=versions", "?tab=requirements", "?tab=users", "?tab=vulnerabilities"}, contentPages...)
)

func TestImportPathFindsLongestModuleAtLatestStoredVersion(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.add(lib, "v1.1.0", "")
	w.add(lib, "v1.2.0", "").Replicas = 0
	w.add(lib, "v1.3.0", "retract v1.3.0")
	w.add(lib, "v1.4.0-rc.1", "")
	w.add(lib+"/sub", "v0.1.0", "")
	w.want(t, lib, 200, content+lib+"@v1.1.0:;", "!Newest cached")
	w.want(t, lib+"@v1.0.0", 200, "Newest cached is v1.1.0")
	w.want(t, lib+"@latest/a/b", 200, content+lib+"@v1.1.0:a/b;", `id="T.M"`, `href="#T.M"`, `id="example-T.M"`, "!<b>")
	w.want(t, lib+"/a@v1.0.0", 200, content+lib+"@v1.0.0:a;")
	w.want(t, lib+"/sub/a", 200, content+lib+"/sub@v0.1.0:a;")
	w.want(t, lib+"@v1.0.0/a.go?tab=source", 200, `id="L1"`)
	w.want(t, lib+"@v1.0.0/missing", 404, `id="explanation"`)
	w.want(t, lib+"@v1.9.0/a", 404, `id="versions"`)
	shorter := viewer.Viewer{Read: []patterns.Set{{Include: lib, Exclude: lib + "/sub"}}}
	if body := w.getAs(shorter, lib+"/sub/a").Body.String(); !strings.Contains(body, content+lib+"@v1.1.0:sub/a;") {
		t.Errorf("a hidden module was not skipped:\n%s", body)
	}
}

func TestHiddenModuleLooksAbsent(t *testing.T) {
	t.Parallel()
	empty, full := newWorld(t), newWorld(t)
	full.add(lib, "v1.0.0", "")
	full.purged = []string{lib + "@v1.1.0"}
	for _, version := range []string{"", "@v1.0.0", "@v1.1.0"} {
		for _, suffix := range allPages {
			address := lib + version + suffix
			full.getAs(viewer.Unrestricted(), address) // fills the caches
			absent := empty.getAs(viewer.Viewer{Read: []patterns.Set{{Include: "*"}}}, address)
			hidden := full.getAs(viewer.Viewer{Read: []patterns.Set{{Include: "other.example"}}}, address)
			if hidden.Code != 404 || absent.Code != 404 || hidden.Body.String() != absent.Body.String() || !strings.Contains(hidden.Body.String(), "?sign-in=") {
				t.Errorf("%s: got %d for a hidden module and %d for an absent one:\n%s\n%s", address, hidden.Code, absent.Code, hidden.Body, absent.Body)
			}
		}
	}
}

func TestPurgesAndDenialsApplyToCachedPages(t *testing.T) {
	t.Parallel()
	until := time.Date(2100, 1, 2, 3, 4, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		change func(*world)
		status int
		texts  []string
	}{
		"purge": {func(w *world) { w.purged = []string{lib + "@v1.0.0"} }, 410, []string{"!" + content}},
		"denial": {
			func(w *world) {
				w.decisions["v1.0.0"] = policy.Decision{Denied: true, Kind: policy.Deny, Line: 7, Reason: "ticket-12", Until: until}
			},
			200,
			[]string{"!" + content, "ticket-12", until.Format(time.RFC3339)},
		},
		"license unknown": {
			func(w *world) {
				w.decisions["v1.0.0"] = policy.Decision{Denied: true, Kind: policy.License, Licenses: licensescan.Pending}
			}, 503, []string{"!" + content},
		},
		"rules fail": {func(w *world) { w.rulesErr = errors.New("node-7") }, 503, []string{"!" + content, "!node-7"}},
		"dry run":    {func(w *world) { w.decisions["v1.0.0"] = policy.Decision{DryRun: true, Kind: policy.Deny, Line: 7} }, 200, []string{content, `id="rule"`}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.add(lib, "v1.0.0", "")
			for _, suffix := range contentPages {
				w.want(t, lib+"@v1.0.0"+suffix, 200, content)
			}
			c.change(w)
			for _, suffix := range contentPages {
				w.want(t, lib+"@v1.0.0"+suffix, c.status, c.texts...)
			}
		})
	}
}

func TestPageShowsLicensesAndLinksToTheirFiles(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.licenses = &ringmodv1.Licenses{Status: licensescan.Unrecognized, Ids: []string{"MIT"}, Files: []*ringmodv1.LicenseFile{
		{Name: "LICENSE", Ids: []string{"MIT"}, Recognized: true}, {Name: "a/LICENSE.<b>"},
	}}
	w.want(t, lib+"@v1.0.0", 200, `id="license">MIT, unrecognized<`, "v1.0.0/LICENSE?tab=source", "!LICENSE.<b>")
}

func TestBlockedVersionShowsItsRuleWithoutBeingCached(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.decisions["v1.1.0"] = policy.Decision{Denied: true, Kind: policy.Deny, Line: 7, Reason: "ticket-12"}
	w.decisions["v1.2.0"] = policy.Decision{Denied: true, Kind: policy.MinAge, Line: 8, Reason: "ticket-13"} // of unknown age
	for _, path := range []string{lib, "example.com/absent"} {
		w.want(t, path+"@v1.1.0", 404, "ticket-12", `!class="command"`)
		w.want(t, path+"@v1.2.0", 404, "!ticket-13", `class="command"`)
		if body := w.getAs(viewer.Viewer{}, path+"@v1.1.0").Body.String(); strings.Contains(body, "ticket-12") {
			t.Errorf("%s: the rule for a hidden module is shown", path)
		}
	}
}

func TestAbsenceFromAPartialInventoryIsQualified(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.want(t, lib, 404, "!incomplete")
	w.partial = true
	w.want(t, lib, 503, "incomplete")
}

func TestOnlyAdminsSeeTheDirectoryOfTheVulnerabilityDatabase(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.database = vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "GO-2026-0001", Module: lib})
	w.database.Meta().Sources[0] = "file:///srv/advisories"
	w.want(t, lib+"?tab=vulnerabilities", 200, "/srv/advisories")
	if rec := w.getAs(viewer.Viewer{Read: []patterns.Set{{Include: lib}}}, lib+"?tab=vulnerabilities"); rec.Code != 200 || strings.Contains(rec.Body.String(), "/srv/") {
		t.Errorf("got status %d:\n%s", rec.Code, rec.Body)
	}
}

func TestRestrictedAdminsDoNotSeeTheCauseOfAFailure(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.renderErr = errors.New("write objects/corp.example/hush: input/output error")
	restricted := viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: lib}}}
	for want, who := range map[bool]viewer.Viewer{true: viewer.Unrestricted(), false: restricted} {
		if got := strings.Contains(w.getAs(who, lib).Body.String(), "hush"); got != want {
			t.Errorf("%+v sees the cause: %v, want %v", who, got, want)
		}
	}
}

func TestConcurrentViewsRenderOnceUntilTheZipChanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	var wg sync.WaitGroup
	for i := range 30 {
		wg.Go(func() { w.want(t, lib+contentPages[i%3], 200, content) })
	}
	wg.Wait()
	if w.renders != 3 || w.copies != 1 {
		t.Errorf("got %d renders and %d copies, want 3 and 1", w.renders, w.copies)
	}
	w.files[lib+"/@v/v1.0.0.zip"] = "replacement"
	w.want(t, lib, 200, "replacement", "!"+content)
}

func TestFailuresAndTimeoutsAreNotCachedForLong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.add(lib, "v1.0.0", "")
		w.renderErr = render.ErrBusy
		w.want(t, lib, 503, `id="explanation"`)
		w.renderErr, w.transient = nil, true
		for _, wait := range []time.Duration{0, time.Second, transientLifetime} {
			time.Sleep(wait)
			w.want(t, lib, 200, content)
		}
		if w.renders != 3 {
			t.Errorf("got %d renders, want 3", w.renders)
		}
	})
}

func TestLargeResponsesShareAMemoryLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.add(lib, "v1.0.0", "")
		w.add(lib, "v1.1.0", "")
		w.files[lib+"/@v/v1.1.0.zip"] += strings.Repeat("x", smallContent)
		w.want(t, lib+"@v1.1.0", 200, content)
		if !w.handler.sending.TryAcquire(maxSending) {
			t.Fatal("a finished response still has its reservation")
		}
		w.want(t, lib+"@v1.1.0", 503, "!"+content)
		w.want(t, lib+"@v1.0.0", 200, content)
	})
}

func TestVersionsWithoutReadableZipExplainThemselves(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	modOnly, archived := w.add(lib, "v1.0.0", "require example.com/dep v1.0.0"), w.add(lib, "v1.1.0", "")
	modOnly.Replicas, modOnly.Size = 0, 0
	archived.Replicas, archived.Cached, archived.Archived = 0, false, true
	w.want(t, lib+"@v1.0.0", 200, "go.mod only", "go mod download "+lib+"@v1.0.0")
	w.want(t, lib+"@v1.0.0?tab=requirements", 200, `href="/go/-/m/example.com/dep@v1.0.0"`)
	w.want(t, lib+"@v1.1.0?tab=source", 200, "Archive only", `id="explanation"`)

	w.add(lib, "v1.2.0", "")
	w.handler.zips.maxFile = 5
	w.want(t, lib+"@v1.2.0", 200, `id="explanation"`, `id="details"`)
	w.handler.zips.maxFile, w.handler.zips.dir = maxZip, filepath.Join(t.TempDir(), "no-such-dir")
	w.want(t, lib+"@v1.2.0", 503, "TMPDIR", "no-such-dir", `id="details"`)
	if body := w.getAs(viewer.Viewer{Read: []patterns.Set{{Include: "*"}}}, lib).Body.String(); strings.Contains(body, "no-such-dir") {
		t.Error("a viewer who is not an admin sees the gateway's paths")
	}
	if w.copies != 0 {
		t.Errorf("%d zips were requested, want none", w.copies)
	}
}

func TestVersionsArePagedWithTheirStatus(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i := range versionsPerPage + 4 {
		w.add(lib, fmt.Sprintf("v1.%d.0", i), "require example.com/dep v1.0.0\nretract [v1.0.0, v1.1.0] // loses-data")
	}
	w.findings = []*ringmodv1.AuditFinding{{Module: &ringmodv1.ModuleVersion{Path: lib, Version: "v1.2.0"}, OldCommit: "aaa111", NewCommit: "bbb222"}}
	w.decisions["v1.3.0"] = policy.Decision{Denied: true, Kind: policy.Deny, Reason: "ticket-12"}
	w.want(t, lib+"?tab=versions", 200, "@v1.4.0", "!@v1.3.0", `rel="next"`, "!loses-data")
	w.want(t, lib+"?tab=versions&page=9", 200, "loses-data", "aaa111", "bbb222", "ticket-12", `rel="prev"`, `!rel="next"`)
	w.want(t, lib+"@v1.2.0", 200, `id="upstream-change"`, content)
	w.want(t, lib+"?tab=users", 200, "corp.example/app", "ci-runner", "after=a%26b")

	w.want(t, lib+"@v1.0.0?tab=vulnerabilities", 200, "ringmod vuln", `!id="vulnerabilities"`)
	w.database = vulndbtest.Snapshot(t, time.Now(),
		vulndbtest.Record{ID: "GO-2026-0001", Module: lib, Fixed: "v1.1.0"}, vulndbtest.Record{ID: "CORP-2026-0002", Module: "example.com/dep"})
	w.want(t, lib+"@v1.0.0?tab=vulnerabilities", 200, "GO-2026-0001", "CORP-2026-0002")
	w.want(t, lib+"@v1.1.0?tab=vulnerabilities", 200, "!GO-2026-0001")
	if body := w.getAs(viewer.Viewer{Read: []patterns.Set{{Include: lib}}}, lib+"?tab=vulnerabilities").Body.String(); strings.Contains(body, "CORP-") {
		t.Error("the record of a hidden module is shown")
	}
}

func TestIncompleteDatabaseDoesNotClearAVersion(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	w.database = vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "GO-2026-0001", Module: "example.com/other"})
	w.want(t, lib+"?tab=vulnerabilities", 200, "No known vulnerability")
	unread := new(vulndb.Database).WithSource(vulndb.Source{Name: "file:///feed", Unread: true})
	var err error
	if w.database, err = vulndb.Supersede(vulndb.Meta{}, time.Now(), []*vulndb.Database{w.database.Databases()[0], unread}); err != nil {
		t.Fatal(err)
	}
	w.want(t, lib+"?tab=vulnerabilities", 200, "!No known vulnerability")
}

func TestRetractionReasonsAndDeprecationsStayText(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"script":    "<script>alert(1)</script>",
		"style":     `<style>p{}</style><link rel=stylesheet href=//other.example/a.css>`,
		"image":     `<img src=//other.example/a.png> ![a](//other.example/a.png)`,
		"control":   "a\x1b[2J\x07\u202eb\u2066",
		"oversized": strings.Repeat("x", 25_000),
		"nested":    strings.Repeat("> * ", 5000),
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.add(lib, "v1.0.0", "// Deprecated: marker-1 "+text+"\nmodule "+lib+"\nretract v1.0.0 // marker-2 "+text+"\n")
			for _, suffix := range allPages {
				w.want(t, lib+suffix, 200, "marker-1", "marker-2",
					"!<script>", "!<style", "!<link rel=stylesheet", "!<img src=//", `!src="//`, "!<blockquote", "!\x1b", "!\x07", "!\u202e", "!\u2066")
				if n := w.getAs(viewer.Unrestricted(), lib+suffix).Body.Len(); n > 24_000 {
					t.Errorf("%s: the page has %d bytes", suffix, n)
				}
			}
		})
	}
}

func TestLargeGoModIsAbridged(t *testing.T) {
	t.Parallel()
	g := parseGoMod(append([]byte("retract v1.0.0\n"), bytes.Repeat([]byte("require example.com/dep v1.0.0\n"), 3*maxDirectives)...))
	if !g.Abridged || len(g.Requires) != maxDirectives || g.retraction("v1.0.0") == nil {
		t.Errorf("got abridged %t, %d requirements and retractions %v", g.Abridged, len(g.Requires), g.retractions)
	}
}

func TestInvalidAddressesAreRejected(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "")
	for _, address := range []string{
		"", lib + "@main", lib + "@v1", lib + "@v1.0.0/../a", lib + "?tab=raw", lib + "?page=0", lib + ";ls", lib + "@v1.0.0/" + strings.Repeat("a", maxLocation),
	} {
		w.want(t, address, 400)
	}
	w.want(t, "net/http", 404, "go doc -all net/http")
	w.want(t, lib+"@v1.0.0/a%20$(b)", 200, "go get "+lib+"@v1.0.0")
}

func FuzzLocationYieldsValidNames(f *testing.F) {
	f.Add(lib+"/a@v1.0.0/b/c.go", "tab=source")
	f.Add("gopkg.in/yaml.v3@latest", "page=2")
	f.Fuzz(func(t *testing.T, path, query string) {
		loc, problem := parseLocation(&url.URL{Path: page.ModulePrefix + path, RawQuery: query})
		if problem != nil {
			return
		}
		if strings.ContainsAny(loc.path+loc.version, " \n'\"$;&|<>`") {
			t.Errorf("%+v needs quoting in a command", loc)
		}
		for _, candidate := range loc.candidates() {
			if name := loc.nameIn(candidate); name != "" && !fs.ValidPath(name) {
				t.Errorf("got the name %q in %s", name, candidate)
			}
		}
	})
}

func TestLatestIsTheNewestVersionThatTheRulesAllow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "module "+lib)
	w.add(lib, "v1.2.0", "module "+lib)
	w.files[lib+"/@v/list"] = "v1.0.0\nv1.1.0\nv1.2.0\n"
	w.decisions["v1.2.0"] = policy.Decision{Denied: true, Kind: policy.Deny, Line: 1}
	w.want(t, lib, http.StatusOK, content+lib+"@v1.0.0", "Latest is v1.1.0 (not cached)")
	w.decisions["v1.1.0"] = policy.Decision{Denied: true, Kind: policy.MinAge, Line: 2} // its age is unknown
	w.want(t, lib, http.StatusOK, content+lib+"@v1.0.0", "!Latest")
}

func TestAnotherMajorVersionIsNotADirectoryOfTheModule(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "module "+lib)
	w.want(t, lib+"/v2", http.StatusOK, content+lib+"@v1.0.0:v2;")
	w.renderErr = fs.ErrNotExist
	w.want(t, lib+"/v5", http.StatusNotFound, "go get "+lib+"/v5@latest", "!v1.0.0")
	w.want(t, lib+"/v5@v5.0.0", http.StatusNotFound, "go get "+lib+"/v5@v5.0.0")
	w.want(t, lib+"@v9.9.9", http.StatusNotFound, "go list -m -versions "+lib)
}

func TestLinkToAnImportOpensTheRequiredVersionIfThatIsCached(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add(lib, "v1.0.0", "module "+lib)
	w.add(lib, "v1.2.0", "module "+lib)
	for required, want := range map[string]string{"v1.0.0": "v1.0.0", "v1.1.0": "v1.2.0"} {
		w.want(t, render.Links{Required: map[string]string{lib: required}}.Imported(lib), http.StatusOK, content+lib+"@"+want)
	}
}
