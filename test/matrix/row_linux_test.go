package matrix

import (
	"flag"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

var otherBinary = flag.String("ringmod", "", "absolute path of a binary to test instead of the current source")

type topology struct {
	name         string
	nodes        int  // at the main site, behind one gateway; 0 means a single "ringmod serve"
	officeNodes  int  // in a second region
	officeCopies bool // those nodes have --copy all
	edge         bool // the gateway is in the office, and has a disk cache
	direct       bool // --upstream ends in ",direct"
	publicOnly   bool // there is no --private
	noReadahead  bool // prefetching cannot supply the files that a command did not request
	archive      bool
	minAge       bool // a rule hides a young version of each public module
	offline      bool // modules arrive in bundles
}

// row is a running cluster and its sources.
type row struct {
	*sources

	t        *testing.T
	topology topology
	fault    fault

	binary   string
	env      []string // of the members
	cluster  *harness.Cluster
	exporter *harness.Process // the online server that supplies an offline cluster
	refusals func() int64     // counts the requests that the fault has refused

	gateway, admin      string // names of the members that users and operators connect to
	userSite, adminSite *wan.Site
}

func (r *row) start(cells []workflow) {
	r.sources = startSources(r.t)
	r.refusals = r.refused.Load
	if r.binary = *otherBinary; r.binary == "" {
		r.binary = harness.Binary(r.t)
	}
	r.env = append(r.environ(r.t), "PROGRAM="+r.binary, "GOGC=400")
	r.startCluster()
	online := r.cluster.Member(r.admin)
	if r.topology.offline {
		r.exporter = r.newCluster().StartServe(r.spec("exporter", r.net.Sites[officeSite]))
		online = r.exporter
	}
	r.addModules(cells, online)
	if r.topology.offline {
		r.importFirstBundle(cells)
	}
}

func (r *row) newCluster(flags ...string) *harness.Cluster {
	upstream := r.proxyURL
	if r.topology.direct {
		upstream += ",direct"
	}
	if !r.topology.publicOnly {
		flags = append(flags, "--private", privateHost)
	}
	return harness.NewCluster(r.t, append(flags, "--upstream", upstream, "--sumdb", r.fake.SumdbKey(), "--vulndb", "off")...)
}

func (r *row) spec(name string, site *wan.Site, flags ...string) harness.Spec {
	s := harness.Spec{Name: name, Host: site, Program: "testdata/with-hosts", Env: r.env, Flags: flags}
	if name == victim {
		s.Env = slices.Concat(r.env, []string{"SSL_CERT_FILE=" + r.victimCAFile, "GIT_SSL_CAINFO=" + r.victimCAFile})
	}
	if r.topology.officeNodes > 0 && site == r.net.Sites[officeSite] {
		s.Region = "office"
	}
	return s
}

func (r *row) startCluster() {
	var flags []string
	if r.topology.offline {
		flags = append(flags, "--offline")
	}
	if r.topology.noReadahead {
		flags = append(flags, "--readahead", "off")
	}
	if r.topology.minAge {
		flags = append(flags, "--rules", minAgeRules(r.t, "7d"))
	}
	r.cluster = r.newCluster(flags...)
	r.userSite, r.adminSite = r.net.Sites[mainSite], r.net.Sites[mainSite]
	if r.topology.nodes == 0 {
		r.gateway, r.admin = "serve", "serve"
		r.cluster.StartServe(r.spec("serve", r.userSite, "--http-addr", localAddr))
		return
	}

	r.gateway, r.admin = "gateway", nodeName(0)
	if r.fault.inOffice {
		r.admin = nodeName(r.topology.nodes)
		r.userSite, r.adminSite = r.net.Sites[officeSite], r.net.Sites[officeSite]
	}
	r.startNodes()
	r.startGateway()
	r.cluster.WaitConverged()
}

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

func (r *row) startNodes() {
	// The ports are fixed, so that --join can name a node before it starts and after it restarts. The sites have no other users.
	const grpcPort, gossipPort = 9000, 9100
	addr := func(site, port int) string { return fmt.Sprintf("%s:%d", r.net.Sites[site].IP(), port) }
	var shared []string
	if r.topology.archive {
		s3 := archivetest.NewServer(r.t)
		r.env = slices.Concat(r.env, s3.Environ(), []string{"AWS_ENDPOINT_URL=" + systest.ServeAt(r.t, r.net.Sites[bucketSite], s3)})
		shared = append(shared, "--archive", "s3://modules")
	}
	if r.fault.accounts {
		shared = append(shared, "--credentials", r.createAccounts(r.t))
	}
	for i := range r.topology.nodes {
		shared = append(shared, "--join", addr(mainSite, gossipPort+i))
	}
	for i := range r.topology.nodes + r.topology.officeNodes {
		if r.fault.missingNode && i == r.topology.nodes-1 {
			continue
		}
		site, flags := mainSite, slices.Clone(shared)
		if i >= r.topology.nodes {
			site = officeSite
		}
		if site == officeSite && r.topology.officeCopies {
			flags = append(flags, "--copy", "all")
		}
		flags = append(flags, "--grpc-addr", addr(site, grpcPort+i), "--gossip-addr", addr(site, gossipPort+i))
		r.cluster.StartNode(r.spec(nodeName(i), r.net.Sites[site], flags...))
	}
}

// localAddr makes the users of a gateway's site its local clients, which need no token for private modules.
const localAddr = "127.0.0.1:0"

func (r *row) startGateway() {
	flags := []string{"--http-addr", localAddr}
	if r.topology.edge {
		r.userSite = r.net.Sites[officeSite]
		flags = append(flags, "--disk-cache", "1GiB")
	}
	s := r.spec(r.gateway, r.userSite, flags...)
	for _, node := range r.cluster.Running() {
		s.ViewFrom = append(s.ViewFrom, node.GRPC)
	}
	r.cluster.StartGateway(s)
}

func (r *row) restart(member string, flags ...string) {
	r.cluster.Member(member).Stop()
	r.cluster.Restart(member, flags...).WaitReady(systest.Timeout)
	r.cluster.WaitConverged()
}

func minAgeRules(t *testing.T, age string) string {
	t.Helper()
	text := fmt.Sprintf("rules: [{modules: %s, min-age: %s}]\n", publicHost, age)
	return filepath.Join(writeFiles(t, map[string]string{"rules.yaml": text}), "rules.yaml")
}

// addModules creates the workflows' modules. The node learns that those whose age matters are 30 days old.
// The others enter the checksum database when they are first requested.
func (r *row) addModules(cells []workflow, node *harness.Process) {
	var dated []string
	for _, w := range cells {
		m := modulesOf(w.name)
		for _, version := range []string{oldest, latest} {
			r.release(m, version)
			if w.dated || r.topology.minAge {
				dated = append(dated, m.lib+"@"+version, m.dep+"@"+version)
			}
		}
		if r.topology.minAge {
			r.fake.Add(m.at(newTag)...)
		}
		if w.repository {
			r.push(m.private, oldest)
		}
	}
	systest.ImportTrees(r.t, node, systest.LogVersions(r.t, r.fake, time.Now().AddDate(0, 0, -30), dated...))
}

func (r *row) importFirstBundle(cells []workflow) {
	var versions []string
	for _, w := range cells {
		m := modulesOf(w.name)
		versions = append(versions, m.lib+"@"+oldest, m.lib+"@"+latest, m.dep+"@"+latest)
		if w.repository {
			versions = append(versions, m.private+"@"+oldest)
		}
	}
	r.must(func(u *user) { u.carryBundle(versions...) })
}

// pathsOnEachNode returns a module path for each node, whose oldest version that node fetches. The paths start with prefix.
func (r *row) pathsOnEachNode(prefix string) []string {
	byNode := make(map[string]string)
	for i := 0; len(byNode) < r.topology.nodes; i++ {
		path := fmt.Sprint(prefix, "-", i)
		byNode[r.cluster.Ranks("default", path+"/@v/"+oldest+".zip")[0]] = path
	}
	return slices.Sorted(maps.Values(byNode))
}
