package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"

	"github.com/ringmod/ringmod/test/wan"
)

const regionNodes = 3

// regionsRow measures a cold go mod download in each layout that -only selects.
func regionsRow(ctx context.Context, b *bench) ([]comparison, error) {
	all, err := readResults(b.results)
	if err != nil {
		return nil, err
	}
	return b.withProject(ctx, restic, nearDelay, func(ctx context.Context, pb *projectBench) ([]comparison, error) {
		for _, l := range append([]layout{singleRegion}, twoRegions...) {
			if !b.only.MatchString(l.key()) {
				continue
			}
			if err := b.measure(all, l.key(), func() (result, error) { return pb.runLayout(ctx, l) }); err != nil {
				return all.regionComparisons(), err
			}
		}
		return all.regionComparisons(), nil
	})
}

// runLayout measures one download. It repeats a run that was delayed by downloads into the mirror.
func (pb *projectBench) runLayout(ctx context.Context, l layout) (result, error) {
	far := newRemote(pb.upstream.mirror, l.upstream)
	defer far.Close()
	far.rate = l.rate
	return pb.repeatWhileLate(func() (result, error) {
		network, err := wan.Open(2, wan.Path{Delay: l.distance / 2}) //nolint:contextcheck // the network must stay up after ctx is done, until the members have stopped
		if errors.Is(err, fs.ErrPermission) {
			return result{}, fmt.Errorf("%w: network namespaces require root: %w", errSkipped, err)
		} else if err != nil {
			return result{}, err
		}
		defer network.Close()
		return pb.downloadIn(ctx, l, network, far)
	})
}

// downloadIn starts an empty cluster and downloads through its first region. The far argument is
// the second region's upstream.
func (pb *projectBench) downloadIn(ctx context.Context, l layout, network *wan.WAN, far *remote) (result, error) {
	data, err := os.MkdirTemp(pb.dir, "regions-")
	if err != nil {
		return result{}, err
	}
	c := &siteCluster{bench: pb.bench, data: data, transport: network.Sites[0].Transport()}
	defer c.stop()
	first, second := network.Sites[0], network.Sites[1]
	if l.distance == 0 { // use one site for both regions, which avoids the CPU cost of the simulated link
		second = first
	}
	err = c.addRegion(ctx, "first", first, pb.upstream, true, l.firstFlags)
	if err == nil && l.upstream > 0 {
		err = c.addRegion(ctx, "second", second, far, false, l.secondFlags)
	}
	if err == nil {
		err = c.members.awaitConvergedVia(ctx, c.fetch)
	}
	if err != nil {
		return result{}, err
	}
	pb.upstream.reset()
	far.reset()
	var took toolRun
	spent, err := c.members.metered(func() error {
		return first.Do(func() (err error) {
			took, err = pb.runCommand(ctx, goDownload, pb.main, "http://"+c.gateway.addr, defaultSumDB)
			return err
		})
	})
	r := result{Seconds: took.seconds, ClientCPU: took.cpu, ClientPeakMB: took.rss, ServerCPU: spent.cpu}
	for _, upstream := range []*remote{pb.upstream, far} {
		counts, errUpstream := upstream.settled(ctx)
		err = errors.Join(err, errUpstream)
		r.ModuleRequests += counts.requests
		r.SumDBRequests += counts.sumdb
		r.Repeated += counts.repeated
		r.ModuleMB += float64(counts.bytes) / 1e6
	}
	return r, err
}

// siteCluster is a cluster whose members run at the sites of a simulated network.
type siteCluster struct {
	*bench

	data      string
	transport *http.Transport // can connect to members at any site
	members   serverSet
	gateway   *process
	upstreams []*httptest.Server
}

// addRegion starts the nodes of a region, a listener for its upstream and optionally the gateway.
// Every site has its own loopback interface, on which upstream and the gateway listen.
func (c *siteCluster) addRegion(ctx context.Context, name string, site *wan.Site, upstream http.Handler, gateway bool, flags []string) error {
	return site.Do(func() error {
		server := httptest.NewServer(upstream)
		c.upstreams = append(c.upstreams, server)
		addr := site.IP().String() + ":0"
		start := func(args ...string) (*process, error) {
			args = append(args, "--insecure", "--region", name, "--gossip-addr", addr, "--admin-addr", addr,
				"--upstream", server.URL, "--sumdb", defaultSumDB, "--log-level", c.logLevel)
			if len(c.members) > 0 {
				args = append(args, "--join", c.members[0].ready["gossip"])
			}
			p, err := spawnReady(ctx, c.ringmod, args...)
			if err == nil {
				c.members = append(c.members, p)
			}
			return p, err
		}
		var err error
		for i := 0; i < regionNodes && err == nil; i++ {
			id := fmt.Sprint(name, i+1)
			_, err = start(slices.Concat([]string{"node", "--node-id", id, "--grpc-addr", addr, "--data-dir", filepath.Join(c.data, id)}, flags)...)
		}
		if err == nil && gateway {
			c.gateway, err = start("gateway", "--http-addr", anyPort)
		}
		return err
	})
}

func (c *siteCluster) fetch(ctx context.Context, addr, path string) ([]byte, error) {
	return fetchWith(ctx, &http.Client{Transport: c.transport}, addr, path)
}

func (c *siteCluster) stop() {
	c.transport.CloseIdleConnections()
	c.members.stop()
	for _, server := range c.upstreams {
		server.Close()
	}
}
