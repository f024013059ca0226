package differential

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"

	"github.com/ringmod/ringmod/test/harness"
)

// Steps that are compared specially.
const (
	stepLatest   = "list -m @latest"
	stepHash     = "list -m @hash"
	stepBranch   = "list -m @branch"
	stepGetHash  = "get @hash"
	stepVersions = "list -m -versions"
	stepUpdates  = "list -m -u -versions"
)

// outcome is what one step reported for one module.
type outcome struct {
	Version   string   `json:",omitempty"`
	Time      string   `json:",omitempty"`
	Update    string   `json:",omitempty"`
	Retracted bool     `json:",omitempty"`
	Versions  []string `json:",omitempty"`
	Sums      []string `json:",omitempty"`
	Error     string   `json:",omitempty"`
}

// String returns the outcome as JSON.
func (o outcome) String() string {
	text, _ := json.Marshal(o)
	return string(text)
}

type key struct{ step, module string }

// client runs the go command with one GOPROXY and one module cache, and records the outcomes.
type client struct {
	t     *testing.T
	goCmd *harness.Go
	repos []*repository
	skip  []string // steps

	outcomes map[key]outcome
	failed   map[string]string // error output by step, if the whole command failed
	projects []string          // go.mod files
}

func newClient(t *testing.T, repos []*repository, env ...string) *client {
	t.Helper()
	return &client{
		t: t, repos: repos, goCmd: harness.NewGo(t, append(slices.Clip(env), "GOSUMDB=off", "GOGC=400")...),
		outcomes: make(map[key]outcome), failed: make(map[string]string),
	}
}

// play runs all steps except download.
func (c *client) play() {
	latest := func(m *module) string { return m.path + "@latest" }
	exact := func(m *module) string { return m.path + "@" + m.exact }
	prefix := func(m *module) string { return m.path + "@" + m.prefix }
	hash := func(m *module) string { return m.path + "@" + m.revision.hash[:12] }
	bare := func(m *module) string { return m.path }

	// Hashes come first, because the go command also looks them up in its module cache.
	c.list(stepHash, c.each(hash)...)
	c.list(stepBranch, c.each(func(m *module) string { return m.path + "@" + m.branch })...)
	c.list(stepLatest, c.each(latest)...)
	c.list(stepVersions, append([]string{"-versions"}, c.each(bare)...)...)

	c.newProject(nil)
	c.edit("get @latest", "get", c.each(latest)...)
	c.newProject(nil)
	c.edit("get @prefix", "get", c.each(prefix)...)
	c.newProject(nil)
	c.edit(stepGetHash, "get", c.each(hash)...)
	c.newProject(nil)
	c.edit("get package", "get", c.each(func(m *module) string { return m.path + "/sub" })...)
	c.newProject(c.each(bare))
	c.edit("mod tidy", "mod", "tidy")

	c.newProject(c.each(bare))
	if c.edit("get @version", "get", c.each(exact)...) {
		c.list(stepUpdates, "-u", "-versions", "all")
		c.edit("get -u", "get", "-u", ".")
	}
	for _, r := range c.repos {
		c.install(r.modules[0].path)
	}
}

// each returns one argument for each module.
func (c *client) each(arg func(*module) string) (args []string) {
	for _, r := range c.repos {
		for _, m := range r.modules {
			args = append(args, arg(m))
		}
	}
	return args
}

// run runs the go command, unless the step is skipped, and records a failure.
func (c *client) run(step string, args ...string) (stdout, stderr string, ok bool) {
	if slices.Contains(c.skip, step) {
		return "", "", false
	}
	var out, errOut strings.Builder
	cmd := exec.CommandContext(c.t.Context(), "go", args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = c.goCmd.Dir, c.goCmd.Env, &out, &errOut
	err := cmd.Run()
	if err != nil {
		progress := regexp.MustCompile(`(?m)^go: (downloading|finding|found|warning:) .*\n`)
		c.failed[step] = cmp.Or(progress.ReplaceAllString(errOut.String(), ""), err.Error()+"\n"+out.String())
	}
	return out.String(), errOut.String(), err == nil
}

// decode parses the output of a go command with -json.
func decode[T any](t *testing.T, text string) (all []T) {
	t.Helper()
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var v T
		if err := decoder.Decode(&v); err != nil {
			t.Fatalf("%v in %s", err, text)
		}
		all = append(all, v)
	}
	return all
}

