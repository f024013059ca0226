// Package direct fetches modules from version control, like "direct" in GOPROXY, by running the go
// command in a sandbox.
//
// # Guarantees
//
//   - Requests for .info and .mod files, lists, @latest and queries never build or fetch a zip,
//     where the version control system allows it.
//   - A zip contains the files that 'go mod download' would pack with an unconfigured git,
//     regardless of the operator's git configuration and the installed Go version.
//   - The go command inherits only what Config passes from the account that runs ringmod. It has
//     its own HOME, GOPATH and build cache, no GOENV or GOFLAGS, and never switches toolchains. It
//     does not prompt for passwords or use a checksum database; the caller verifies the result.
//   - Credentials are written to owner-only files in a temporary directory that is removed when the
//     command exits. A password is sent only over HTTPS to its configured hosts. An SSH key is used
//     only with its host, whose host key must be known. Credentials never reach redirect targets,
//     clones, environment variables or command lines.
//   - Data fetched with credentials, including clones, serves only modules that match their pattern.
//   - Clones are kept so that later versions need only an incremental fetch. Their total size stays
//     below Config.Keep, except for clones in use.
//   - A command and its child processes are killed on timeout or when the caller's context ends.
//     Its output is limited in size.
//   - Commands wait for permission from package polite. The host is the module's origin as reported
//     by the go command or, until that is known, the first element of the module path.
//   - The go-import tag for each path is stored and shared with other nodes, and replayed while the
//     host is down. It may then point to a private address only if the module is private.
//   - Every error is a *cache.Error with a one-line message that contains no credentials or local
//     paths. A module is reported missing only if the go command says so explicitly; unrecognized
//     output is a failure.
//
// GOVCS (go.dev/ref/mod) determines the allowed version control systems: by default git and hg for
// public modules, and all for private ones.
//
// The package does not verify content, keep zips or retry. The go command and the version control
// tools must be in PATH; without the go command, every Fetch returns an error that says so.
package direct

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/upstream"
)

const (
	// DefaultKeep is how much clones may take, in bytes.
	DefaultKeep = 10 << 30
	// DefaultAtOnce is how many go commands run at the same time.
	DefaultAtOnce = 8
	// DefaultSilence is half of what a host has to say where a repository is.
	DefaultSilence = 10 * time.Second

	queryTimeout = 2 * time.Minute  // for a command that fetches no zip; the first clone of a repository is in it
	zipTimeout   = 10 * time.Minute // for one that does
)

// Config says how to run the go command.
type Config struct {
	Dir string // absolute; for clones and all that the go command writes; made when missing
	Go  string // the go command; "" = "go" in PATH
	// Env is what the go command gets beside its sandbox, "NAME=value"; see Environ.
	Env     []string
	Private string // GOPRIVATE, which GOVCS tells private modules by
	Netrc   string // absolute path of a netrc file, which may be missing; "" = none
	// Credentials are shown for private modules, in place of what Netrc has; nil = none.
	Credentials *credentials.Credentials
	CAFile      string // PEM, the authorities that git trusts; "" = those of the machine
	AtOnce      int    // 0 = DefaultAtOnce
	Keep        int64  // bytes; 0 = DefaultKeep
	// LookupHost asks DNS; nil = net.DefaultResolver's.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// Status gets the page at an https URL, without credentials; nil = as the go command would.
	Status func(ctx context.Context, url string) (status int, err error)
	// Silence is how long a command may take before the page of its module is looked for; 0 = DefaultSilence.
	Silence time.Duration
	// Hosts say when a host may be asked; nil = for this Direct alone.
	Hosts *polite.Hosts
	// Agent is the User-Agent of git; "" = its own. The go command's own requests, for
	// go-import, cannot have another one.
	Agent string
	// Via is a Via header for the go command's own requests to the host of a module, by which a
	// gateway that stands in for that host knows us; "" = none. It takes Go 1.24 or newer.
	Via    string
	Logger *slog.Logger
	// Moved is told when the host in a module's path leads to another repository than before, to none (""), or to the
	// same again; nil = no one is. root is the beginning of the paths of all modules in it.
	Moved func(ctx context.Context, root, before, now string)
	// Others are the other nodes, which may know where a repository is; nil = there are none.
	Others func() []grpc.ClientConnInterface
}

// Direct runs go commands. Its methods may be called at any time from any goroutine.
type Direct struct {
	cfg   Config
	log   *slog.Logger
	slots chan struct{} // taken by each command

	sweeping sync.Mutex // two sweeps that each took some of the slots would deadlock

	mu        sync.Mutex
	prepared  bool      // the sandbox
	lastSweep time.Time // when the size of the clones was looked at last

	origins   origins
	confirmed sync.Map // module paths and the guessed places that contain them
}

