// Package upstream fetches module files from the sources in a GOPROXY list: HTTP and HTTPS module
// proxies, and file:// directories laid out like the go command's download cache.
//
// # Guarantees
//
//   - A body that ends with io.EOF has the declared length and comes from a single revision of the
//     file. Package verify checks its content.
//   - As in cmd/go (go/modfetch/proxy.go, TryProxies), 404 and 410 fall through to the next entry,
//     and other errors only after "|". A file is absent only if every entry tried reported that.
//   - Errors, including those of a body, are *cacheapi.Error values with a one-line message and no
//     credentials. If the context ends, the reason is Slow and the error wraps ctx.Err().
//   - An implausible response, such as a login page or a 404 whose body reports a failure, is an
//     error of that entry. If a source lacks @latest, its version list is used instead.
//   - Redirects, size and each phase of a request are limited (see Timeouts), but a body that keeps
//     arriving has no overall time limit. The defaults allow for slow public proxies.
//   - If one address of a host fails, the others are tried. Redirect targets and forward proxies
//     have their own errors and backoff.
//   - Requests obey the per-host limits of package hostlimit. Connection errors, 408, 502, 503
//     and 504 are retried within Timeouts.Retry, and an interrupted body is resumed, a zip also at a
//     proxy after "|". Package hostlimit decides how long a throttled request waits.
//   - Private module paths are never sent to a checksum database. They are sent to an HTTP or HTTPS
//     entry of Config.List only if Config.Unproxied allows it.
//
// The package never writes to disk or buffers a zip in memory. It sends no requests if the list is
// empty or "off". HTTP_PROXY, HTTPS_PROXY and NO_PROXY apply as they do for the go command.
package upstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// Config configures a Client.
type Config struct {
	// List is the GOPROXY list. Entries are separated by "," (fall through on 404 and 410) or "|"
	// (on any error). An entry is an http, https or file URL, or one of "direct" and "off", which
	// end the list. A host without a scheme uses https. Credentials are allowed in https URLs and
	// in http URLs for loopback. An empty list means "off".
	List string
	// Private holds the GOPRIVATE patterns (see module.MatchPrefixPatterns). Matching paths are
	// never sent to a checksum database nor, by default, to an HTTP or HTTPS entry of List.
	Private string
	// Unproxied reports whether a module uses PrivateList (GONOPROXY). If nil, all private modules
	// do. Other private modules use List, but replace a golang.org proxy with a final "direct".
	Unproxied func(path string) bool
	// PrivateList is the GOPROXY list for unproxied modules. If empty, it is List without its HTTP
	// and HTTPS entries, followed by "direct".
	PrivateList string
	// Netrc is the path of an optional netrc file, which need not exist and is reloaded when it
	// changes. Its credentials are sent only over https or to a loopback address.
	Netrc string
	// GOAUTH optionally lists commands that print credentials for HTTPS sources; see "go help goauth".
	// They take precedence over the credentials in a URL or in Netrc.
	GOAUTH string
	// Contact is an optional URL or email address in the User-Agent, for upstream operators.
	Contact string
	// Version is the optional ringmod version in the User-Agent.
	Version string
	// Via is an optional Via header, such as "1.1 ringmod-7f3a", by which gateways detect loops.
	Via string
	// Hosts enforces per-host limits and backoff. If nil, the client creates one using PerHost.
	Hosts    *hostlimit.Hosts
	PerHost  int // maximum concurrent requests per host, if Hosts is nil; if zero, hostlimit.DefaultAtOnce
	Timeouts Timeouts
	// Dial opens connections. If nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// LookupHost resolves a host to the addresses that are passed to Dial. If nil, a custom Dial
	// receives the host name, and the default one uses net.DefaultResolver.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// Proxy returns the forward proxy for a request. If nil, http.ProxyFromEnvironment is used.
	Proxy func(*http.Request) (*url.URL, error)
	// TLS configures HTTPS. If nil, the client requires TLS 1.2+ and trusts the system roots.
	TLS *tls.Config
	// Observer, if not nil, is called after each attempt with the entry's host, the status code (0
	// if there was no response) and the time until the response header.
	Observer func(host string, status int, d time.Duration)
	// Received, if not nil, counts the bytes of response bodies before decompression, and of files from directories.
	Received func(bytes int64)
	// Prober, if not nil, tests the proxies after requests to them have failed.
	Prober *prober.Prober
	// VCS fetches from version control. If nil, reaching the "direct" entry is an error.
	VCS VCS
	// Logger, if not nil, logs retries and resumed downloads at debug level.
	Logger *slog.Logger
}

