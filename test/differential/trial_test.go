package differential

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// After each command, the host may have sent ringmod costFactor times what it sent the go command, plus costSlack bytes.
const (
	costFactor  = 1.2
	costSlack   = 64 << 10 // for repeated listings of a few refs
	historySize = 1 << 20  // of a file that only the first commit has
)

// trial runs commands for one module, through ringmod and directly. Each side has its own copy of the host.
type trial struct {
	t      *testing.T
	random *rand.Rand
	setup  hostSetup
	repo   *repository
	module *module

	host   *gitserver.Server
	binary string
	node   *harness.Process
	client *harness.Go // its module cache is emptied before each command

	directHost *gitserver.Server // is always healthy
	direct     *harness.Go       // keeps its clone, as ringmod does
	excess     int64             // bytes that were already reported
}

func newTrial(t *testing.T, seed uint64) *trial {
	t.Helper()
	w := &trial{
		t: t, random: rand.New(rand.NewPCG(seed, 4)), setup: chooseHost(seed), binary: *binary,
		host: gitserver.New(t), directHost: gitserver.New(t),
	}
	if w.binary == "" {
		w.binary = harness.Binary(t)
	}
	prefix, entry := team, tokenEntry
	switch w.setup.vendor {
	case gitserver.Bitbucket, gitserver.AzureDevOps: // the go command does not use their go-import pages
		prefix = vanityHost
	case gitserver.GitHub:
		entry = installApp(t, w.host)
	}
	w.createRepository(seed, prefix)

	env, flags := nodeSettings(t, w.host, entry)
	w.node = harness.ServeProgram(t, w.binary, env, append(flags, "--data-dir", t.TempDir(), "--sumdb", "off")...)
	w.client = harness.NewGo(t, "GOPROXY="+w.node.URL(), "GOSUMDB=off", "GOVCS=*:off", "GOGC=400")

	noCAs, config := t.TempDir(), filepath.Join(t.TempDir(), "gitconfig")
	writeFile(t, config, cheapGit)
	w.direct = harness.NewGo(t, slices.Concat(w.directHost.Env(), loginEnv(t), []string{
		"GOPROXY=direct", "GOSUMDB=off", "GOGC=400", "GIT_ALLOW_PROTOCOL=https",
		"GIT_CONFIG_GLOBAL=" + config, "GIT_CONFIG_NOSYSTEM=1", "SSL_CERT_DIR=" + noCAs, "GIT_SSL_CAPATH=" + noCAs,
	})...)
	return w
}

func (w *trial) createRepository(seed uint64, prefix string) {
	w.repo = generate(seed, prefix)
	// Commits form one line, so only the last branch can get more.
	branch := w.repo.commits[len(w.repo.commits)-1].branch
	w.module = systest.Pick(w.random, slices.DeleteFunc(slices.Clone(w.repo.modules), func(m *module) bool { return m.branch != branch }))

	incompressible := make([]byte, historySize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(incompressible)
	w.repo.commits = slices.Insert(w.repo.commits, 0,
		&commit{branch: "main", note: "adds a large file", files: map[string]string{"data": string(incompressible)}},
		&commit{branch: "main", note: "empties it", files: map[string]string{"data": ""}},
	)
	for _, server := range []*gitserver.Server{w.host, w.directHost} {
		w.repo.push(w.t, server)
		w.setup.apply(w.t, server, w.repo.name())
	}
	w.t.Cleanup(func() {
		if w.t.Failed() {
			w.t.Log(w.repo)
		}
	})
}

func (w *trial) setCondition(p gitserver.Profile) {
	w.t.Logf("condition: %+v", p)
	w.setup.setCondition(w.t, w.host, p)
}

// release pushes a new latest version, which it returns, and one more commit.
func (w *trial) release() string {
	g, m := generator{w.random, w.repo}, w.module
	g.commit(m, fmt.Sprintf("v%d.%d.0", m.major, m.minor+1))
	g.commit(m, "")
	w.push()
	return m.versions[len(m.versions)-1]
}

// push updates both hosts, and notifies ringmod as a webhook would.
func (w *trial) push() {
	w.t.Log("push and refresh")
	w.repo.push(w.t, w.directHost)
	w.repo.push(w.t, w.host)
	if status, stdout, stderr := harness.RunProgram(w.t, w.binary, nil, "refresh", w.repo.root+"/...", "--addr", w.node.GRPC); status != 0 {
		w.t.Fatalf("ringmod refresh: exit status %d\n%s%s", status, stdout, stderr)
	}
}

// get returns the arguments that add the module's package to a project.
func (w *trial) get(query string) []string { return []string{"get", w.module.path + "/sub@" + query} }

// run runs the go command in a new project that imports the module's package, and returns its go.mod and go.sum.
func (w *trial) run(goCmd *harness.Go, args []string) (files string, err error) {
	goCmd.Dir = w.t.TempDir()
	goCmd.Write("go.mod", "module app\n"+goDirective)
	goCmd.Write("app.go", fmt.Sprintf("package app\nimport _ %q\n", w.module.path+"/sub"))
	if err := os.RemoveAll(w.client.ModCache); err != nil {
		w.t.Fatal(err)
	}
	if out, err := goCmd.Run(args...); err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	goMod, errMod := os.ReadFile(filepath.Join(goCmd.Dir, "go.mod"))
	goSum, errSum := os.ReadFile(filepath.Join(goCmd.Dir, "go.sum"))
	return string(goMod) + string(goSum), errors.Join(errMod, errSum)
}

// required returns the module's version in the result of run.
func (w *trial) required(files string) string {
	words := strings.Fields(files)
	return words[slices.Index(words, w.module.path)+1]
}

func (w *trial) directly(args []string) string {
	files, err := w.run(w.direct, args)
	if err != nil {
		w.t.Fatalf("the oracle failed: %v", err)
	}
	return files
}

// refusal matches the go command's report of a status that does not mean "not found".
var refusal = regexp.MustCompile(`reading http\S+: (403|50[234]) `)

// try runs a command through ringmod. It must write want, or fail because of a refusal, which try returns.
func (w *trial) try(args []string, want string) error {
	got, err := w.run(w.client, args)
	switch {
	case err != nil && !refusal.MatchString(err.Error()):
		w.t.Fatalf("false not found: %v", err)
	case err == nil && got != want:
		w.t.Fatalf("wrong files: go %s wrote\n%s\nwant\n%s", strings.Join(args, " "), got, want)
	}
	return err
}

// match expects a command to write the files that it writes directly, and returns them.
func (w *trial) match(args []string) string {
	want := w.directly(args)
	if err := w.try(args, want); err != nil {
		w.t.Fatalf("failed command: %v", err)
	}
	w.checkCost(args)
	return want
}

// matchEventually is like match, but repeats the command after a refusal.
func (w *trial) matchEventually(args []string) {
	want := w.directly(args)
	systest.Within(w.t, 2*time.Minute, "the node to recover", func() error {
		err := w.try(args, want)
		if err != nil {
			time.Sleep(time.Second) // paces the go commands
		}
		return err
	})
	w.checkCost(args)
}

func (w *trial) checkCost(args []string) {
	got, direct := w.host.Sent(), w.directHost.Sent()
	summary := fmt.Sprintf("after go %s, the host has sent %d bytes to ringmod and %d to direct", strings.Join(args, " "), got, direct)
	if excess := got - int64(costFactor*float64(direct)); excess > w.excess+costSlack {
		w.excess = excess
		w.t.Errorf("too many bytes: %s", summary)
		return
	}
	w.t.Log(summary)
}