// New returns a Direct. It does no I/O.
func New(cfg Config) *Direct {
	cfg.AtOnce = cmp.Or(max(cfg.AtOnce, 0), DefaultAtOnce)
	cfg.Keep = cmp.Or(max(cfg.Keep, 0), DefaultKeep)
	cfg.Silence = cmp.Or(cfg.Silence, DefaultSilence)
	cfg.Go = cmp.Or(cfg.Go, "go")
	if cfg.LookupHost == nil {
		cfg.LookupHost = net.DefaultResolver.LookupHost
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Hosts == nil {
		cfg.Hosts = polite.New(polite.Config{Logger: cfg.Logger})
	}
	d := &Direct{cfg: cfg, log: cfg.Logger, slots: make(chan struct{}, cfg.AtOnce)}
	if cfg.Status == nil {
		d.cfg.Status = d.status
	}
	return d
}

// Fetch gets t, which is no target of a checksum database. Errors are *cache.Error.
func (d *Direct) Fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	if err := checkTarget(t); err != nil {
		return nil, err
	}
	limit := queryTimeout
	if t.Kind == target.Zip {
		limit = zipTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errTimeout)
	defer cancel()
	needsDiscovery := !staticPath.MatchString(t.Path)
	resp, err := d.withHostLimits(ctx, t, needsDiscovery, func() (*upstream.Response, error) {
		cmdCtx, done := ctx, func() {}
		if needsDiscovery && !d.isInsecure(t.Path) { // which may be by http alone
			cmdCtx, done = d.watchDiscovery(ctx, t)
		}
		defer done()
		return d.fetch(cmdCtx, t)
	})
	if needsDiscovery {
		d.detectLostTag(ctx, t, err)
	}
	if needsDiscovery && (errors.Is(err, errDiscovery) || errors.Is(err, errNotSent)) && !cache.ReasonOf(err).Absent() && cache.ReasonOf(err) != cache.Denied {
		return d.fetchFromLastLocation(ctx, t, err)
	}
	return resp, err
}

// ask runs the commands for t.
func (d *Direct) fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	defer d.maybeSweep(ctx)
	switch t.Kind {
	case target.List:
		return d.list(ctx, t)
	case target.Zip:
		return d.zip(ctx, t)
	default:
		return d.describe(ctx, t)
	}
}

// take runs a command in the sandbox when there is a place for it.
func (d *Direct) withSlot(ctx context.Context, fn func() (*upstream.Response, error)) (*upstream.Response, error) {
	select {
	case d.slots <- struct{}{}:
		defer func() { <-d.slots }()
	case <-ctx.Done():
		return nil, d.contextError(ctx)
	}
	if err := d.prepare(); err != nil {
		return nil, internalError("preparing the go command's sandbox", err)
	}
	return fn()
}

// check refuses what the go command would take for something else than a name.
func checkTarget(t target.Target) error {
	if t.Path == "" || t.Kind.Sumdb() {
		return &cache.Error{Reason: cache.Malformed, Text: "not a module file: " + t.String()}
	}
	switch q := t.Version; {
	case t.Kind != target.Query:
	case strings.HasPrefix(q, "<"), strings.HasPrefix(q, ">"), q == "none", q == "all", q == "upgrade", q == "patch", q == "latest":
		return &cache.Error{Reason: cache.NotFound, Source: source, Text: "no such branch, tag or commit: " + q}
	}
	return nil
}

// source is what errors and answers call us.
const source = "direct"

// found is what the go command prints of a module version.
type moduleInfo struct {
	Version  string
	Time     *time.Time
	Origin   json.RawMessage
	GoMod    string // path
	Zip      string // path
	Dir      string // path
	Versions []string
	Error    string // of go mod download
}

// isOther is the error when a version that has to be canonical is not f's.
func (f *moduleInfo) nonCanonicalError() error {
	return &cache.Error{Reason: cache.NotFound, Source: source, Text: "the canonical version is " + f.Version}
}

// list gets the tagged versions, retracted ones too, as the protocol wants it.
func (d *Direct) list(ctx context.Context, t target.Target) (*upstream.Response, error) {
	f, err := d.goList(ctx, t, "-versions", "-retracted", t.Path)
	if err != nil {
		return nil, err
	}
	if len(f.Versions) == 0 { // which the go command says of any folder of a repository, too
		if _, err := d.goList(ctx, t, t.Path+"@latest"); err != nil {
			return nil, err
		}
	}
	return bytesResponse([]byte(strings.Join(append(f.Versions, ""), "\n"))), nil
}

// describe gets what needs no zip: .info, .mod, latest and queries.
func (d *Direct) describe(ctx context.Context, t target.Target) (*upstream.Response, error) {
	query := t.Version
	if t.Kind == target.Latest {
		query = "latest"
	}
	f, err := d.goList(ctx, t, t.Path+"@"+query)
	if err != nil {
		return nil, err
	}
	if (t.Kind == target.Info || t.Kind == target.Mod) && f.Version != t.Version {
		return nil, f.nonCanonicalError()
	}
	if t.Kind == target.Mod {
		data, err := os.ReadFile(f.GoMod)
		if err != nil {
			return nil, internalError("reading the downloaded file", err)
		}
		return bytesResponse(data), nil
	}
	data, err := json.Marshal(struct {
		Version string
		Time    *time.Time      `json:",omitempty"`
		Origin  json.RawMessage `json:",omitempty"`
	}{f.Version, f.Time, f.Origin})
	if err != nil {
		return nil, internalError("parsing go command output", err)
	}
	return bytesResponse(data), nil
}

func bytesResponse(data []byte) *upstream.Response {
	return &upstream.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: source}
}

// below reports whether name is a path in the sandbox.
func (d *Direct) inSandbox(name string) bool {
	rel, err := filepath.Rel(d.cfg.Dir, name)
	return err == nil && filepath.IsLocal(rel) && rel != "."
}

// goList runs go list -m with those arguments. With -v it logs the go-import tag.
func (d *Direct) goList(ctx context.Context, t target.Target, args ...string) (*moduleInfo, error) {
	return d.run(ctx, t, append([]string{"list", "-m", "-json", "-v"}, args...)...)
}
