package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/test/wan"
)

// Indexes of the sites of a world.
const (
	eu = iota // has the code host
	us
	ap
	mirrorSite
)

var (
	regionNames = []string{eu: "eu", us: "us", ap: "ap"}
	roundTrips  = map[[2]int]time.Duration{
		{eu, us}: 80 * time.Millisecond,
		{us, ap}: 150 * time.Millisecond,
		{eu, ap}: 230 * time.Millisecond,
	}
)

const (
	mirrorRoundTrip = 20 * time.Millisecond
	mirrorHostName  = "mirror.example.com" // httptest's certificate is valid for it, as for codeHostName
	mirrorURL       = "https://" + mirrorHostName
	worldNodes      = 2 // per region

	// startPause lets a new cluster open its connections between the regions.
	startPause = 5 * time.Second
)

// world is the network of distanceRow, with the mirror, the code host and the servers of one side.
type world struct {
	projectBench // a copy, whose env leads to the mirror and the code host

	side     side
	measured results

	data       string
	hosts      string // the /etc/hosts of servers and clients
	network    *wan.WAN
	host       *codeHost
	mirrorCert *x509.Certificate
	servers    serverSet
	gateways   serverSet // by region; empty for directSide
	cleanups   []func()
}

// start creates the world. The caller must call stop, even after an error.
func (w *world) start(ctx context.Context) (err error) {
	if w.data, err = os.MkdirTemp(w.dir, "distance-"); err != nil {
		return err
	}
	if w.network, err = openNetwork(mirrorSite+1, mirrorRoundTrip); err != nil { //nolint:contextcheck // the network must outlive the servers
		return err
	}
	w.onStop(w.network.Close)
	sites := w.network.Sites
	for ends, roundTrip := range roundTrips {
		w.network.SetBoth([]*wan.Site{sites[ends[0]]}, []*wan.Site{sites[ends[1]]}, wan.Path{Delay: roundTrip / 2})
	}
	if err := errors.Join(w.serveMirror(ctx), w.serveCodeHost(ctx)); err != nil {
		return err
	}
	if err := w.configure(); err != nil {
		return err
	}
	switch {
	case isCluster(w.side):
		err = w.startRegions(ctx)
	case w.side.name == serversSide.name:
		err = w.startServers(ctx)
	}
	return err
}

func (w *world) onStop(f func()) { w.cleanups = append(w.cleanups, f) }

func (w *world) stop() {
	for _, f := range slices.Backward(w.cleanups) {
		f()
	}
}

func (w *world) serveMirror(ctx context.Context) error {
	l, err := w.network.Sites[mirrorSite].ListenOn(ctx, 443)
	if err != nil {
		return err
	}
	server := &httptest.Server{Listener: l, EnableHTTP2: true, Config: &http.Server{Handler: w.upstream}}
	server.StartTLS()
	w.mirrorCert = server.Certificate()
	w.onStop(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return nil
}

func (w *world) serveCodeHost(ctx context.Context) error {
	dir, err := os.MkdirTemp(w.data, "host-")
	if err != nil {
		return err
	}
	if w.host, err = openCodeHost(dir, 0); err != nil {
		return err
	}
	w.onStop(w.host.Close)
	l, err := w.network.Sites[eu].ListenOn(ctx, 443)
	if err != nil {
		return err
	}
	w.onStop(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go w.host.Pass(conn)
		}
	}()
	return nil
}

// configure sets w.hosts and the environment of servers and clients.
func (w *world) configure() error {
	w.hosts = filepath.Join(w.data, "hosts")
	hosts := fmt.Appendf(nil, "127.0.0.1 localhost\n%s %s\n%s %s\n",
		w.network.Sites[eu].IP(), codeHostName, w.network.Sites[mirrorSite].IP(), mirrorHostName)
	config := filepath.Join(w.data, "gitconfig") // replaces the user's
	tokens := filepath.Join(w.data, "tokens")
	b := *w.bench
	b.env = []string{
		"HTTPS_PROXY=", "https_proxy=", "HTTP_PROXY=", "http_proxy=", "ALL_PROXY=", "all_proxy=",
		"SSL_CERT_FILE=" + w.host.CAFile, "GIT_SSL_CAINFO=" + w.host.CAFile, "GIT_CONFIG_GLOBAL=" + config, "GIT_CONFIG_NOSYSTEM=1",
		"GOENV=off", "GOFLAGS=-modcacherw", "GOMODCACHE=" + filepath.Join(w.data, "mod"),
		"RINGMOD_PRIVATE=" + codeHostName, "RINGMOD_VULNDB=off", "RINGMOD_AUTH_FILE=" + tokens,
	}
	w.bench = &b
	return errors.Join(os.WriteFile(w.hosts, hosts, 0o644), os.WriteFile(config, nil, 0o600), os.WriteFile(tokens, []byte("anyone - *\n"), 0o600))
}

// in calls f, whose processes run in a region.
func (w *world) in(region int, f func() error) error {
	return w.network.Sites[region].DoWithHosts(w.hosts, f)
}

