package direct

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"
)

// way leads a go command to a place without the host that would name it. It is a forward proxy
// on loopback: it answers ?go-get=1 in place of that host, which GOINSECURE has the go command ask by
// http, and takes git to the repository, but not from a public module to the inner network.
type way struct {
	place

	private bool // the module is: its operator says where it may lead
	lookup  func(ctx context.Context, host string) ([]string, error)
	outer   *url.URL // the operator's own proxy to the repository; nil: there is none
	server  *http.Server
	addr    string

	modCache string // replaces the shared module cache if set
}

type wayKey struct{}

func withWay(ctx context.Context, w *way) context.Context { return context.WithValue(ctx, wayKey{}, w) }

// wayOf returns the way that commands under ctx go, nil for that of the go command itself.
func wayOf(ctx context.Context) *way {
	w, _ := ctx.Value(wayKey{}).(*way)
	return w
}

func (d *Direct) openWay(ctx context.Context, p place, private bool) (*way, error) {
	remote, err := url.Parse(p.URL)
	if err != nil {
		return nil, err
	}
	w := &way{place: p, private: private, lookup: d.cfg.LookupHost}
	if w.outer, err = proxyIn(d.cfg.Env)(remote); err != nil {
		return nil, err
	}
	if remote.Scheme == "ssh" { // which knows no proxy
		if _, err := w.reach(ctx, remote.Hostname()); err != nil {
			return nil, err
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // local and instant
	if err != nil {
		return nil, err
	}
	w.addr = "http://" + l.Addr().String()
	w.server = &http.Server{Handler: w, ReadHeaderTimeout: 10 * time.Second}
	go func() { _ = w.server.Serve(l) }() // until close
	return w, nil
}

func (w *way) close() { _ = w.server.Close() }

// proxyIn returns the function that chooses a forward proxy by the variables of an environment.
func proxyIn(env []string) func(*url.URL) (*url.URL, error) {
	values := map[string]string{}
	for _, each := range env {
		name, value, _ := strings.Cut(each, "=")
		if value != "" {
			values[strings.ToUpper(name)] = value
		}
	}
	cfg := httpproxy.Config{HTTPProxy: values["HTTP_PROXY"], HTTPSProxy: values["HTTPS_PROXY"], NoProxy: values["NO_PROXY"]}
	return cfg.ProxyFunc()
}

// environ is what the go command and git need to go this way.
func (w *way) environ() []string {
	env := []string{"GOINSECURE=" + w.Root, "NO_PROXY=", "no_proxy="}
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		env = append(env, name+"="+w.addr)
	}
	return env
}

// gitConfig has git keep to the operator's proxy.
func (w *way) gitConfig() string {
	if w.outer == nil {
		return ""
	}
	return "[http]\n\tproxy = " + quoteGit(w.outer.String()) + "\n"
}

func (w *way) ServeHTTP(to http.ResponseWriter, r *http.Request) {
	site, _, _ := strings.Cut(w.Root, "/")
	switch {
	case r.Method == http.MethodConnect && r.URL.Hostname() != site:
		w.connect(to, r)
	case r.Method == http.MethodGet && r.URL.Hostname() == site && r.URL.Query().Get("go-get") == "1":
		fmt.Fprintf(to, "<meta name=\"go-import\" content=\"%s\">\n", html.EscapeString(strings.TrimSpace(strings.Join([]string{w.Root, "git", w.URL, w.Subdir}, " "))))
	default:
		http.Error(to, "requests to this host are blocked", http.StatusBadGateway)
	}
}

// connect joins git to the host of a repository.
func (w *way) connect(to http.ResponseWriter, r *http.Request) {
	addr, err := w.reach(r.Context(), r.URL.Hostname())
	var there net.Conn
	if err == nil {
		there, err = (&net.Dialer{Timeout: 20 * time.Second}).DialContext(r.Context(), "tcp", net.JoinHostPort(addr, r.URL.Port()))
	}
	if err != nil {
		http.Error(to, err.Error(), http.StatusBadGateway)
		return
	}
	defer there.Close()
	here, buffered, err := http.NewResponseController(to).Hijack()
	if err != nil {
		return
	}
	defer here.Close()
	_, _ = io.WriteString(here, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(there, buffered)
		there.Close()
	}()
	_, _ = io.Copy(here, there)
}

var errInner = errors.New("refusing to connect to a private address for a public module: if the module is private, add it to --private")

// reach returns an address of a host that the module may lead to.
func (w *way) reach(ctx context.Context, host string) (string, error) {
	addrs, err := w.lookup(ctx, host)
	if err != nil {
		return "", err
	}
	for _, addr := range addrs {
		if ip, err := netip.ParseAddr(addr); w.private || err == nil && isPublic(ip.Unmap()) {
			return addr, nil
		}
	}
	return "", errInner
}

// shared is the network of carriers (RFC 6598), which some companies use within.
var shared = netip.MustParsePrefix("100.64.0.0/10") //nolint:gochecknoglobals // never written

func isPublic(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !shared.Contains(ip)
}
