// Package upstream fetches module files from the sources in a GOPROXY list: HTTP and HTTPS module
// proxies, and file:// directories laid out like the go command's download cache.
//
// # Guarantees
//
//   - A body that ends with io.EOF has the declared length and comes from a single revision of the
//     file. Package verify checks its content.
//   - Entries are tried as in cmd/go (go/modfetch/proxy.go, TryProxies): 404 and 410 fall through
//     to the next entry, and other errors do so only after "|". NotFound and Gone are returned only
//     if every entry that was tried reported the file missing.
//   - Every error, including those from reading a body, is a *cache.Error with a one-line message
//     that contains no credentials. If the caller's context ends, the reason is Slow and the error
//     matches the context's error.
//   - An implausible response, such as a login page or a list with another module's versions,
//     counts as an error of that entry. So does a 404 whose body reports a failure. For a source
//     without @latest, the version is selected from its list.
//   - Connection time, time to the response header, idle time in a body, redirects and size are
//     limited. The timeouts allow for slow public proxies. A body that keeps arriving has no
//     overall time limit.
//   - A failure applies to one request at one address; a host's other addresses are tried.
//     Redirect targets and forward proxies are reported and backed off from separately.
//   - Connection errors, 502, 503 and 504 are retried within a short time budget. An interrupted
//     body is resumed at the same offset.
//   - Requests wait for permission from package polite.
//   - Private module paths are never sent to a checksum database, or to an HTTP or HTTPS entry
//     unless Config.Unproxied allows it.
//
// The package never writes to disk or buffers a zip in memory. It delegates version control to
// Config.Direct, and sends no requests if the list is empty or "off". HTTP_PROXY, HTTPS_PROXY and
// NO_PROXY apply as they do for the go command.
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

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/polite"
)

// Config says where to fetch from and how patiently.
type Config struct {
	// List is the GOPROXY list. Entries are separated by "," (on to the next
	// on 404 and 410) or "|" (on any error). Entries: http, https and file URLs,
	// "direct" and "off", which end the list; a host without scheme is
	// https. User and password may be in an https URL, and in an http URL to
	// loopback. Empty: as "off".
	List string
	// Private has the patterns (GOPRIVATE, module.MatchPrefixPatterns) of modules
	// that no checksum database may hear of, nor by default an http(s) entry of List. Empty: none.
	Private string
	// Unproxied reports which modules use PrivateList (GONOPROXY). Nil: the private ones. Other
	// private modules use List without the Go project's public proxy.
	Unproxied func(path string) bool
	// PrivateList is the GOPROXY list for these. Empty: the folders of List, then "direct".
	PrivateList string
	// Netrc is the path of a netrc file, used for https hosts and for http to
	// loopback, and read again when it changes. Empty, or no such file: none.
	Netrc string
	// Contact is a URL or mail address in the User-Agent, for those who run the upstream. Empty: none.
	Contact string
	// Version is this program's, for the User-Agent. Empty: left out.
	Version string
	// Via is the Via header of each request, by which a gateway recognises a
	// loop, for example "1.1 ringmod-7f3a". Empty: none.
	Via string
	// Hosts say when a host may be asked. Nil: for this client alone, with PerHost
	// requests at once.
	Hosts   *polite.Hosts
	PerHost int // 0: polite.DefaultAtOnce
	// Timeouts bound a request; see there.
	Timeouts Timeouts
	// Dial connects. Nil: a net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// LookupHost returns the addresses of a host, which Dial is given then. Nil:
	// net.DefaultResolver's, and with a Dial of its own that gets the name.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// Proxy returns the forward proxy for a request. Nil: http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
	// TLS is the client's configuration. Nil: TLS 1.2 and the system's roots.
	TLS *tls.Config
	// Observer is called once per request with the host of the entry, the
	// status (0: no answer) and the time to the header. Nil: none.
	Observer func(host string, status int, d time.Duration)
	// Direct asks version control systems, for the entry "direct" and for what
	// is private. Nil: such an entry is an error that says so.
	Direct Source
	// Logger gets retries and resumptions at debug level. Nil: none.
	Logger *slog.Logger
}

