package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/catalog/vulnfeed"
	"github.com/ringmod/ringmod/internal/catalog/vulnhttp"
	"github.com/ringmod/ringmod/internal/catalog/vulnsync"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/policy/engine"
	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
	"github.com/ringmod/ringmod/ring"
)

// vulnDBFile stores the vulnerability database in the data directory.
const vulnDBFile = "vulndb"

type nodeVulnDB struct{ keeper *vulnsync.Keeper }

type gatewayVulnDB struct {
	source interface {
		engine.VulnDB
		Peek(context.Context) (*vulndb.Snapshot, error)
	}
}

func (o *Options) checkVulnDB() (err error) {
	if o.vulnSources, err = vulnfeed.Parse(o.VulnDB); err != nil {
		return settings.Usagef("--vulndb: %w", err)
	}
	return nil
}

func (n *NodeRole) openVulnDB() error {
	if err := n.checkVulnDB(); err != nil {
		return err
	}
	transport := n.VulnDBTransport
	if transport == nil {
		transport = n.vulnDBTransport()
	}
	feed := vulnfeed.New(vulnfeed.Config{
		Sources: n.vulnSources, Upstream: strings.Join(n.upstream.Entries(), ","), Offline: n.upstream.Offline() || n.Offline,
		Client: &http.Client{Transport: transport}, Module: vulnfeed.ModuleSource{Latest: n.latestUncached, Zip: n.zipUncached}, Logger: n.log,
	})
	cfg := vulnsync.Config{
		Reluctant: n.Fetch == ring.FetchRemote,
		Cluster:   n.vulnDBCluster(), Self: n.ID, File: filepath.Join(n.DataDir, vulnDBFile),
		Interval: n.VulnDBInterval, Disabled: n.vulnSources.Off(), Seeded: len(n.Join) > 0, Metrics: n.Metrics,
	}
	if !feed.Empty() {
		cfg.Fetch = feed.Fetch
	}
	n.vulns.keeper = vulnsync.NewKeeper(cfg)
	n.vulns.keeper.Register(n.grpc)
	n.tasks = append(n.tasks, n.vulns.keeper.Run)
	return nil
}

func (g *gatewayRole) openVulnDB() {
	if g.local != nil {
		g.vulns.source = g.local.vulns.keeper
		return
	}
	follower := vulnsync.NewFollower(g.vulnDBCluster())
	g.vulns.source, g.tasks = follower, append(g.tasks, follower.Run)
}

// vulnDBHandler serves /-/vulndb. A gateway without a node also applies the nodes' --private, so it
// serves nothing until it has received that setting.
func (g *gatewayRole) vulnDBHandler() http.Handler {
	if g.state == nil {
		return vulnhttp.New(vulnhttp.Config{Snapshot: g.vulns.source.Snapshot, Private: func() string { return g.Private }})
	}
	return vulnhttp.New(vulnhttp.Config{
		Private: func() string { return g.Private + "," + g.state.Private() },
		Snapshot: func(ctx context.Context) (*vulndb.Snapshot, error) {
			s, err := g.vulns.source.Snapshot(ctx)
			if err == nil && g.state.Known() != nil {
				return nil, fmt.Errorf("%w: no node has sent its private module patterns yet; try again", vulndb.ErrUnavailable)
			}
			return s, err
		},
	})
}

func (b *base) vulnDBCluster() vulnsync.Cluster {
	return vulnsync.Cluster{Nodes: func() []string { return b.otherNodes(true) }, Conns: b.conns, Logger: b.log}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f roundTripFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// vulnDBTransport returns a transport with the CAs, proxy and User-Agent of upstream requests.
func (n *NodeRole) vulnDBTransport() http.RoundTripper {
	open := sync.OnceValues(func() (*http.Transport, error) {
		secure, err := trust(n.log)
		return &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true,
			DialContext: (&net.Dialer{Timeout: 10 * time.Second}).DialContext, TLSHandshakeTimeout: 10 * time.Second, ResponseHeaderTimeout: 30 * time.Second,
		}, err
	})
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		transport, err := open()
		if err != nil {
			return nil, err
		}
		req = req.Clone(req.Context())
		req.Header.Set("User-Agent", upstream.UserAgent(Version(), n.Contact))
		return transport.RoundTrip(req)
	})
}

// latestUncached returns the upstream's latest version of a module, without storing anything.
func (n *NodeRole) latestUncached(ctx context.Context, path string) (string, time.Time, error) {
	var info struct {
		Version string
		Time    time.Time
	}
	t, err := target.ForModule(path, target.Latest)
	if err != nil {
		return "", time.Time{}, err
	}
	resp, err := n.upstream.Fetch(ctx, t, upstream.Validators{})
	if err != nil {
		return "", time.Time{}, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil {
		err = verify.Info(t, data)
	}
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	return info.Version, info.Time, err
}

// zipUncached downloads and verifies a module zip and passes it to read. The zip bypasses the cache, so
// it is not archived, listed or indexed.
func (n *NodeRole) zipUncached(ctx context.Context, path, version string, read func(zip io.ReaderAt, size int64) error) error {
	m := module.Version{Path: path, Version: version}
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return err
	}
	resp, err := n.upstream.Fetch(ctx, t, upstream.Validators{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	size, err := io.Copy(file, resp.Body)
	if err != nil {
		return fmt.Errorf("downloading %s: %w", m, err)
	}
	h1, err := verify.New(1).Zip(ctx, m, file, size)
	if err != nil {
		return err
	}
	// The path of a private module must not reach the checksum database.
	if len(n.dbs) > 0 && !matches(n.Private)(path) {
		if err := n.dbs[0].Check(ctx, m, target.Zip, h1); err != nil {
			return err
		}
	}
	return read(file, size)
}