// ErrNoHost is wrapped by an error from Config.VCS if the module's host does not exist
// (NXDOMAIN). Fetch returns a preceding proxy's not-found error instead, if there is one.
var ErrNoHost = errors.New("the host of the module does not exist")

// ErrRefused is wrapped by a not-found error from Config.VCS if a public name would need the node's
// access. It says nothing about whether the module exists.
var ErrRefused = errors.New("a public module may not use the node's access")

// Timeouts limits the phases of a request. Zero values select the defaults.
type Timeouts struct {
	Connect time.Duration // for name resolution, and for connecting; default 5 s
	TLS     time.Duration // for the TLS handshake; default 10 s
	Header  time.Duration // until the response header, including connecting and redirects; default 70 s
	Stall   time.Duration // longest wait for more body data; default 60 s
	Retry   time.Duration // how long to keep retrying, not counting time in a queue; default 10 s
}

func (t Timeouts) withDefaults() Timeouts {
	return Timeouts{
		Connect: cmp.Or(max(t.Connect, 0), 5*time.Second),
		TLS:     cmp.Or(max(t.TLS, 0), 10*time.Second),
		Header:  cmp.Or(max(t.Header, 0), 70*time.Second),
		Stall:   cmp.Or(max(t.Stall, 0), 60*time.Second),
		Retry:   cmp.Or(max(t.Retry, 0), 10*time.Second),
	}
}

// Client fetches from the entries of a GOPROXY list. It is safe for concurrent use.
type Client struct {
	cfg       Config // with defaults applied
	entries   []entry
	private   []entry // the list for unproxied modules
	netrc     *reload.File[netrc.Machines]
	helper    *authcmd.Helper // may be nil
	transport *hopTransport

	mu  sync.Mutex
	dbs map[string]*sumdbSource
}

// New validates cfg, reads the netrc file and returns a Client. It sends no requests. The error for
// an invalid list names the entry without its credentials.
func New(cfg Config) (*Client, error) {
	cfg.Timeouts = cfg.Timeouts.withDefaults()
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Hosts == nil {
		cfg.Hosts = hostlimit.New(hostlimit.Config{AtOnce: cfg.PerHost, Logger: cfg.Logger})
	}
	if cfg.Observer == nil {
		cfg.Observer = func(string, int, time.Duration) {}
	}
	if cfg.Received == nil {
		cfg.Received = func(int64) {}
	}
	c := &Client{cfg: cfg, dbs: make(map[string]*sumdbSource)}
	var err error
	if c.netrc, err = netrc.Open(cfg.Netrc, cfg.Logger); err != nil {
		return nil, err
	}
	if c.helper, err = authcmd.New(cfg.GOAUTH, cfg.Logger); err != nil {
		return nil, err
	}
	if c.entries, err = parseList(cfg.List); err != nil {
		return nil, err
	}
	if c.private, err = parseList(cfg.PrivateList); err != nil {
		return nil, err
	}
	nameEntries(c.entries, "--upstream", egress.Public)
	nameEntries(c.private, "--private-upstream", egress.Private)
	c.initTransport()
	for _, list := range [][]entry{c.entries, c.private} {
		for i, e := range list {
			if e.kind == proxyEntry {
				list[i].source = c.newSource(e.base)
			}
		}
	}
	if len(c.private) == 0 { // as in the go command, GOPRIVATE implies "direct"
		local := slices.DeleteFunc(slices.Clone(c.entries), func(e entry) bool { return e.kind == proxyEntry })
		c.private = append(local, entry{kind: directEntry, name: "direct"})
	}
	return c, nil
}

