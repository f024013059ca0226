package direct

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node/credentials"
)

const (
	maxOutput = 16 << 20 // maximum bytes of stdout; the longest known version list is 400 KiB
	maxStderr = 64 << 10 // size limit for the kept part of stderr, and for a credential helper's output

	// killWaitDelay limits the wait for a command's pipes to close after it exits or is killed.
	killWaitDelay = 2 * time.Second
)

var inheritedEnv = []string{
	"PATH", "TMPDIR", "TMP", "TEMP", "LANG", "SSL_CERT_FILE", "SSL_CERT_DIR",
	"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy",
	"GOVCS", "GOINSECURE", "SSH_AUTH_SOCK", "GIT_SSH", "GIT_SSH_COMMAND",
}

// Environ returns the part of this process's environment that Config.Env should contain: PATH,
// LANG, temporary directories, network, TLS and SSH settings, GOVCS and GOINSECURE.
func Environ() []string {
	var env []string
	for _, name := range inheritedEnv {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// prepare creates the sandbox on first use.
func (d *Direct) prepare() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.prepared {
		return nil
	}
	// Turn telemetry (golang.org/x/telemetry) off, or the go command leaves a child process
	// running.
	telemetry := filepath.Join(d.home(), ".config", "go", "telemetry")
	err := os.RemoveAll(d.visitsDir())                                                // remove temporary files left by a killed process
	if _, statErr := os.Stat(d.privateCaches()); errors.Is(statErr, fs.ErrNotExist) { // older releases kept private clones in the public cache, so discard its clones
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.publicCache(), "cache")))
	}
	for _, dir := range []string{telemetry, d.publicCache(), d.privateCaches(), d.workDir()} {
		err = errors.Join(err, os.MkdirAll(dir, 0o755))
	}
	for name, text := range map[string]string{filepath.Join(telemetry, "mode"): "off\n", filepath.Join(d.workDir(), "go.mod"): "module work\n"} {
		err = errors.Join(err, os.WriteFile(name, []byte(text), 0o600))
	}
	err = errors.Join(err, os.Mkdir(d.visitsDir(), 0o700), d.linkNetrc())
	d.prepared = err == nil
	return err
}

// linkNetrc links the netrc file into HOME, the only place where git looks for it. On Windows,
// where symbolic links require a privilege, decodeNetrc copies the file instead.
func (d *Direct) linkNetrc() error {
	link := filepath.Join(d.home(), ".netrc")
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if d.cfg.Netrc == "" || runtime.GOOS == "windows" {
		return nil
	}
	return os.Symlink(d.cfg.Netrc, link)
}

func (d *Direct) home() string { return filepath.Join(d.cfg.Dir, "home") }

// workDir returns the directory in which commands run. It contains an empty module, so that they
// ignore any go.mod above the data directory.
func (d *Direct) workDir() string { return filepath.Join(d.cfg.Dir, "work") }

// environ returns the environment of a command. For duplicate names, the last value wins.
func (d *Direct) environ(v *visit) []string {
	env := append([]string{}, d.cfg.Env...)
	if d.cfg.Agent != "" {
		env = append(env, "GIT_HTTP_USER_AGENT="+d.cfg.Agent+" git/2") // some servers look for "git/"
	}
	if d.cfg.Netrc != "" {
		env = append(env, "NETRC="+d.cfg.Netrc)
	}
	env = append(env,
		"HOME="+d.home(), "XDG_CONFIG_HOME="+filepath.Join(d.home(), ".config"), "PWD="+d.workDir(),
		"GOPATH="+filepath.Join(d.cfg.Dir, "gopath"), "GOMODCACHE="+v.modCache, "GOCACHE="+filepath.Join(d.cfg.Dir, "build"),
		"GOENV=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GOWORK=off", "GO111MODULE=on",
		"GOPROXY=direct", "GONOPROXY=none", "GOSUMDB=off", "GOPRIVATE="+d.cfg.Private,
		"GIT_TERMINAL_PROMPT=0", "GIT_ASKPASS=", "SSH_ASKPASS=", "SSH_ASKPASS_REQUIRE=never", "GCM_INTERACTIVE=never",
		"GIT_CONFIG_NOSYSTEM=1", "HGPLAIN=1", "LC_ALL=C",
	)
	return append(env, v.env...)
}

var errTimeout = errors.New("the go command timed out")

var errOutputTooLarge = &cache.Error{Reason: cache.Broken, Source: source, Text: "go command output exceeds the size limit"}

// run runs the go command for t and parses the single JSON document that it prints.
func (d *Direct) run(ctx context.Context, t target.Target, args ...string) (*moduleInfo, error) {
	v, err := d.startVisit(ctx, t)
	if err != nil {
		return nil, internalError("preparing the go command's environment", err)
	}
	defer d.endVisit(ctx, v)
	out, text, err := d.execute(ctx, t, v, d.cfg.Go, args...)
	if errors.Is(err, exec.ErrNotFound) {
		return nil, &cache.Error{Reason: cache.Broken, Source: source, Err: err, Text: "fetching from version control (direct) requires the go command, which was not found: " +
			"install go on this node, or put a module proxy before \"direct\" in --upstream"}
	}
	if aborted, ok := errors.AsType[*cache.Error](err); ok {
		return nil, aborted
	}
	tag, text := cutTag(text, t.Path)
	var f moduleInfo
	if decodeErr := json.Unmarshal(out, &f); err == nil && decodeErr != nil {
		return nil, internalError("parsing go command output", decodeErr)
	}
	if err == nil && f.Error == "" || f.Zip != "" { // go mod download may create the zip and then fail to extract it
		d.origins.record(t.Path, f.origin().URL)
		d.storeImport(ctx, t.Path, tag, f.Version != "" || len(f.Versions) > 0)
		return &f, nil
	}
	if _, failed := errors.AsType[*exec.ExitError](err); !failed && err != nil {
		return nil, internalError("running the go command", err)
	}
	if f.Error != "" { // go mod download reports errors in its JSON output
		text = f.Error
	}
	if strings.Contains(text, noProtocol) {
		text += "\n" + d.diagnose(ctx, t, v, "https")
	}
	err = d.classify(ctx, t, v, text)
	if !errors.Is(err, errDiscovery) { // discovery succeeded, so keep the go-import tag, even if the path is a package rather than a module
		d.storeImport(ctx, t.Path, tag, false)
	}
	return nil, err
}

