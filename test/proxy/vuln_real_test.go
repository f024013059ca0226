package proxy

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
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
	for _, tt := range []struct{ project, dir string }{
		{"github.com/labstack/echo/v4@v4.11.1", "middleware"}, // declares go 1.17
		{"github.com/rakyll/hey@v0.1.4", "."},                 // declares go 1.13; golang.org/x/text appears only in its go.sum
		{"github.com/wagoodman/dive@v0.10.0", "."},            // replaces modules with forks and other versions
	} {
		t.Run(tt.project, func(t *testing.T) {
			source, _ := checkOut(t, upstream, []string{tt.project})
			g := inCopyOf(t, source, harness.NewGo(t, "GOPROXY="+gateway.URL()))
			got := ringmodFindings(t, g)
			want, loaded := govulncheckFindings(t, g, govulncheck, tt.dir, records)
			var common []finding
			others := map[string]int{}
			for _, f := range got {
				if loaded[f.Module] {
					common = append(common, f)
				} else {
					others[f.Module]++
				}
			}
			t.Logf("%d findings in the modules that govulncheck loads; in other modules: %v", len(common), others)
			if len(want) == 0 || !slices.Equal(sorted(common), sorted(want)) {
				t.Errorf("ringmod found\n%v\ngovulncheck found\n%v", common, want)
			}
		})
	}
}

type finding struct{ Module, Version, ID, Fixed string }

func sorted(findings []finding) []finding {
	slices.SortFunc(findings, func(a, b finding) int { return strings.Compare(a.Module+" "+a.ID, b.Module+" "+b.ID) })
	return findings
}

func ringmodFindings(t *testing.T, g *harness.Go) []finding {
	t.Helper()
	status, stdout, stderr := harness.Run(t, g.Env, "vuln", filepath.Join(g.Dir, "go.mod"), "--json")
	var result struct{ Findings []finding }
	if err := json.Unmarshal([]byte(stdout), &result); status != 3 || err != nil {
		t.Fatalf("ringmod vuln: exit status %d, %v: %s", status, err, stderr)
	}
	return result.Findings
}

// govulncheckFindings returns the findings outside the standard library, and the paths of the checked modules.
func govulncheckFindings(t *testing.T, g *harness.Go, govulncheck, dir, database string) (findings []finding, loaded map[string]bool) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), govulncheck, "-scan", "module", "-format", "json", "-db", database)
	// -mod=mod is needed because the project comes from a module zip, which omits vendored
	// packages.
	cmd.Dir, cmd.Env, cmd.Stderr = filepath.Join(g.Dir, dir), append(slices.Clone(g.Env), "GOFLAGS=-mod=mod"), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	loaded = map[string]bool{}
	for messages := json.NewDecoder(bytes.NewReader(out)); messages.More(); {
		var m struct {
			SBOM    struct{ Modules []struct{ Path string } }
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
			loaded[module.Path] = true
		}
		if f := m.Finding; f.OSV != "" && f.Trace[0].Module != "stdlib" {
			findings = append(findings, finding{f.Trace[0].Module, f.Trace[0].Version, f.OSV, f.Fixed})
		}
	}
	return slices.Compact(sorted(findings)), loaded
}
