package systest

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/wan"
)

// Regions is a multi-region cluster. Each region is a WAN site with two nodes and a gateway. All
// regions share one fake upstream.
type Regions struct {
	*wan.WAN

	Fake     *upstreamtest.Server
	Cluster  *harness.Cluster
	Gateways []*harness.Process // one for each region
	Ports    []uint16           // gRPC ports of the nodes
}

// RegionName returns the name of the region at the site with the given index.
func RegionName(site int) string { return fmt.Sprintf("r%d", site+1) }

// StartRegions starts a multi-region cluster and waits for membership to converge. The nodes get the flags.
func StartRegions(t *testing.T, regions int, path wan.Path, flags ...string) *Regions {
	t.Helper()
	w := &Regions{WAN: wan.New(t, regions, path, 1), Fake: upstreamtest.NewUnstarted(t), Cluster: harness.NewCluster(t)}
	for i, site := range w.Sites {
		w.startRegion(i, harness.Spec{Flags: []string{"--upstream", ServeAt(t, site, w.Fake)}, Env: NoZipMemory}, flags...)
	}
	w.Cluster.WaitConverged()
	return w
}

// startRegion starts the members at a site, with the flags and binary of spec. The nodes also get nodeFlags.
func (w *Regions) startRegion(site int, spec harness.Spec, nodeFlags ...string) {
	spec.Region, spec.Host = RegionName(site), w.Sites[site]
	node := spec
	node.Flags = slices.Concat(spec.Flags, nodeFlags)
	for n := range 2 {
		node.Name = fmt.Sprintf("%s-n%d", spec.Region, n+1)
		w.Ports = append(w.Ports, netip.MustParseAddrPort(w.Cluster.StartNode(node).GRPC).Port())
	}
	spec.Name = spec.Region + "-g"
	w.Gateways = append(w.Gateways, w.Cluster.StartGateway(spec))
}

// ServeAt starts an HTTP server for h at a site and returns the server's URL.
func ServeAt(t *testing.T, site *wan.Site, h http.Handler) string {
	t.Helper()
	l, err := site.Listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}

// GitHost serves connections, as gitserver.Server does.
type GitHost interface {
	// Pass serves conn and closes it.
	Pass(conn net.Conn)
}

// ServeGitAt makes a git host reachable on port 443 of a site.
func ServeGitAt(t *testing.T, site *wan.Site, host GitHost) {
	t.Helper()
	l, err := site.ListenOn(t.Context(), 443)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go host.Pass(conn)
		}
	}()
}
