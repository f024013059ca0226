package proxy

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// "govulncheck -scan module" checks only the modules imported by the package in the working
// directory, so ringmod may report more modules. For every module that govulncheck loads, the two
// tools must report the same findings.
func TestRealProjectVulnerabilitiesMatchGovulncheck(t *testing.T) { //nolint:paralleltest // needs exclusive use of the machine
	r := newRealScanners(t)
	for _, tt := range []struct{ project, dir string }{
		{"github.com/labstack/echo/v4@v4.11.1", "middleware"}, // declares go 1.17
		{"github.com/rakyll/hey@v0.1.4", "."},                 // declares go 1.13; golang.org/x/text appears only in its go.sum
		{"github.com/wagoodman/dive@v0.10.0", "."},            // replaces modules with forks and other versions
	} {
		t.Run(tt.project, func(t *testing.T) {
			source, _ := checkOut(t, r.upstream, []string{tt.project})
			g := inCopyOf(t, source, harness.NewGo(t, "GOPROXY="+r.gateway))
			got, partial := ringmodFindings(t, g, "go.mod")
			want := r.govulncheck(t, g, tt.dir)
			common := want.among(got)
			t.Logf("%d findings in the modules that govulncheck loads, %d in others", len(common), len(got)-len(common))
			if partial || len(common) == 0 || !slices.Equal(common, want.withoutGo()) {
				t.Errorf("ringmod found (partial: %t)\n%v\ngovulncheck found\n%v", partial, common, want.withoutGo())
			}
		})
	}
}

func TestRealProgramsHaveTheFindingsOfGovulncheckInEveryInputForm(t *testing.T) { //nolint:paralleltest // needs exclusive use of the machine
	r := newRealScanners(t)
	for _, tt := range []struct {
		path, version, dir string
		affected           bool   // the program's own module has findings
		replace            string // a replace directive to add
	}{
		{path: "github.com/ulikunitz/xz", version: "v0.5.8", dir: "cmd/gxz", affected: true}, // has no dependencies
		{path: "filippo.io/age", version: "v1.2.0", dir: "cmd/age-keygen", affected: true},
		{path: "github.com/rakyll/hey", version: "v0.1.4", dir: "."},
		{path: "github.com/pelletier/go-toml", version: "v1.4.0", dir: "cmd/tomljson"}, // only its tests need an affected module
		{
			path: "github.com/microcosm-cc/bluemonday", version: "v1.0.20", dir: "cmd/sanitise_ugc",
			replace: "golang.org/x/net=golang.org/x/net@v0.0.0-20181017193950-04a2e542c03f", // older than the requirement
		},
	} {
		t.Run(tt.path, func(t *testing.T) {
			source, _ := checkOut(t, r.upstream, []string{tt.path + "@" + tt.version})
			g := inCopyOf(t, source, harness.NewGo(t, "GOPROXY="+r.gateway))
			g.Env = append(g.Env, "GOFLAGS=-trimpath", "GOBIN="+filepath.Join(g.Dir, ".bin")) // -trimpath lets later runs use the build cache
			pkg := path.Join(tt.path, tt.dir)
			program := filepath.Join(g.Dir, ".bin", path.Base(pkg))
			if tt.replace == "" {
				pkg += "@" + tt.version
			} else {
				g.Must("mod", "edit", "-replace", tt.replace)
			}
			g.Must("mod", "tidy")
			g.Must("install", pkg)

			want := r.govulncheck(t, g, ".", "-mode", "binary", program)
			if slices.ContainsFunc(want.findings, func(f finding) bool { return f.Module == tt.path }) != tt.affected {
				t.Errorf("govulncheck found %v, want findings in the program's own module: %t", want.findings, tt.affected)
			}
			for _, form := range []string{"go version -m ", "go version -m -json "} {
				got, partial := ringmodFindings(t, g, form+".bin")
				common := slices.DeleteFunc(slices.Clone(got), func(f finding) bool { return want.platformSpecific[f.ID] && !slices.Contains(want.findings, f) })
				t.Logf("%s: %d findings in common, %d for other platforms", form, len(common), len(got)-len(common))
				if partial || !slices.Equal(common, want.findings) {
					t.Errorf("%s: ringmod found (partial: %t)\n%v\ngovulncheck found\n%v", form, partial, common, want.findings)
				}
			}
			r.compareSourceForms(t, g, tt.dir)
		})
	}
}

// compareSourceForms checks every form of a source tree against govulncheck's result for the package in dir.
func (r realScanners) compareSourceForms(t *testing.T, g *harness.Go, dir string) {
	t.Helper()
	want := r.govulncheck(t, g, dir)
	compare := func(form string) {
		got, partial := ringmodFindings(t, g, form)
		common := want.among(got)
		t.Logf("%s: %d findings in the versions that govulncheck loads, %d in others, partial: %t", form, len(common), len(got)-len(common), partial)
		// A graph hides replacements, and a go.mod for Go 1.16 or earlier needs its go.sum.
		mayBePartial := form == "go mod graph" || form == "go mod edit -json"
		if partial && !mayBePartial || !partial && !slices.Equal(common, want.withoutGo()) {
			t.Errorf("%s: ringmod found (partial: %t)\n%v\ngovulncheck found\n%v", form, partial, common, want.withoutGo())
		}
		replaced := func(f finding) bool { return want.loaded[f.Module] != "" && want.loaded[f.Module] != f.Version }
		if !partial && form != "go.sum" && slices.ContainsFunc(got, replaced) {
			t.Errorf("%s: ringmod checked a version that is not built: %v", form, got)
		}
	}
	for _, form := range []string{".", "go.mod", "go list -m all", "go list -m -json all", "go list -deps -json ./" + dir, "go mod edit -json", "go mod graph"} {
		compare(form)
	}
	g.Must("mod", "vendor")
	for _, form := range []string{"go.sum", "vendor/modules.txt"} {
		if _, err := os.Stat(filepath.Join(g.Dir, form)); err == nil || len(want.loaded) > 0 {
			compare(form)
		}
	}
	g.Must("work", "init", ".")
	compare("go.work")
}

