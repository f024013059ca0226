// Package direct fetches modules from version control, like "direct" in GOPROXY.
//
// If a vanity host fails, this package decides whether to use the module's last known repository
// (records.go); package goimport only parses and stores the tags. It also decides whether a host's response
// means a missing repository or rejected credentials, and sets the time limits of git and go commands.
//
// A request locates the module's repository (locate.go), lists its refs (listing.go), and reads the
// version from a clone (version.go). The go command resolves queries and pseudo-versions (query.go, offline.go), and
// handles the systems other than git (othervcs.go).
//
// # Vanity hosts that are down
//
// A module's repository is then the first of these that exists:
//
//   - the one in the stored go-import tag of its path;
//   - the one in the tag of its nearest parent, unless that tag covers a whole host, whose paths commonly have their own;
//   - that of the longest known prefix, if its latest go.mod declares the module or the module was fetched from its root.
//
// None is used if a parent path within its prefix has served a different tag since.
//
// # Retries
//
// A request is repeated up to 3 times after a cut connection or a 500, 502, 504 or Cloudflare's 52x, 5 times after
// a 503 or GitLab's "Internal API unreachable", and 6 times if an SSH server drops the connection before the login.
// Once a request has used up its retries, no other to that host is repeated until one succeeds.
//
// # Guarantees
//
//   - A response depends only on the host's refs, never on what a clone has fetched before. An old
//     clone could have tags that have since moved, and no checksum database would catch that in a private module.
//   - For a git repository, only a zip request builds a zip.
//   - A zip from git has the files that 'go mod download' would pack with an unconfigured git,
//     regardless of the platform, the operator's git configuration and the installed Go version.
//   - The go command inherits only what Config passes. It never switches toolchains, prompts for
//     passwords or uses a checksum database.
//   - Credentials are written to owner-only files that are removed when the command exits. A
//     password goes only to its hosts, over HTTPS. An SSH key is used only for its host, whose host
//     key must be known. Neither reaches other hosts, clones, environments or arguments. A command with
//     such a login gets its own HOME, or git would send the user's netrc logins over plain HTTP and to any port.
//     The exception is a repository outside git: the go command's ?go-get=1 request keeps the password after a
//     redirect to a subdomain.
//   - Data fetched with a --credentials entry, including clones, serves only the modules that match
//     the entry's pattern. Otherwise any module's go-import tag could name a private repository and expose it.
//   - Requests obey the per-host limits of package hostlimit.
//   - The go-import tag for each path is stored, shared with other nodes and reused while its host
//     is down.
//   - A public name never uses the node's access (access.go). It gets no login and no SSH, and has its own
//     listings and clones. It is not found if its repository is private or, unless Config.AllowInternal is set,
//     if it leads to an internal address that the operator's rewrite does not name (refusal.go).
//   - Every error is a *cacheapi.Error with a one-line message and no credentials or local paths.
//     Unrecognized command output counts as a failure, never as a missing module.
//
// GOVCS (go.dev/ref/mod) determines the allowed version control systems: by default git and hg for
// public modules, and all for private ones. Their tools and the go command must be in PATH. The
// package does not verify content or keep zips.
package direct

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct/internal/clone"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

const (
	// DefaultKeep is the default limit on the total size of clones, in bytes.
	DefaultKeep = 10 << 30
	// DefaultAtOnce is the default limit on concurrent go commands and zip builders.
	DefaultAtOnce = 8
	// DefaultSilence is the default for Config.Silence.
	DefaultSilence = 10 * time.Second

	// readersPerSlot is how many requests may read clones for each of Config.AtOnce. Each has a git process.
	readersPerSlot = 4
	// trimInterval is how often clones give way to modules.
	trimInterval = 2 * time.Second
	// maxRemembered limits the go-import pages, and the resolved versions, in memory.
	maxRemembered = 8192
)