// UserAgent returns ringmod's User-Agent header. The version and contact may be empty.
func UserAgent(version, contact string) string {
	agent := "ringmod"
	if version != "" {
		agent += "/" + version
	}
	if contact != "" {
		agent += " (+" + contact + ")"
	}
	return agent
}

// Offline reports whether Config.List is "off" or empty, in which case no files are fetched.
func (c *Client) Offline() bool { return len(c.entries) == 0 || c.entries[0].kind == offEntry }

// Entries returns Config.List for display. Proxy URLs omit credentials and possibly secret paths.
func (c *Client) Entries() []string {
	return sliceutil.Map(c.entries, func(e entry) string { return e.name })
}

// Hosts returns the host names of the proxies in Config.List and Config.PrivateList.
func (c *Client) Hosts() []string {
	var names []string
	for _, e := range slices.Concat(c.entries, c.private) {
		if e.kind == proxyEntry {
			names = append(names, e.source.host.Name())
		}
	}
	return names
}

// Close closes idle connections. Downloads in progress continue.
func (c *Client) Close() { c.transport.base.CloseIdleConnections() }

// Validators identify one revision of a file, for conditional requests.
type Validators struct{ ETag, LastModified string }

// Response is a file returned by a source. The caller must close Body.
type Response struct {
	// Body is the content. Reading fails if it exceeds Limit for the target's kind. An interrupted
	// download resumes automatically or fails with a *cacheapi.Error, never with an early io.EOF.
	Body   io.ReadCloser
	Size   int64  // in bytes; -1 if unknown
	Source string // name of the source, such as a proxy's host or a directory's file:// URL
	Validators
	// Age is how long before the request the source has read the information in a mutable file.
	Age time.Duration
	// NotModified reports that the request's validators still match. Body is then empty.
	NotModified bool
	// TagMoved reports that the version's tag does not name the commit in the request's options.
	TagMoved bool
	// Delivery takes the result of verifying the content. It may be nil.
	Delivery *outcomes.Delivery

	redirectedTo string // the host that has sent it, if that is not Source
}

// recheckInterval is how often proxies that are down are probed, subject to their backoff.
const recheckInterval = 5 * time.Second

// stallProbeTimeout keeps a proxy that hangs from delaying the probes of others for long.
const stallProbeTimeout = 20 * time.Second

// Run probes unreachable proxies until ctx is done, to detect recovery without client requests.
// It also probes those whose queue has stopped, and starts the first run of Config.GOAUTH.
func (c *Client) Run(ctx context.Context) error {
	if !c.Offline() {
		c.helper.Start(ctx)
		defer c.helper.Stop()
	}
	passes := task.Periodic(ctx, "upstream-probe")
	for work.Sleep(ctx, recheckInterval) == nil {
		for _, e := range slices.Concat(c.entries, c.private) {
			switch {
			case e.kind != proxyEntry:
			case e.source.host.IsDown():
				c.probe(ctx, e.source, cacheapi.Options{Purpose: purpose.QueuedProbe, SkipThrottled: true})
			case e.source.host.IsStalling():
				limited, cancel := context.WithTimeout(ctx, stallProbeTimeout)
				c.probe(limited, e.source, cacheapi.Options{Purpose: purpose.Probe})
				cancel()
			}
		}
		passes.Succeeded()
	}
	return nil
}

// probe sends a request only for its effect on the state of the host.
func (c *Client) probe(ctx context.Context, s *source, o cacheapi.Options) {
	t := target.MustParse("sumdb/sum.golang.org/supported") // small, and any proxy can respond to it
	if resp, err := c.get(ctx, request{src: s, kind: t.Kind, name: t.String(), options: o}, Validators{}); err == nil {
		_ = resp.Body.Close()
	}
	if !s.host.IsDown() {
		c.cfg.Hosts.Outcomes().Of(s.host.Name()).Clear(outcomes.Errors, "")
	}
}