// realScanners runs ringmod and govulncheck with the same copy of the real database.
type realScanners struct{ upstream, gateway, records, program string }

func newRealScanners(t *testing.T) realScanners {
	t.Helper()
	upstream := strings.FieldsFunc(realUpstream(t), func(r rune) bool { return r == ',' || r == '|' })[0]
	govulncheck, err := filepath.Abs("../../.tmp/bin/govulncheck")
	if err == nil {
		_, err = os.Stat(govulncheck)
	}
	if err != nil {
		t.Fatalf("%v: run make e2e", err)
	}
	database, _ := checkOut(t, upstream, []string{"golang.org/x/vulndb@latest"})
	records := "file://" + filepath.ToSlash(filepath.Join(database, "data", "osv"))
	gateway := harness.Serve(t, "--upstream", upstream, "--data-dir", t.TempDir(), "--vulndb", records)
	return realScanners{upstream, gateway.URL(), records, govulncheck}
}

type finding struct{ Module, Version, ID, Fixed string }

// inGo returns a finding in the standard library, for which the tools use different module paths and versions.
func inGo(id, fixed string) finding {
	return finding{Module: "stdlib", ID: id, Fixed: strings.TrimLeft(fixed, "gov")}
}

func sorted(findings []finding) []finding {
	slices.SortFunc(findings, func(a, b finding) int { return strings.Compare(a.Module+" "+a.ID, b.Module+" "+b.ID) })
	return findings
}

// ringmodFindings checks a file in the project or, if form starts with "go ", the output of that command.
func ringmodFindings(t *testing.T, g *harness.Go, form string) (findings []finding, partial bool) {
	t.Helper()
	if args, ok := strings.CutPrefix(form, "go "); ok {
		form = ".output"
		g.Write(form, g.Must(strings.Fields(args)...))
	}
	status, stdout, stderr := harness.Run(t, g.Env, "vuln", filepath.Join(g.Dir, form), "--json")
	var result struct {
		Findings []finding
		Coverage struct{ Partial bool }
	}
	err, want := json.Unmarshal([]byte(stdout), &result), 0
	if len(result.Findings) > 0 {
		want = 3
	} else if result.Coverage.Partial {
		want = 1
	}
	if status != want || err != nil {
		t.Fatalf("ringmod vuln: exit status %d, want %d, %v: %s", status, want, err, stderr)
	}
	for i, f := range result.Findings {
		if f.Module == "golang.org/toolchain" {
			result.Findings[i] = inGo(f.ID, f.Fixed)
		}
	}
	return sorted(result.Findings), result.Coverage.Partial
}

// govulncheckResult is the result of a scan at module level.
type govulncheckResult struct {
	findings         []finding
	loaded           map[string]string // the version of each checked dependency
	platformSpecific map[string]bool   // the IDs of records that name operating systems or architectures
}

func (r govulncheckResult) withoutGo() []finding {
	return slices.DeleteFunc(slices.Clone(r.findings), func(f finding) bool { return f.Module == "stdlib" })
}

// among returns the findings in the versions that govulncheck checked.
func (r govulncheckResult) among(findings []finding) []finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f finding) bool { return r.loaded[f.Module] != f.Version })
}

func (r realScanners) govulncheck(t *testing.T, g *harness.Go, dir string, args ...string) govulncheckResult {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), r.program, append([]string{"-scan", "module", "-format", "json", "-db", r.records}, args...)...)
	// -mod=mod is needed because the project comes from a module zip, which omits vendored
	// packages.
	cmd.Dir, cmd.Env, cmd.Stderr = filepath.Join(g.Dir, dir), append(slices.Clone(g.Env), "GOFLAGS=-mod=mod"), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	result := govulncheckResult{loaded: map[string]string{}, platformSpecific: map[string]bool{}}
	for messages := json.NewDecoder(bytes.NewReader(out)); messages.More(); {
		var m struct {
			SBOM struct {
				Modules []struct{ Path, Version string }
			}
			OSV struct {
				ID       string
				Affected json.RawMessage
			}
			Finding struct {
				OSV   string
				Fixed string `json:"fixed_version"`
				Trace []struct{ Module, Version string }
			}
		}
		if err := messages.Decode(&m); err != nil {
			t.Fatal(err)
		}
		for _, module := range m.SBOM.Modules {
			if module.Version != "" && module.Path != "stdlib" {
				result.loaded[module.Path] = module.Version
			}
		}
		result.platformSpecific[m.OSV.ID] = bytes.Contains(m.OSV.Affected, []byte(`"goos"`)) || bytes.Contains(m.OSV.Affected, []byte(`"goarch"`))
		switch f := m.Finding; {
		case f.OSV == "":
		case f.Trace[0].Module == "stdlib":
			result.findings = append(result.findings, inGo(f.OSV, f.Fixed))
		default:
			result.findings = append(result.findings, finding{f.Trace[0].Module, f.Trace[0].Version, f.OSV, f.Fixed})
		}
	}
	result.findings = slices.Compact(sorted(result.findings))
	return result
}