// Config configures a Direct.
type Config struct {
	Dir string // absolute path of the sandbox, which holds the clones; created if missing
	Go  string // the go command; if empty, "go" in PATH
	// Env holds extra "NAME=value" variables for commands. See Environ.
	Env []string
	// HelperEnv is the environment for the credential helpers in the operator's git configuration.
	HelperEnv []string
	Private   string // GOPRIVATE patterns, which also define "private" for GOVCS
	Netrc     string // optional absolute path of a netrc file for private modules, which need not exist
	// PrivateElsewhere, if set, returns the private patterns of other nodes. Public names cannot use those repositories either.
	PrivateElsewhere func() string
	// AllowInternal lets public names reach loopback, link-local and private addresses.
	AllowInternal bool
	// Credentials, if not nil, provides credentials for private modules and overrides Netrc.
	Credentials *credentials.Credentials
	CAFile      string // PEM file of the CAs that git trusts; if empty, the system's
	AtOnce      int    // limit on concurrent go commands and zip builders; if zero, DefaultAtOnce
	Keep        int64  // limit on the total size of clones, in bytes; if zero, DefaultKeep
	// Room, if set, replaces Keep with a limit that can change.
	Room func() int64
	// Invalidated returns the time of the last refresh, webhook or purge that may concern a
	// module. Earlier listings and go-import tags are not reused for it. If nil, none are reused.
	Invalidated func(path string) time.Time
	// Delegate, if set, requests t from the node that clones the repository at url. If handled is false, this node fetches t.
	Delegate func(ctx context.Context, url string, t target.Target, o cacheapi.Options) (_ *upstream.Response, handled bool, _ error)
	// LookupHost resolves host names. If nil, net.DefaultResolver is used.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// Status returns the status code of an unauthenticated GET request for an https URL. If nil,
	// net/http is used with the proxy settings in Env.
	Status func(ctx context.Context, url string) (status int, err error)
	// Silence is half of the timeout for a go-import page. If zero, DefaultSilence.
	Silence time.Duration
	// Hosts enforces per-host limits and backoff. If nil, the Direct creates its own.
	Hosts *hostlimit.Hosts
	// Prober, if not nil, tests the hosts after requests to them have failed.
	Prober *prober.Prober
	// Agent, if set, is the User-Agent of git and of go-import requests.
	Agent string
	// Via is an optional Via header for go-import requests. A gateway that serves
	// the vanity host uses it to detect loops.
	Via    string
	Logger *slog.Logger
	// Moved, if not nil, is called when a go-import tag names a different repository than before,
	// disappears or reappears. It receives the path prefix of the repository's modules and the old
	// and new repository URLs. The new URL is "" if the tag has disappeared.
	Moved func(ctx context.Context, root, before, now string)
	// Others, if not nil, returns connections to the other nodes, whose go-import records are used
	// while a vanity host is down. Their number determines this node's share of pending SSH logins.
	Others func() []grpc.ClientConnInterface
	// Received, if not nil, counts the bytes of the packs and protocol messages of git.
	Received func(bytes int64)
}

// Direct fetches modules from version control. It is safe for concurrent use.
type Direct struct {
	cfg        Config
	log        *slog.Logger
	slots      *gate.Gate // see acquireSlot
	readers    *gate.Gate // see attempt.acquireReader
	background *shared.Group
	git        work.Memo[error] // see checkGit

	publicAccess, privateAccess *access
	guard                       *guard
	lastPublicConfig            atomic.Pointer[publicConfig]

	mu       sync.Mutex
	prepared bool // the sandbox has been created

	records      goimport.Store
	pages        lru.Cache[pageKey, *shared.Value[page]]
	confirmed    sync.Map // set of (module path, guessed location) pairs accepted by request.confirm
	repositories repositories
	versions     lru.Cache[versionKey, resolved]
	queries      lru.Cache[versionKey, queryResult] // by the query, which is empty for @latest
	clones       *clone.Set
	needsCADir   lru.Cache[string, bool]       // by host; see withFewCAs
	sshServers   lru.Cache[routeKey, string]   // see request.sshServer
	sshLogins    lru.Cache[string, *gate.Gate] // by server; see admitLogin
	hangs        *outcomes.Watcher

	publicPrefetches, privatePrefetches chan struct{} // see admitPrefetch
}

