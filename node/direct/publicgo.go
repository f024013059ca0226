package direct

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/sys/command"
)

// relay is the only way out for a go command, and the tools that it starts, while they fetch a public name.
// On its own, the go command would read the go-import tag again, and follow redirects to any address.
type relay struct {
	goFetch

	failure atomic.Pointer[error] // of the first request that got no response
}

// runPublicGo is runGo for a public name, in the environment of v.
func (g goFetch) runPublicGo(ctx context.Context, v *visit, env []string, args ...string) (*moduleInfo, error) {
	config, err := g.publicGitConfig(ctx)
	if err == nil {
		err = v.addConfig(config.rewriteSettings())
	}
	if err != nil {
		return nil, err
	}
	if remote := g.loc.urls(false)[0]; g.loc.VCS == "" && config.rewrite(remote).url != remote { // the operator has chosen the host
		return g.runGo(ctx, env, args...)
	}
	r := &relay{goFetch: g}
	proxy, err := startProxy(r)
	if err != nil {
		return nil, err
	}
	defer proxy.close()
	// Without "always", hg bypasses the proxy for localhost.
	if err := v.write("hgrc", "%include "+filepath.Join(g.home, ".hgrc")+"\n[http_proxy]\nalways = true\nhost = "+proxy.url+"\n"); err != nil {
		return nil, err
	}
	env = append(append(env, proxy.environ()...), "HGRCPATH="+v.file("hgrc"))
	if g.loc.VCS == "mod" {
		env = append(env, "GOPROXY="+proxy.url)
	} else if r.servesTag() {
		env = append(env, "GOINSECURE=*") // see prepareModuleCache
	}
	f, err := g.runGo(ctx, env, args...)
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		exit.Stderr = strings.ReplaceAll(exit.Stderr, proxy.url, g.loc.URL)
	}
	if failure := r.failure.Load(); failure != nil && (err != nil || isRefusal(*failure)) {
		return nil, connectionFailure(*failure)
	}
	return f, err
}

// servesTag reports whether the go command needs a go-import page.
func (r *relay) servesTag() bool { return !r.loc.seen.IsZero() }

func (r *relay) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var err error
	switch {
	case !req.URL.IsAbs() && req.Method == http.MethodGet && r.loc.VCS == "mod":
		err = r.serveModuleFile(w, req)
	case r.servesTag() && (strings.HasPrefix(req.UserAgent(), "Go-http-client/") || req.URL.Query().Has("go-get")):
		serveTag(r.loc.Tag)(w, req)
	case req.Method == http.MethodConnect:
		err = r.tunnel(w, req)
	default:
		err = r.forward(w, req)
	}
	if err != nil {
		r.failure.CompareAndSwap(nil, &err)
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}

// serveModuleFile acts as the module proxy that a go-import tag names.
func (r *relay) serveModuleFile(w http.ResponseWriter, in *http.Request) error {
	req, err := http.NewRequestWithContext(in.Context(), http.MethodGet, strings.TrimSuffix(r.loc.URL, "/")+in.URL.EscapedPath(), nil)
	if err != nil {
		return err
	}
	r.identify(req)
	resp, err := r.client(r.web, logins{}).Do(req)
	if err != nil {
		return err
	}
	copyResponse(w, resp)
	return nil
}

// forward passes on a plain HTTP request.
func (r *relay) forward(w http.ResponseWriter, in *http.Request) error {
	if r.isPrivatePlace(in.Context(), in.URL) {
		return errPrivateRepository
	}
	req := in.Clone(in.Context())
	req.RequestURI = ""
	resp, err := r.web.RoundTrip(req)
	if err != nil {
		return err
	}
	w.Header()["Location"] = resp.Header["Location"]
	copyResponse(w, resp)
	return nil
}

// copyResponse omits Location, because the go command would bypass the relay for a loopback address.
func copyResponse(w http.ResponseWriter, resp *http.Response) {
	defer resp.Body.Close()
	for _, name := range []string{"Content-Type", "Content-Encoding", "Retry-After", "Www-Authenticate"} {
		w.Header()[name] = resp.Header[name]
	}
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // or else the body would look complete
	}
}

// tunnel serves a CONNECT request.
func (r *relay) tunnel(w http.ResponseWriter, req *http.Request) error {
	to := &url.URL{Scheme: "https", Host: req.URL.Host}
	if r.isPrivatePlace(req.Context(), to) {
		return errPrivateRepository
	}
	remote, greeting, err := r.guard.openTunnel(req.Context(), to)
	if err != nil {
		return err
	}
	defer remote.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	defer client.Close()
	_, _ = io.WriteString(client, greeting)
	go func() {
		_, _ = io.Copy(remote, buffered)
		remote.Close()
	}()
	_, _ = io.Copy(client, remote)
	return nil
}

// openTunnel connects to a host. greeting is the response to the client's CONNECT, or "" if the operator's forward proxy sends one.
func (g *guard) openTunnel(ctx context.Context, to *url.URL) (_ net.Conn, greeting string, _ error) {
	proxy, err := g.proxy(to)
	if proxy == nil && err == nil {
		conn, err := g.dial(ctx, "tcp", to.Host)
		return conn, "HTTP/1.1 200 OK\r\n\r\n", err
	}
	if _, refused := g.resolve(ctx, to.Hostname(), behindProxy); err != nil || refused != nil {
		return nil, "", cmp.Or(err, refused)
	}
	dial := (&net.Dialer{}).DialContext
	if proxy.Scheme == "https" {
		dial = (&tls.Dialer{}).DialContext
	}
	conn, err := dial(ctx, "tcp", hostPortOf(proxy))
	if err != nil {
		return nil, "", &net.OpError{Op: "proxyconnect", Net: "tcp", Err: err}
	}
	connect := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: to.Host}, Host: to.Host, Header: http.Header{}}
	if password, _ := proxy.User.Password(); proxy.User != nil {
		connect.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(proxy.User.Username()+":"+password)))
	}
	if err := connect.Write(conn); err != nil {
		return nil, "", errors.Join(err, conn.Close())
	}
	return conn, "", nil
}
