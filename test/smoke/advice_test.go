package smoke

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestAdviceOnGONOSUMDBEndsTheErrorAndKeepsOtherModulesVerified(t *testing.T) {
	t.Parallel()
	const private = "github.com/acme/lib@v1.0.0"
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "github.com/acme/lib", Version: "v1.0.0"})
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--private", "other.test,github.com/acme", "--private-upstream", fake.URL)
	for name, command := range map[string][]string{
		"gateway": {"go", "mod", "download", private},
		"doctor":  {harness.Binary(t), "doctor", private},
	} {
		t.Run(name, func(t *testing.T) {
			g := systest.NewGo(t, fake, p.URL())
			g.Env = append(g.Env, "GOENV="+filepath.Join(t.TempDir(), "env"))
			run := func(args ...string) (string, error) {
				cmd := exec.Command(args[0], args[1:]...)
				cmd.Dir, cmd.Env = g.Dir, g.Env
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			g.Must("env", "-w", "GONOSUMDB=*.earlier.test")
			out, err := run(command...)
			advice := regexp.MustCompile(`go env -w .*GONOSUMDB=.*`).FindString(out)
			if err == nil || advice == "" {
				t.Fatalf("got %v, want a failure with advice:\n%s", err, out)
			}
			if out, err := run("sh", "-c", advice); err != nil {
				t.Fatalf("%s: %v\n%s", advice, err, out)
			}
			if out, err := run(command...); err != nil {
				t.Errorf("after %s: %v\n%s", advice, err, out)
			}
			unverified := privacy.Patterns(strings.TrimSpace(g.Must("env", "GONOSUMDB")))
			for path, want := range map[string]bool{"github.com/acme/other": true, "git.earlier.test/m": true, "github.com/spf13/cobra": false} {
				if got := unverified.Match(path); got != want {
					t.Errorf("GONOSUMDB=%s matches %s: got %v, want %v", unverified, path, got, want)
				}
			}
		})
	}
}
