package differential

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/modfile"
	gomodule "golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/seeds"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	// rulesBatchSize is the number of modules that share ringmod processes and go commands.
	rulesBatchSize = 60
	// legacyPath is a module without a go directive, so the go command loads its whole graph. It
	// requires a denied version of every module that has one.
	legacyPath = "go.example.com/legacy"
	denyReason = "Denied by the differential test."
)

func TestGoSelectsTheBestAllowedVersion(t *testing.T) {
	t.Parallel()
	all := seeds.Select(t, 58, 118) // with the failed seeds, these fill whole batches
	seeds.RunBatches(t, all, rulesBatchSize, func(t *testing.T, batch []uint64) {
		t.Helper()
		histories := sliceutil.Map(batch, generateHistory)
		for _, mode := range []struct{ name, rule, prefix string }{
			{"rule", "  - modules: \"*\"\n    min-age: 7d\n", ""},
			{"prefix", "", "/-/age/7d"},
		} {
			t.Run(mode.name, func(t *testing.T) {
				t.Parallel()
				b := newRulesBatch(t, histories, mode.rule, mode.prefix)
				b.checkModel()
				b.checkLatest()
				b.checkUpgrade()
				b.checkLeavingDeniedVersions()
			})
		}
	})
}

// rulesBatch is a ringmod with rules in front of generated modules.
type rulesBatch struct {
	t         *testing.T
	histories []*history
	fake      *upstreamtest.Server
	proxy     string
}

// pins maps module paths to versions.
type pins map[string]string

func newRulesBatch(t *testing.T, histories []*history, ageRule, prefix string) *rulesBatch {
	t.Helper()
	b := &rulesBatch{t: t, histories: histories, fake: upstreamtest.New(t)}
	var rules strings.Builder
	rules.WriteString("rules:\n  - modules: go.example.com/unused\n    deny: Keeps the list of rules from being empty.\n")
	versions := make(map[logged][]string)
	for _, h := range histories {
		b.fake.Add(h.modules()...)
		for _, r := range h.releases {
			versions[r.logged] = append(versions[r.logged], h.path+"@"+r.version)
			if r.denied {
				fmt.Fprintf(&rules, "  - modules: %s\n    versions: %q\n    deny: %s\n", h.path, r.version, denyReason)
			}
		}
	}
	denied, _ := b.deniedAndFixed()
	b.fake.Add(upstreamtest.Module{Path: legacyPath, Version: "v1.0.0", Files: map[string]string{
		"go.mod": "module " + legacyPath + "\n" + denied.requirements(), "p.go": "package p\n",
	}})
	old := systest.LogVersions(t, b.fake, time.Now().AddDate(0, 0, -30), append(versions[lastMonth], legacyPath+"@v1.0.0")...)
	recent := systest.LogVersions(t, b.fake, time.Now().AddDate(0, 0, -1), versions[yesterday]...)

	file := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(file, []byte(rules.String()+ageRule), 0o600); err != nil {
		t.Fatal(err)
	}
	program := *binary
	if program == "" {
		program = harness.Binary(t)
	}
	p := harness.ServeProgram(t, program, nil, "--data-dir", t.TempDir(), "--disk-limit", "2GiB", "--log-level", "error",
		"--upstream", b.fake.URL, "--sumdb", b.fake.SumdbKey(), "--rules", file)
	systest.ImportTrees(t, p, old, recent)
	b.proxy = p.URL() + prefix

	// No list names pseudo-versions, so ringmod knows only those that clients have used.
	for _, h := range histories {
		for _, r := range filter(h.releases, func(r release) bool { return r.allowed() && gomodule.IsPseudoVersion(r.version) }) {
			for _, ext := range []string{".info", ".mod", ".zip"} {
				if status, body, err := systest.Get(p, h.path+"/@v/"+r.version+ext); status != http.StatusOK {
					t.Fatalf("%s%s: %d %s %v\n%v", r.version, ext, status, body, err, h)
				}
			}
		}
	}
	return b
}

// checkModel compares the model with the go command in the absence of ringmod.
func (b *rulesBatch) checkModel() {
	got := b.listLatest(b.fake.URL)
	for _, h := range b.histories {
		if got[h.path] != h.latest() {
			b.t.Fatalf("without ringmod, @latest is %q, but the model predicts %q\n%v", got[h.path], h.latest(), h)
		}
	}
}

// checkLatest adds each module to a new project.
func (b *rulesBatch) checkLatest() {
	got, want := b.listLatest(b.proxy), pins{}
	for _, h := range b.histories {
		switch version := got[h.path]; {
		case version == h.best() && version != "":
			want[h.path] = version
		case version == h.best(), h.exempt(version):
		case h.best() == "" && h.find(version).denied:
			// If rules deny every version, one is offered so that its zip can deliver the reason.
			b.wantDenied(b.project(nil), "get", h.path)
		default:
			b.t.Errorf("go list -m @latest selected %q, want %q\n%v", version, h.best(), h)
		}
	}
	b.want(b.project(nil), want, append([]string{"get", "-u"}, slices.Sorted(maps.Keys(want))...)...)
}