// execute runs program with the environment of v, and returns its output. See d.pipe for errors.
func (d *Direct) execute(ctx context.Context, t target.Target, v *visit, program string, args ...string) (out []byte, stderr string, err error) {
	var stdout bytes.Buffer
	stderr, err = d.pipe(ctx, t, command{program: program, args: args, env: d.environ(v), stdout: &stdout, limit: maxOutput, limitErr: errOutputTooLarge})
	return stdout.Bytes(), stderr, err
}

type command struct {
	program  string
	args     []string
	env      []string
	stdin    io.Reader // optional
	stdout   io.Writer
	limit    int64 // maximum size of stdout, in bytes
	limitErr error // the *cache.Error to return if limit is exceeded
}

// pipe runs c for t and returns the beginning of its stderr. If ctx ends or the output exceeds
// c.limit, the command and its children are killed and the error is a *cache.Error.
func (d *Direct) pipe(ctx context.Context, t target.Target, c command) (stderr string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cmd := exec.CommandContext(ctx, c.program, c.args...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.WaitDelay = d.workDir(), c.env, c.stdin, killWaitDelay
	killTogether(cmd)
	var errBuf bytes.Buffer
	cmd.Stdout = &limitWriter{w: c.stdout, remaining: c.limit, exceeded: func() { cancel(c.limitErr) }}
	cmd.Stderr = &limitWriter{w: &errBuf, remaining: maxStderr, exceeded: func() {}}
	_, span := spans.Start(ctx, trace.SpanKindInternal, filepath.Base(c.program), spans.Key.String(t.String()))
	start := time.Now()
	err = cmd.Run()
	spans.End(span, err)
	d.log.DebugContext(ctx, "command", "key", t.String(), "program", c.program, "duration_ms", time.Since(start).Milliseconds(), "err", err)
	if ctx.Err() != nil && !errors.Is(err, exec.ErrNotFound) {
		err = d.contextError(ctx)
	}
	return errBuf.String(), err
}

// diagnose returns the stderr of a failing git ls-remote for a module path that contains .git. For
// such paths, the go command tries several protocols and does not report why they failed.
func (d *Direct) diagnose(ctx context.Context, t target.Target, v *visit, scheme string) string {
	root, _, ok := strings.Cut(t.Path+"/", ".git/")
	if !ok {
		return ""
	}
	_, stderr, err := d.execute(ctx, t, v, "git", "ls-remote", "-q", scheme+"://"+root, "HEAD")
	if err == nil {
		return ""
	}
	return stderr
}

func (d *Direct) contextError(ctx context.Context) error {
	cause := context.Cause(ctx)
	if e, ok := errors.AsType[*cache.Error](cause); ok {
		copied := *e
		return &copied
	}
	if errors.Is(cause, errTimeout) {
		return &cache.Error{Reason: cache.Slow, Source: source, Text: "version control command timed out", Err: context.DeadlineExceeded}
	}
	return &cache.Error{Reason: cache.Slow, Source: source, Text: "request canceled before a response arrived", Err: ctx.Err()}
}

// limitWriter discards bytes past its limit, so that the command never blocks on output, and
// reports the overflow through a callback.
type limitWriter struct {
	w         io.Writer
	remaining int64
	exceeded  func()
}

func (b *limitWriter) Write(p []byte) (int, error) {
	n := min(int64(len(p)), b.remaining)
	if n < int64(len(p)) {
		b.exceeded()
	}
	b.remaining -= n
	if _, err := b.w.Write(p[:n]); err != nil {
		return 0, err
	}
	return len(p), nil
}

func internalError(op string, err error) error {
	return &cache.Error{Reason: cache.Internal, Source: source, Text: "internal error while fetching from version control", Err: errors.Join(errors.New(op), err)}
}

func asError(err error) error {
	if e, ok := errors.AsType[*cache.Error](err); ok {
		return e
	}
	return internalError("reading the downloaded file", err)
}

// modCache returns the module cache for path. Each credentials pattern has its own. Otherwise any
// module's go-import tag could name a private repository and expose the existing clone.
func (d *Direct) modCache(ctx context.Context, path string) string {
	if e, ok := d.cfg.Credentials.For(ctx, path); ok {
		return d.cacheOf(&e)
	}
	return d.publicCache()
}

func (d *Direct) cacheOf(e *credentials.Entry) string {
	return filepath.Join(d.privateCaches(), fmt.Sprintf("%x", sha256.Sum256([]byte(e.Pattern)))[:16])
}

func (d *Direct) publicCache() string { return filepath.Join(d.cfg.Dir, "mod") }

func (d *Direct) privateCaches() string { return filepath.Join(d.cfg.Dir, "private") }

const cloneKey = "git3:"

// cloneDir returns the directory to which the go command clones url for the given module path.
func (d *Direct) cloneDir(ctx context.Context, path, url string) string {
	return filepath.Join(d.modCache(ctx, path), "cache", "vcs", fmt.Sprintf("%x", sha256.Sum256([]byte(cloneKey+url))))
}