// New returns a Direct. It reads only Config.CAFile.
func New(cfg Config) *Direct {
	cfg.AtOnce = cmp.Or(max(cfg.AtOnce, 0), DefaultAtOnce)
	cfg.Silence = cmp.Or(cfg.Silence, DefaultSilence)
	cfg.Go = cmp.Or(cfg.Go, "go")
	if cfg.Room == nil {
		cfg.Room = func() int64 { return cmp.Or(max(cfg.Keep, 0), DefaultKeep) }
	}
	if cfg.Invalidated == nil {
		cfg.Invalidated = func(string) time.Time { return time.Now() }
	}
	if cfg.PrivateElsewhere == nil {
		cfg.PrivateElsewhere = func() string { return "" }
	}
	if cfg.Received == nil {
		cfg.Received = func(int64) {}
	}
	if cfg.LookupHost == nil {
		cfg.LookupHost = net.DefaultResolver.LookupHost
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Hosts == nil {
		cfg.Hosts = hostlimit.New(hostlimit.Config{Logger: cfg.Logger})
	}
	d := &Direct{cfg: cfg, log: cfg.Logger, background: shared.NewGroup(cfg.Logger), records: goimport.Store(cfg.Dir)}
	d.slots, d.readers = gate.Fixed(gate.Limits{Slots: cfg.AtOnce}), gate.Fixed(gate.Limits{Slots: readersPerSlot * cfg.AtOnce})
	d.publicPrefetches, d.privatePrefetches = make(chan struct{}, maxPrefetches), make(chan struct{}, maxPrefetches)
	d.pages = lru.New[pageKey, *shared.Value[page]](maxRemembered)
	d.versions = lru.New[versionKey, resolved](maxRemembered)
	d.queries = lru.New[versionKey, queryResult](maxRemembered)
	d.needsCADir = lru.New[string, bool](maxRemembered)
	d.sshServers = lru.New[routeKey, string](maxRemembered)
	d.sshLogins = lru.New[string, *gate.Gate](maxRemembered)
	d.clones = clone.NewSet(clone.Config{Dir: filepath.Join(cfg.Dir, "clones"), Scratch: d.visitsDir(), Limit: cfg.Room, Group: d.background, Logger: d.log})
	d.hangs = outcomes.NewWatcher(cfg.Hosts.Outcomes(), outcomes.PingTimeout, outcomes.QuickPing, d.log)
	d.guard = newGuard(cfg)
	d.publicAccess, d.privateAccess = d.newPublicAccess(), d.newPrivateAccess()
	if cfg.Status == nil {
		d.cfg.Status = d.status
	}
	return d
}

// Run evicts clones as their room shrinks. When ctx ends, it stops all fetches.
func (d *Direct) Run(ctx context.Context) error {
	defer d.publicAccess.web.CloseIdleConnections()
	defer d.privateAccess.web.CloseIdleConnections()
	defer d.background.Stop()
	defer d.hangs.Stop()
	if _, err := os.Stat(d.cfg.Dir); err == nil {
		_ = d.prepare() // finds the clones; a request reports any error
	}
	passes := task.Periodic(ctx, "clones")
	for work.Sleep(ctx, trimInterval) == nil {
		d.clones.Trim(trimInterval)
		d.repositories.dropIdle()
		passes.Succeeded()
	}
	return nil
}

// CloneBytes returns the total size of the clones. It does not block.
func (d *Direct) CloneBytes() int64 { return d.clones.Size() }

// request is one call of Fetch or Refs.
type request struct {
	*Direct
	*access

	target  target.Target
	options cacheapi.Options
	entry   credentials.Entry // zero if no pattern matches

	began     time.Time
	notBefore time.Time // a host's earlier responses must not be reused
}

func (d *Direct) newRequest(ctx context.Context, t target.Target, o cacheapi.Options) (*request, error) {
	if err := checkTarget(t); err != nil {
		return nil, err
	}
	if err := d.prepare(); err != nil {
		return nil, internalError("preparing the sandbox", err)
	}
	r := &request{Direct: d, target: t, options: o, access: d.accessFor(t.Path)}
	r.entry, _ = d.cfg.Credentials.For(ctx, t.Path)
	r.notBefore, r.began = d.cfg.Invalidated(t.Path), time.Now()
	if o.Revalidate {
		r.notBefore = r.began
	}
	return r, nil
}

// oldest returns the earliest time of a host's response that r may reuse, given how long such a response lasts.
func (r *request) oldest(lifetime time.Duration) time.Time {
	if expired := r.began.Add(-lifetime); expired.After(r.notBefore) {
		return expired
	}
	return r.notBefore
}

// Fetch fetches the module file t from version control. Errors are *cacheapi.Error values.
func (d *Direct) Fetch(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	leave, err := d.admitPrefetch(ctx, t.Path, o)
	if err != nil {
		return nil, err
	}
	defer leave()
	o = o.Promoted()
	r, err := d.newRequest(ctx, t, o)
	if err != nil {
		return nil, err
	}
	resp, err := r.fetch(ctx)
	if err != nil {
		return nil, r.explain(ctx, err)
	}
	return resp, nil
}

func (r *request) fetch(ctx context.Context) (*upstream.Response, error) {
	if r.options.VCS.OnlyCloned && !r.HasLocation(ctx, r.target.Path) {
		return nil, errNotCloned()
	}
	locate := sync.OnceValues(func() (location, error) { return r.locateUnlessHanging(ctx) })
	if r.cfg.Delegate != nil && !r.options.Delegated {
		if url := r.likelyURL(ctx, locate); url != "" && r.checkRepository(ctx, location{Tag: goimport.Tag{URL: url}}) == nil {
			if resp, handled, err := r.cfg.Delegate(ctx, url, r.target, r.options); handled {
				return resp, err
			}
		}
	}
	if r.options.VCS.OnlyCloned && !r.isCloned(ctx) {
		return nil, errNotCloned()
	}
	loc, err := locate()
	if err != nil {
		return r.fetchFromLastLocation(ctx, r.explain(ctx, err))
	}
	resp, err := r.fetchFrom(ctx, loc)
	if _, hostFailed := errors.AsType[*hostError](err); hostFailed && !loc.seen.IsZero() && loc.seen.Before(r.began) {
		// The repository may have moved since its go-import tag was read.
		if moved, locateErr := r.discover(ctx, r.began); locateErr == nil && moved.Tag != loc.Tag {
			loc = moved
			resp, err = r.fetchFrom(ctx, loc)
		}
	}
	r.storeImport(ctx, loc, err == nil)
	return resp, err
}

// isCloned reports whether the last known repository of r's module has a clone.
func (r *request) isCloned(ctx context.Context) bool {
	_, loc := r.knownLocation(ctx, r.target.Path)
	return r.clones.Has(r.repositoryKey(loc))
}

func errNotCloned() error {
	return &cacheapi.Error{Reason: cacheapi.NotCached, Source: source, Text: "the repository has not been cloned"}
}

func (r *request) fetchFrom(ctx context.Context, loc location) (*upstream.Response, error) {
	if loc.VCS != "git" && r.options.VCS.IsEarly { // each check would run the go command
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Source: source, Text: "only git repositories are checked early"}
	}
	if loc.VCS != "git" {
		return r.fetchWithGo(ctx, loc)
	}
	var resp *upstream.Response
	err := r.withRepository(ctx, loc, func(a *attempt) (err error) {
		resp, err = a.respond(ctx)
		return err
	})
	return resp, err
}

// checkTarget rejects targets that are not module files, and queries that the go command would
// interpret as something other than a revision name.
func checkTarget(t target.Target) error {
	if t.Path == "" || t.Kind.Sumdb() {
		return &cacheapi.Error{Reason: cacheapi.Malformed, Text: "not a module file: " + t.String()}
	}
	switch q := t.Version; {
	case t.Kind != target.Query:
	case strings.HasPrefix(q, "<"), strings.HasPrefix(q, ">"), q == "none", q == "all", q == "upgrade", q == "patch", q == "latest":
		return &cacheapi.Error{Reason: cacheapi.NotFound, Source: source, Text: "no such branch, tag or commit: " + q}
	}
	return nil
}

const source = "direct"

func bytesResponse(data []byte) *upstream.Response {
	return &upstream.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: source}
}

func listResponse(versions []string) *upstream.Response {
	return bytesResponse([]byte(strings.Join(append(versions, ""), "\n")))
}