// checkUpgrade upgrades a project that has the lowest allowed version of each module.
func (b *rulesBatch) checkUpgrade() {
	from := pins{}
	for _, h := range b.histories {
		if v := h.first(release.allowed); v != "" {
			from[h.path] = v
		}
	}
	g := b.project(from)
	g.Must("list", "-m", "-u", "all")
	g.Must("get", "-u", ".")
	got := b.required(g)
	for _, h := range b.histories {
		if pinned, ok := from[h.path]; ok && !h.validUpgrade(pinned, got[h.path]) {
			b.t.Errorf("go get -u changed %s to %s; the best version is %q\n%v", pinned, got[h.path], h.best(), h)
		}
	}
}

// validUpgrade reports whether 'go get -u' may change the version from to the version to.
func (h *history) validUpgrade(from, to string) bool {
	best := h.best()
	if best != "" && semver.Compare(best, from) >= 0 {
		return to == best
	}
	// The go command never downgrades. It continues with later prereleases if no release is higher.
	later := slices.ContainsFunc(h.unretracted(), func(r release) bool { return r.version == to && r.allowed() })
	return to == from || semver.Compare(to, from) > 0 && (later || h.exempt(to))
}

// deniedAndFixed returns a denied version of each module that has one, and the best version where it is higher.
func (b *rulesBatch) deniedAndFixed() (denied, fixed pins) {
	denied, fixed = pins{}, pins{}
	for _, h := range b.histories {
		if v := h.first(func(r release) bool { return r.denied }); v != "" && semver.Compare(h.best(), v) > 0 {
			denied[h.path], fixed[h.path] = v, h.best()
		}
	}
	return denied, fixed
}

// checkLeavingDeniedVersions starts each command with an empty module cache, so that it cannot use a denied zip.
func (b *rulesBatch) checkLeavingDeniedVersions() {
	all := pins{}
	for _, h := range b.histories {
		if v := h.first(func(r release) bool { return r.denied }); v != "" {
			all[h.path] = v
		}
	}
	if len(all) == 0 {
		return
	}
	b.wantDenied(b.project(all), "list", "-deps", ".")
	b.project(all).Must("list", "-m", "-u", "all")
	b.want(b.project(all), pins{}, all.get(func(string) string { return "none" })...)

	denied, fixed := b.deniedAndFixed()
	if len(denied) == 0 {
		return
	}
	toFixed := fixed.get(func(path string) string { return fixed[path] })
	b.want(b.project(denied), fixed, toFixed...)
	b.want(b.project(denied), fixed, fixed.get(func(string) string { return "latest" })...)

	denied[legacyPath], fixed[legacyPath] = "v1.0.0", "v1.0.0"
	g := b.project(denied)
	for _, args := range [][]string{toFixed, {"mod", "tidy"}, {"mod", "download"}, {"get", "-u", "."}, {"list", "-deps", "."}} {
		b.want(g, fixed, args...)
	}
}

func (b *rulesBatch) listLatest(proxy string) pins {
	args := []string{"list", "-m", "-e", "-json"}
	for _, h := range b.histories {
		args = append(args, h.path+"@latest")
	}
	got := pins{}
	for _, m := range decode[struct {
		Path, Version string
		Error         *struct{ Err string }
	}](b.t, systest.NewGo(b.t, b.fake, proxy).Must(args...)) {
		if m.Error == nil {
			got[m.Path] = m.Version
		}
	}
	return got
}

// project returns a go command with an empty module cache, in a project that imports the given modules.
func (b *rulesBatch) project(required pins) *harness.Go {
	g := systest.NewGo(b.t, b.fake, b.proxy, "GOGC=400")
	var source, sums strings.Builder
	for path, version := range required {
		fmt.Fprintf(&source, "import _ %q\n", path)
		sums.WriteString(systest.GoSum(b.t, b.fake, path, version))
	}
	g.Write("go.mod", "module app\n"+goDirective+required.requirements())
	g.Write("go.sum", sums.String())
	g.Write("app.go", "package app\n"+source.String())
	return g
}

// want runs the go command and compares the project's requirements.
func (b *rulesBatch) want(g *harness.Go, want pins, args ...string) {
	b.t.Helper()
	g.Must(args...)
	got := b.required(g)
	for _, h := range b.histories {
		if got[h.path] != want[h.path] {
			b.t.Errorf("go %.60s selected %q, want %q\n%v", strings.Join(args, " "), got[h.path], want[h.path], h)
		}
	}
}

func (b *rulesBatch) wantDenied(g *harness.Go, args ...string) {
	b.t.Helper()
	if out, err := g.Run(args...); err == nil || !strings.Contains(out, denyReason) {
		b.t.Errorf("go %s: %v, want a failure with the rule's reason:\n%s", strings.Join(args, " "), err, out)
	}
}

func (b *rulesBatch) required(g *harness.Go) pins {
	data, err := os.ReadFile(filepath.Join(g.Dir, "go.mod"))
	if err != nil {
		b.t.Fatal(err)
	}
	file, err := modfile.Parse("go.mod", data, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	got := pins{}
	for _, r := range file.Require {
		got[r.Mod.Path] = r.Mod.Version
	}
	return got
}

func (p pins) requirements() string {
	var text strings.Builder
	for _, path := range slices.Sorted(maps.Keys(p)) {
		fmt.Fprintf(&text, "require %s %s\n", path, p[path])
	}
	return text.String()
}

// get returns the arguments of a 'go get' command for every module.
func (p pins) get(query func(path string) string) []string {
	args := []string{"get"}
	for _, path := range slices.Sorted(maps.Keys(p)) {
		args = append(args, path+"@"+query(path))
	}
	return args
}
