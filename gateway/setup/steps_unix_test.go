//go:build unix

package setup_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/setup"
)

// goEnvAfter runs a script and then steps with new settings of the go command, and returns the named ones.
func goEnvAfter(t *testing.T, script string, steps []setup.Step, names string) []string {
	t.Helper()
	lines := []string{script}
	for _, step := range steps {
		if strings.Contains(step.Command, "go env") { // the others install and run ringmod
			lines = append(lines, step.Command)
		}
	}
	home := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.Join(append(lines, "go env "+names), "\n"))
	cmd.Dir = home
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "GOENV=" + filepath.Join(home, "env"), "TEST_TELEMETRY_DIR=" + os.DevNull}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return strings.Split(string(out), "\n")
}

func TestStepsKeepPrivateNamesFromPublicHosts(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ visible, script string }{
		"GOPRIVATE for another host":  {"corp.test", "go env -w GOPRIVATE=own.test"},
		"GONOPROXY=none":              {"corp.test", "go env -w GOPRIVATE=own.test GONOPROXY=none"},
		"patterns hidden from viewer": {"", "go env -w GOPRIVATE=own.test GONOSUMDB=corp.test,own.test"},
		"shell syntax in a pattern":   {`*.test,"$(false)`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			info := setup.Info{Address: setup.Address{Scheme: "https", Host: "gateway.test"}, Private: tt.visible}
			inUse := goEnvAfter(t, tt.script, info.Steps(), "GONOSUMDB")
			restored := goEnvAfter(t, tt.script, slices.Concat(info.Steps(), info.OptionalSteps()), "GOPROXY GONOPROXY GONOSUMDB")
			if strings.Contains(restored[0], "gateway.test") {
				t.Errorf("GOPROXY is still %s", restored[0])
			}
			for what, patterns := range map[string]string{"GONOSUMDB": inUse[0], "restored GONOPROXY": restored[1], "restored GONOSUMDB": restored[2]} {
				for path, want := range map[string]bool{"corp.test/m": true, "own.test/m": true, "golang.org/x/mod": false} {
					if got := module.MatchPrefixPatterns(patterns, path); got != want {
						t.Errorf("%s=%s: matches %s: %t", what, patterns, path, got)
					}
				}
			}
		})
	}
}