// startServers starts an independent server in each region.
func (w *world) startServers(ctx context.Context) error {
	for region, name := range regionNames {
		err := w.in(region, func() error {
			p, err := w.startRingmod(ctx, serveConfig{dataDir: filepath.Join(w.data, name), upstream: mirrorURL, sumdb: defaultSumDB})
			if err == nil {
				w.onStop(p.stop)
				w.servers = append(w.servers, p)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	w.gateways = w.servers
	return work.Sleep(ctx, startPause)
}

// startRegions starts a cluster with nodes and a gateway in each region.
func (w *world) startRegions(ctx context.Context) error {
	keys, err := w.createKeys(ctx, w.data)
	if err != nil {
		return err
	}
	c := &siteCluster{bench: w.bench, data: w.data, nodes: worldNodes, keys: keys, transport: w.network.Sites[eu].Transport()}
	w.onStop(c.stop)
	for region, name := range regionNames {
		err := w.in(region, func() error { return c.startRegion(ctx, name, w.network.Sites[region], mirrorURL, true, w.side.flags) })
		if err != nil {
			return err
		}
	}
	w.servers, w.gateways = c.members, c.gateways
	if err := c.members.awaitConvergedVia(ctx, c.fetch); err != nil {
		return err
	}
	c.transport.CloseIdleConnections() // their keep-alive packets would count as traffic between regions
	return work.Sleep(ctx, startPause)
}

// linkBytes returns the bytes that have crossed the links between regions so far.
func (w *world) linkBytes() (total int64) {
	for ends := range roundTrips {
		a, b := w.network.Sites[ends[0]], w.network.Sites[ends[1]]
		total += w.network.Stats(a, b).Bytes + w.network.Stats(b, a).Bytes
	}
	return total
}

// newClient returns a root for runCommandIn with an empty module cache.
func (w *world) newClient() (string, error) {
	root, err := os.MkdirTemp(w.cache, "go-")
	if err == nil {
		w.onStop(func() { os.RemoveAll(root) })
	}
	return root, err
}

// run calls f in a region. The traffic includes that of the following idlePeriod. It does not wait
// for upstream to become idle, because servers prefetch files for outages slowly, and the idle
// traffic of that time would count too.
func (w *world) run(ctx context.Context, region int, f func() (toolRun, error)) (result, error) {
	w.upstream.reset()
	hostRequests, hostBytes, linkBytes := w.host.started.Load(), w.host.Sent(), w.linkBytes()
	var took toolRun
	spent, err := w.servers.metered(func() error {
		err := w.in(region, func() (err error) {
			took, err = f()
			return err
		})
		if err != nil {
			return err
		}
		return work.Sleep(ctx, idlePeriod)
	})
	if len(w.servers) == 0 {
		spent = usage{}
	}
	counts, errUpstream := w.upstream.counts()
	return result{
		Seconds: took.seconds, ClientCPU: took.cpu, ClientPeakMB: took.rss, ServerCPU: spent.cpu,
		ModuleRequests: counts.requests, SumDBRequests: counts.sumdb, Repeated: counts.repeated, ModuleMB: float64(counts.bytes) / 1e6,
		HostRequests: int(w.host.started.Load() - hostRequests), HostBytes: w.host.Sent() - hostBytes, LinkBytes: w.linkBytes() - linkBytes,
	}, errors.Join(err, errUpstream)
}

// runPublic replaces the project in root with p, and runs c there.
func (w *world) runPublic(ctx context.Context, region int, root string, c command, p project) (result, error) {
	if err := errors.Join(os.RemoveAll(filepath.Join(root, "project")), p.write(root, c)); err != nil {
		return result{}, err
	}
	to, transport := w.publicProxy(region)
	defer transport.CloseIdleConnections()
	waits := newWaitMeter(to, transport)
	r, err := w.run(ctx, region, func() (toolRun, error) {
		server := httptest.NewServer(waits)
		defer server.Close()
		return w.client().runCommandIn(ctx, root, c, p, server.URL, defaultSumDB)
	})
	waited, received := waits.totals()
	r.Waiting, r.ClientBytes = waited.Seconds(), received
	return r, err
}

// publicProxy returns the URL from which a region's clients get public modules, and a transport
// that connects to it from that region.
func (w *world) publicProxy(region int) (*url.URL, *http.Transport) {
	site := w.network.Sites[region]
	transport := site.Transport()
	transport.MaxIdleConnsPerHost = 4 * headlineCPUs
	if len(w.gateways) > 0 {
		return &url.URL{Scheme: "http", Host: w.gateways[region].addr}, transport
	}
	roots := x509.NewCertPool()
	roots.AddCert(w.mirrorCert)
	transport.TLSClientConfig, transport.ForceAttemptHTTP2 = &tls.Config{RootCAs: roots}, true
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return site.Dial(ctx, network, netip.AddrPortFrom(w.network.Sites[mirrorSite].IP(), 443).String())
	}
	return &url.URL{Scheme: "https", Host: mirrorHostName}, transport
}

// runPrivate runs c in root, whose project has only private modules. It does not measure the
// waiting time, because a direct client runs git. The modules are tiny, so the duration is close to it.
func (w *world) runPrivate(ctx context.Context, region int, root string, c command) (result, error) {
	proxyList := "direct"
	if len(w.gateways) > 0 {
		proxyList = "http://" + w.gateways[region].addr
	}
	return w.run(ctx, region, func() (toolRun, error) { return w.client().runCommandIn(ctx, root, c, project{}, proxyList, "off") })
}
