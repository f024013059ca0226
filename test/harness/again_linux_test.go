package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// againFixture is the source of two tests for .ci/again to run. Each test appends its flags to the
// file "runs". An environment variable named after the test selects whether and how it fails. The
// source has a build tag, so a retry finds the tests only if it uses the original build flags.
const againFixture = `//go:build fixture

package fixture

import ("flag"; "fmt"; "os"; "strings"; "testing")

func run(t *testing.T) {
	before, _ := os.ReadFile("runs")
	line := fmt.Sprintln(t.Name(), testing.Short(), flag.Lookup("test.shuffle").Value, strings.Contains(os.Getenv("GOFLAGS"), "-exec"))
	os.WriteFile("runs", append(before, line...), 0o600)
	mode := os.Getenv(t.Name())
	if mode == "" || strings.Contains(string(before), t.Name()) && !strings.Contains(mode, "always") {
		return
	}
	t.Run("sub", func(t *testing.T) {
		if strings.Contains(mode, "process") { t.Log(%q, "n1") }
		if strings.Contains(mode, "race") { fmt.Println("WARNING: DATA RACE") }
		t.Error("first failure")
		if strings.Contains(mode, "panic") { panic("fixture") }
	})
}

func TestA(t *testing.T) { run(t) }
func TestB(t *testing.T) { run(t) }
`

func TestCIRetriesAFailedTestOnlyIfItStartedAProcess(t *testing.T) {
	t.Parallel()
	again, err := filepath.Abs("../../.ci/again")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, a, b      string
		retried, passes bool
	}{
		{name: "no failure", passes: true},
		{name: "flaky process test", a: "process", retried: true, passes: true},
		{name: "broken process test", a: "process always", retried: true},
		{name: "flaky unit test", a: "unit"},
		{name: "flaky process and unit tests", a: "process", b: "unit"},
		{name: "data race", a: "process race"},
		{name: "panic", a: "process panic"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			g := NewGo(t, "TestA="+tt.a, "TestB="+tt.b)
			g.Write("go.mod", "module fixture\n\ngo 1.26\n")
			g.Write("fixture_test.go", fmt.Sprintf(againFixture, processMarker))
			cmd := exec.CommandContext(t.Context(), again, "go", "test", "-vet=off", "-tags=fixture", "-short", "-shuffle=on", "./...")
			cmd.Dir, cmd.Env = g.Dir, g.Env
			output, err := cmd.CombinedOutput()
			out := string(output)
			if (err == nil) != tt.passes || strings.Contains(out, "FLAKY: TestA") != (tt.retried && tt.passes) || strings.Contains(out, "first failure") != (tt.a != "") {
				t.Errorf("error %v, want success %v; output:\n%s", err, tt.passes, out)
			}
			runs, err := os.ReadFile(filepath.Join(g.Dir, "runs"))
			if err != nil {
				t.Fatal(err)
			}
			got := slices.DeleteFunc(slices.Collect(strings.Lines(string(runs))), func(line string) bool { return strings.HasSuffix(line, " true on false\n") })
			var want []string
			if tt.retried {
				_, rest, _ := strings.Cut(out, "-test.shuffle ")
				seed, _, _ := strings.Cut(rest, "\n")
				want = []string{"TestA true " + seed + " false\n"}
			}
			if !slices.Equal(got, want) {
				t.Errorf("retries %q, want %q", got, want)
			}
		})
	}
}
