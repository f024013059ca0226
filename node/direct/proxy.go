package direct

import (
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"
)

// loopbackProxy is a forward proxy that decides what one command can reach.
type loopbackProxy struct {
	server *http.Server
	url    string
}

func startProxy(h http.Handler) (*loopbackProxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // listening on loopback does not block
	if err != nil {
		return nil, err
	}
	p := &loopbackProxy{&http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}, "http://" + l.Addr().String()}
	go func() { _ = p.server.Serve(l) }() // returns when p is closed
	return p, nil
}

func (p *loopbackProxy) close() { _ = p.server.Close() }

// environ returns the variables that make the go command and git use p.
func (p *loopbackProxy) environ() []string {
	env := []string{"NO_PROXY=", "no_proxy="}
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		env = append(env, name+"="+p.url)
	}
	return env
}

// proxyFromEnv is like http.ProxyFromEnvironment, but reads the variables from env.
func proxyFromEnv(env []string) func(*url.URL) (*url.URL, error) {
	values := map[string]string{}
	for _, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		if value != "" {
			values[strings.ToUpper(name)] = value
		}
	}
	cfg := httpproxy.Config{HTTPProxy: values["HTTP_PROXY"], HTTPSProxy: values["HTTPS_PROXY"], NoProxy: values["NO_PROXY"]}
	return cfg.ProxyFunc()
}