func (c *client) list(step string, args ...string) {
	type listed struct {
		Path, Version, Time string
		Main                bool
		Versions, Retracted []string
		Update              struct{ Version string }
		Error               struct{ Err string }
	}
	out, _, _ := c.run(step, append([]string{"list", "-m", "-e", "-json"}, args...)...)
	for _, m := range decode[listed](c.t, out) {
		if !m.Main {
			c.outcomes[key{step, m.Path}] = outcome{
				Version: m.Version, Time: m.Time, Update: m.Update.Version, Retracted: len(m.Retracted) > 0, Versions: m.Versions, Error: m.Error.Err,
			}
		}
	}
}

// newProject changes to a new main module that imports the given packages.
func (c *client) newProject(imports []string) {
	c.goCmd.Dir = c.t.TempDir()
	c.goCmd.Write("go.mod", "module app\n"+goDirective)
	var source strings.Builder
	for _, name := range imports {
		fmt.Fprintf(&source, "import _ %q\n", name)
	}
	c.goCmd.Write("app.go", "package app\n"+source.String())
	c.projects = append(c.projects, filepath.Join(c.goCmd.Dir, "go.mod"))
}

// edit runs a command that changes the project, and records its go.mod and go.sum.
func (c *client) edit(step, command string, args ...string) bool {
	if _, _, ok := c.run(step, append([]string{command}, args...)...); !ok {
		return false
	}
	goMod, errMod := os.ReadFile(filepath.Join(c.goCmd.Dir, "go.mod"))
	goSum, errSum := os.ReadFile(filepath.Join(c.goCmd.Dir, "go.sum"))
	if err := errors.Join(errMod, errSum); err != nil {
		c.t.Fatal(err)
	}
	file, err := modfile.Parse("go.mod", goMod, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, r := range file.Require {
		c.outcomes[key{step, r.Mod.Path}] = outcome{Version: r.Mod.Version}
	}
	for line := range strings.Lines(string(goSum)) {
		name, sum, _ := strings.Cut(strings.TrimSpace(line), " ")
		o := c.outcomes[key{step, name}]
		o.Sums = append(o.Sums, sum)
		c.outcomes[key{step, name}] = o
	}
	return true
}

// install records the build information that 'go install' would link into a program.
func (c *client) install(modulePath string) {
	step := "install " + modulePath + "/cmd@latest"
	_, script, ok := c.run(step, "install", "-n", modulePath+"/cmd@latest")
	if !ok {
		return
	}
	modules := regexp.MustCompile(`\\n(?:mod|dep)\\t([^\\]+)\\t([^\\]+)\\t(h1:[^\\]+)`).FindAllStringSubmatch(script, -1)
	if len(modules) == 0 {
		c.t.Fatalf("go %s printed no build information:\n%s", step, script)
	}
	for _, m := range modules {
		c.outcomes[key{step, m[1]}] = outcome{Version: m[2], Sums: []string{m[3]}}
	}
}

// download records the hashes of versions, given as module@version.
func (c *client) download(versions []string) {
	type downloaded struct{ Path, Version, Sum, GoModSum, Error string }
	c.goCmd.Dir = c.t.TempDir()
	out, _, _ := c.run("mod download", append([]string{"mod", "download", "-json"}, versions...)...)
	for _, m := range decode[downloaded](c.t, out) {
		c.outcomes[key{"mod download @" + m.Version, m.Path}] = outcome{Sums: []string{m.Sum, m.GoModSum}, Error: m.Error}
	}
}

// selected returns the versions that the steps selected, as module@version. It omits branches,
// which are not compared without upstream.
func (c *client) selected() (versions []string) {
	for k, o := range c.outcomes {
		if o.Version != "" && k.step != stepBranch {
			versions = append(versions, k.module+"@"+o.Version)
		}
	}
	slices.Sort(versions)
	return slices.Compact(versions)
}
