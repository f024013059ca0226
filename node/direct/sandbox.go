package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
)

var inheritedEnv = []string{
	"PATH", "TMPDIR", "TMP", "TEMP", "LANG", "SSL_CERT_FILE", "SSL_CERT_DIR",
	"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy",
	"GOVCS", "GOINSECURE", "SSH_AUTH_SOCK", "GIT_SSH", "GIT_SSH_COMMAND", "HGRCPATH",
}

// Environ returns the part of this process's environment that Config.Env should contain: PATH,
// LANG, temporary directories, network, TLS and SSH settings, GOVCS, GOINSECURE and HGRCPATH.
func Environ() []string {
	var env []string
	for _, name := range inheritedEnv {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// prepare creates the sandbox on first use, and again if it has been deleted.
func (d *Direct) prepare() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := os.Stat(d.visitsDir()); d.prepared && !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	// Remove the temporary files of a killed process. A git that has outlived it may still be writing some.
	_ = os.RemoveAll(d.visitsDir())
	err := errors.Join(
		d.removeOldCaches(), d.prepareHome(d.publicAccess), d.prepareHome(d.privateAccess), d.linkNetrc(),
		os.MkdirAll(d.workDir(), 0o700), os.WriteFile(filepath.Join(d.workDir(), "go.mod"), []byte("module work\n"), 0o600),
		os.MkdirAll(d.visitsDir(), 0o700),
	)
	if err == nil && !d.prepared {
		err = d.clones.Load()
		d.prepared = err == nil
	}
	return err
}

func (d *Direct) prepareHome(a *access) error {
	// Turn telemetry (golang.org/x/telemetry) off, or the go command leaves a child process running.
	telemetry := filepath.Join(a.home, ".config", "go", "telemetry")
	var hgrc string
	if d.cfg.CAFile != "" {
		hgrc = "[web]\ncacerts = " + d.cfg.CAFile + "\n"
	}
	if !a.private {
		hgrc += "[ui]\nssh = false\n"
	}
	return errors.Join(
		os.MkdirAll(telemetry, 0o700), os.WriteFile(filepath.Join(telemetry, "mode"), []byte("off\n"), 0o600),
		os.WriteFile(filepath.Join(a.home, ".hgrc"), []byte(hgrc), 0o600),
	)
}

// linkNetrc links the netrc file into the HOME of private modules, the only place where git looks for it. On Windows,
// where symbolic links require a privilege, decodeNetrc copies the file instead.
func (d *Direct) linkNetrc() error {
	link := filepath.Join(d.privateAccess.home, ".netrc")
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if d.cfg.Netrc == "" || runtime.GOOS == "windows" {
		return nil
	}
	return os.Symlink(d.cfg.Netrc, link)
}

// workDir returns the directory in which commands run. It contains an empty module, so that they
// ignore any go.mod above the data directory.
func (d *Direct) workDir() string { return filepath.Join(d.cfg.Dir, "work") }

// environ returns the environment that all commands with the access a share. For duplicate names, the last value wins.
func (d *Direct) environ(a *access) []string {
	env := slices.Clone(a.env)
	if d.cfg.Agent != "" {
		env = append(env, "GIT_HTTP_USER_AGENT="+d.gitAgent())
	}
	return append(env,
		"HOME="+a.home, "XDG_CONFIG_HOME="+filepath.Join(a.home, ".config"), "PWD="+d.workDir(),
		"GOPATH="+filepath.Join(d.cfg.Dir, "gopath"), "GOCACHE="+filepath.Join(d.cfg.Dir, "build"),
		"GOENV=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GOWORK=off", "GO111MODULE=on",
		"GOPROXY=direct", "GONOPROXY=none", "GOSUMDB=off", "GOPRIVATE="+d.cfg.Private,
		"GIT_TERMINAL_PROMPT=0", "GIT_ASKPASS=", "SSH_ASKPASS=", "SSH_ASKPASS_REQUIRE=never", "GCM_INTERACTIVE=never",
		"GIT_CONFIG_NOSYSTEM=1", "GIT_CEILING_DIRECTORIES="+d.cfg.Dir, "HGPLAIN=1", "LC_ALL=C",
	)
}

// getenv returns a variable of Config.Env.
func (d *Direct) getenv(name string) string {
	for _, variable := range slices.Backward(d.cfg.Env) {
		if value, ok := strings.CutPrefix(variable, name+"="); ok {
			return value
		}
	}
	return ""
}

// run runs c in the sandbox, in a span of its own.
func (d *Direct) run(ctx context.Context, c command.Command) error {
	c.Dir = d.workDir()
	_, span := spans.Start(ctx, trace.SpanKindInternal, filepath.Base(c.Program))
	start := time.Now()
	err := c.Run(ctx)
	logged := err
	if exit, ok := errors.AsType[*command.ExitError](err); ok { // its output may contain secrets
		logged = exit.Err
	}
	spans.End(span, logged)
	d.log.DebugContext(ctx, "command", "program", c.Program+" "+c.Args[0], "duration_ms", time.Since(start).Milliseconds(), "err", logged)
	return err
}

// acquireSlot waits until fewer than Config.AtOnce go commands and zip builders are running.
func (d *Direct) acquireSlot(ctx context.Context) (release func(), err error) {
	return d.slots.Enter(ctx, false, cacheapi.Options{})
}

// minGit is the first release that honors GIT_CONFIG_GLOBAL, through which git gets its credentials.
const minGit = "v2.32"

var gitRelease = regexp.MustCompile(`\d+\.\d+(\.\d+)?`)

// installedGit describes the git in PATH.
type installedGit struct {
	release string // empty if unknown
	err     error  // it is missing or too old
}

func findGit() installedGit {
	var out strings.Builder
	err := command.Command{Program: "git", Args: []string{"version"}, Stdout: &out, MaxSilence: time.Minute}.Run(context.Background())
	git := installedGit{release: gitRelease.FindString(out.String())}
	switch { // a fetch reports any other failure
	case errors.Is(err, exec.ErrNotFound):
		git.err = errors.New("git is not installed on this node")
	case git.release != "" && semver.Compare("v"+git.release, minGit) < 0:
		git.err = fmt.Errorf("this node has git %s, but needs %s or later", git.release, minGit[1:])
	}
	return git
}

// checkGit fails if git is missing or too old. It notices an installation within a minute.
func (d *Direct) checkGit() error {
	return d.git.Get(time.Minute, func() error { return findGit().err })
}

var agentRelease = sync.OnceValue(func() string { return cmp.Or(findGit().release, minGit[1:]) })

// gitAgent returns the User-Agent for repositories. Azure DevOps requests credentials only if it starts with git's own.
func (d *Direct) gitAgent() string {
	return strings.TrimSpace("git/" + agentRelease() + " " + d.cfg.Agent)
}