// ErrNoHost is wrapped by an error of Config.Direct when the host in a module's path does not
// exist (NXDOMAIN). Where proxies have said that there is no such module, that is the answer.
var ErrNoHost = errors.New("the host of the module does not exist")

// Source is a place to get files from beside the entries of a list: version control
// (*direct.Direct) or a bundle.
type Source interface {
	// Fetch gets a target. Errors are *cache.Error.
	Fetch(ctx context.Context, t target.Target) (*Response, error)
}

// Timeouts bound a request to a host. Zero values mean the defaults.
type Timeouts struct {
	Connect time.Duration // to a connection, name resolution included; 5 s
	TLS     time.Duration // for the handshake; 10 s
	Header  time.Duration // to the header of the answer, connecting and redirects included; 70 s
	Stall   time.Duration // without a byte in a body; 60 s
	Retry   time.Duration // in which a new attempt may begin; 10 s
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

// Client fetches from the entries of one list. It is safe for concurrent use.
type Client struct {
	cfg       Config // with what is left out filled in
	entries   []entry
	private   []entry // for private modules
	netrc     *reload.File[netrc.Machines]
	http      *http.Client
	transport *hopTransport

	mu  sync.Mutex
	dbs map[string]*sumdbRoute
}

// New checks cfg and reads the netrc file; it sends nothing. The error of a bad
// list names the entry, without credentials.
func New(cfg Config) (*Client, error) {
	cfg.Timeouts = cfg.Timeouts.withDefaults()
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Hosts == nil {
		cfg.Hosts = polite.New(polite.Config{AtOnce: cfg.PerHost, Logger: cfg.Logger})
	}
	if cfg.Observer == nil {
		cfg.Observer = func(string, int, time.Duration) {}
	}
	c := &Client{cfg: cfg, dbs: make(map[string]*sumdbRoute)}
	var err error
	if c.netrc, err = netrc.Open(cfg.Netrc, cfg.Logger); err != nil {
		return nil, err
	}
	if c.entries, err = parseList(cfg.List); err != nil {
		return nil, err
	}
	if c.private, err = parseList(cfg.PrivateList); err != nil {
		return nil, err
	}
	c.initHTTPClient()
	for _, list := range [][]entry{c.entries, c.private} {
		for i, e := range list {
			if e.kind == proxyEntry {
				list[i].source = c.newSource(e.base)
			}
		}
	}
	if len(c.private) == 0 { // GOPRIVATE implies direct
		local := slices.DeleteFunc(slices.Clone(c.entries), func(e entry) bool { return e.kind == proxyEntry })
		c.private = append(local, entry{kind: directEntry, name: "direct"})
	}
	return c, nil
}

// UserAgent is how this program introduces itself.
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

// Offline reports whether the list is "off" or empty: nothing is ever sent.
func (c *Client) Offline() bool { return len(c.entries) == 0 || c.entries[0].kind == offEntry }

// Entries returns the list for people: scheme and host of each entry, without
// credentials and, because some hosts put a token there, without the path.
func (c *Client) Entries() []string {
	names := make([]string, len(c.entries))
	for i, e := range c.entries {
		names[i] = e.name
	}
	return names
}

// Hosts returns the names of the proxies in both lists.
func (c *Client) Hosts() []string {
	var names []string
	for _, e := range slices.Concat(c.entries, c.private) {
		if e.kind == proxyEntry {
			names = append(names, e.source.host.Name())
		}
	}
	return names
}

// Close closes idle connections. Bodies that are being read go on.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Validators are what a source said to recognise a state of a file by.
type Validators struct{ ETag, LastModified string }

// Response is a source's answer. The caller closes Body.
type Response struct {
	// Body yields the bytes, never more than the kind's limit. It resumes by
	// itself; a read fails with an *cache.Error, never with a short io.EOF.
	Body   io.ReadCloser
	Size   int64  // bytes; -1 where the source has not said
	Source string // host that answered, or file:// and the folder
	Validators
	// NotModified is set when the validators of the request still hold; Body is
	// empty then.
	NotModified bool
}
