package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The advice tests run only on Linux, because the go command of other systems ignores SSL_CERT_FILE.

// adviceCase is a problem that ends when the user follows the advice in its message.
// Its scripts and settings may use the terminal's variables.
type adviceCase struct {
	name    string
	setup   string // script that causes the problem
	command string // script that reports it; the default is "ringmod doctor"
	problem string // regexp that matches the output only while the problem lasts
	advice  string // regexp for the advice to follow, at each match; the default is doctorFixes
	script  string // template for following it, as in Regexp.Expand; the default is the first group

	// act replaces script for advice that a shell cannot follow, such as a restart. It receives the groups of the first match.
	act func(groups ...string)
	// limit is how long the problem may take to appear, and to end. The default is systest.Timeout.
	limit time.Duration

	changes map[string]string // new values of Go settings; all others must keep theirs
	check   string            // script that must succeed afterwards
}

const (
	doctorFixes = `(?m)^ {10}(.+)$`
	adviceToken = "developer-Zk3uVq8w"
)

// placeholders fills in what only the user knows.
var placeholders = strings.NewReplacer("password TOKEN", "password "+adviceToken, ":TOKEN@", ":"+adviceToken+"@", "GOPROXY=URL", "GOPROXY=$GW", "login URL", "login $GW")

// terminal is a user's shell with go and ringmod in PATH. Variables persist between scripts.
type terminal struct {
	t            *testing.T
	dir, envFile string
	env          []string
}

// newTerminal saves GOPROXY and GOSUMDB with 'go env -w', and adds env to the environment.
func newTerminal(t *testing.T, fake *upstreamtest.Server, goproxy string, env ...string) *terminal {
	t.Helper()
	g, dir := systest.NewGo(t, fake, goproxy), t.TempDir()
	if err := os.Symlink(harness.Binary(t), filepath.Join(dir, "ringmod")); err != nil {
		t.Fatal(err)
	}
	saved := adviceFile(t, "GOPROXY="+goproxy+"\nGOSUMDB="+fake.SumdbKey()+"\n")
	env = slices.Concat(g.Env, []string{"GOENV=" + saved, "GOPROXY=", "GOSUMDB=", "GOFLAGS=", "PATH=" + dir + ":" + os.Getenv("PATH")}, env)
	// Cases change GOFLAGS, so they cannot rely on -modcacherw.
	t.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", g.ModCache).Run() })
	return &terminal{t: t, dir: g.Dir, envFile: filepath.Join(dir, "environment"), env: env}
}

func adviceFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// run runs a script until a command fails, and returns its combined output.
func (u *terminal) run(script string) (string, error) {
	u.t.Helper()
	cmd := exec.CommandContext(u.t.Context(), "sh", "-ec", `trap 'env -0 >"$0"' EXIT`+"\n"+script, u.envFile)
	cmd.Dir, cmd.Env = u.dir, u.env
	out, runErr := cmd.CombinedOutput()
	crash.Check(u.t, script, string(out))
	env, err := os.ReadFile(u.envFile)
	if err != nil {
		u.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	u.env = strings.Split(strings.TrimSuffix(string(env), "\x00"), "\x00")
	return string(out), runErr
}

func (u *terminal) must(script string) string {
	u.t.Helper()
	out, err := u.run(script)
	if err != nil {
		u.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// await repeats a script until it succeeds.
func (u *terminal) await(script string) {
	u.t.Helper()
	systest.Within(u.t, systest.Timeout, script, func() error {
		if out, err := u.run(script); err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

func (u *terminal) goSettings() (settings map[string]string) {
	u.t.Helper()
	out := u.must("go env -json GOAUTH GOFLAGS GOINSECURE GONOPROXY GONOSUMDB GOPRIVATE GOPROXY GOSUMDB 2>/dev/null")
	if err := json.Unmarshal([]byte(out), &settings); err != nil {
		u.t.Fatalf("%v\n%s", err, out)
	}
	return settings
}

// follow causes the problem, follows all of the advice in the order printed, and waits for the problem to end.
func (u *terminal) follow(c adviceCase) {
	t := u.t
	t.Helper()
	command, problem := cmp.Or(c.command, "ringmod doctor"), regexp.MustCompile(c.problem)
	advice, limit := regexp.MustCompile(cmp.Or(c.advice, doctorFixes)), cmp.Or(c.limit, systest.Timeout)
	u.await(c.setup)
	want := u.goSettings()
	var message string
	systest.Within(t, limit, "the problem is reported with advice", func() error {
		if message, _ = u.run(command); !problem.MatchString(message) || !advice.MatchString(message) {
			return fmt.Errorf("%s: want %s and %s, got:\n%s", command, problem, advice, message)
		}
		return nil
	})
	t.Logf("%s:\n%s", command, message)
	if c.act != nil {
		c.act(advice.FindStringSubmatch(message)[1:]...)
	} else {
		for _, match := range advice.FindAllStringSubmatchIndex(message, -1) {
			script := string(advice.ExpandString(nil, cmp.Or(c.script, "$1"), message, match))
			u.must(placeholders.Replace(script))
		}
	}
	for name, value := range c.changes {
		want[name] = u.must(`printf %s "` + value + `"`)
	}
	if got := u.goSettings(); !maps.Equal(got, want) {
		t.Fatalf("the advice leads to the settings\n%q, want\n%q", got, want)
	}
	systest.Within(t, limit, "the problem ends", func() error {
		if out, err := u.run(command); err != nil || problem.MatchString(out) {
			return errors.Join(err, fmt.Errorf("%s printed:\n%s", command, out))
		}
		return nil
	})
	u.await(c.check)
}

// followAll runs each case in a new terminal.
func followAll(t *testing.T, open func(*testing.T) *terminal, cases []adviceCase) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			open(t).follow(c)
		})
	}
}

// deployment is a cluster whose first member, n1, has both roles and keeps its addresses when it restarts. The terminal uses n1.
type deployment struct {
	*harness.Cluster
	*terminal
}

// deploy starts n1, with env in its environment. Every member gets the flags.
func deploy(t *testing.T, fake *upstreamtest.Server, env []string, flags ...string) deployment {
	t.Helper()
	c := harness.NewCluster(t, append([]string{"--upstream", fake.URL, "--sumdb", fake.SumdbKey()}, flags...)...)
	p := c.StartServe(harness.Spec{Name: "n1", Env: env, Flags: []string{
		"--http-addr", reserve.Address(t), "--grpc-addr", reserve.Address(t),
	}})
	c.WaitConverged()
	return deployment{c, newTerminal(t, fake, p.URL(), "RINGMOD_ADDR="+p.GRPC, "GW="+p.URL(), "ADMIN="+p.Admin)}
}

// restart restarts n1 with additional flags.
func (d deployment) restart(flags ...string) {
	d.Member("n1").Stop()
	d.Restart("n1", flags...)
}

// rebuild restarts n1 with an empty data directory.
func (d deployment) rebuild(flags ...string) {
	d.restart(append([]string{"--data-dir", d.t.TempDir()}, flags...)...)
}
