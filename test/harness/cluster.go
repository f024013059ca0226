package harness

import (
	"crypto/rand"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/ring"
)

// Spec describes a member of a Cluster.
type Spec struct {
	Name   string // node ID
	Region string // empty means the default region
	Zone   string
	Host   Host     // if nil, the member runs on loopback
	Flags  []string // appended to the cluster's flags; these take precedence
	Env    []string // added to the test's environment
	// Program is the ringmod binary to run. If empty, the one built from this work tree is used.
	Program string
	// ViewFrom lists the gRPC addresses of nodes from which a gateway gets the member table. If
	// nil, the member uses gossip.
	ViewFrom []string
}

// Cluster is a set of node and gateway processes started by a test. Its methods are safe for
// concurrent use, as long as concurrent calls concern different members.
type Cluster struct {
	t            testing.TB
	label        string
	dir          string
	spec         ring.Spec
	flags        []string
	frontMetrics *prometheus.Registry

	mu        sync.Mutex
	members   map[string]*clusterMember
	order     []string    // member names, in order of first start
	placement *ring.Table // cached result of Cluster.table; nil if it must be recomputed
}

type clusterMember struct {
	spec    Spec
	command string // "node", "gateway" or "serve" (both roles)
	process *Process
	removed bool // excluded from placement; see Remove
}

func (m *clusterMember) isNode() bool { return m.command != "gateway" }

// NewCluster returns an empty cluster with a unique name and two replicas per region. Members are
// started with the given flags, plus "--sumdb off" unless the flags include --sumdb. Of these
// flags, --rules is not passed to nodes, and --vulndb is not passed to gateways.
func NewCluster(t testing.TB, flags ...string) *Cluster {
	t.Helper()
	if !slices.Contains(flags, "--sumdb") {
		flags = slices.Concat([]string{"--sumdb", "off"}, flags)
	}
	return &Cluster{
		t: t, label: "test-" + rand.Text(), dir: t.TempDir(), spec: ring.DefaultSpec(),
		flags:        slices.Concat([]string{"--insecure", "--log-level", "info"}, flags),
		frontMetrics: prometheus.NewRegistry(), members: make(map[string]*clusterMember),
	}
}

// StartNode starts a node that joins the running members and stores data in [Cluster.DataDir].
func (c *Cluster) StartNode(s Spec) *Process {
	c.t.Helper()
	return c.start(&clusterMember{spec: s, command: "node"})
}

// StartGateway starts a gateway that joins the running members.
func (c *Cluster) StartGateway(s Spec) *Process {
	c.t.Helper()
	return c.start(&clusterMember{spec: s, command: "gateway"})
}

// StartServe starts a combined node and gateway that joins the running members.
func (c *Cluster) StartServe(s Spec) *Process {
	c.t.Helper()
	return c.start(&clusterMember{spec: s, command: "serve"})
}

// Restart starts a member that has exited, with the same data and new ports. flags are appended to
// its previous flags.
func (c *Cluster) Restart(name string, flags ...string) *Process {
	c.t.Helper()
	c.mu.Lock()
	m := *c.members[name]
	c.mu.Unlock()
	m.spec.Flags = slices.Concat(m.spec.Flags, flags)
	return c.start(&m)
}

// SetReplicas sets the number of replicas per region that [Cluster.Replicas] and [Cluster.Place]
// assume. It does not reconfigure the members.
func (c *Cluster) SetReplicas(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spec.Replicas = n
	c.placement = nil
}

// Upgrade is like [Cluster.Restart], but switches to the binary built from this work tree.
func (c *Cluster) Upgrade(name string) *Process {
	c.t.Helper()
	c.mu.Lock()
	m := *c.members[name]
	c.mu.Unlock()
	m.spec.Program = ""
	return c.start(&m)
}

func (c *Cluster) start(m *clusterMember) *Process {
	c.t.Helper()
	program := m.spec.Program
	if program == "" {
		program = Binary(c.t)
	}
	env := append([]string{"CACHE_DIRECTORY=" + c.DataDir(m.spec.Name)}, m.spec.Env...)
	p := launch(c.t, m.spec.Name, m.spec.Host, env, append([]string{program}, c.args(m)...))
	m.process = p
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.members[m.spec.Name]; !known {
		c.order = append(c.order, m.spec.Name)
		c.placement = nil
	}
	c.members[m.spec.Name] = m
	return p
}

// Remove excludes a node from the placement that [Cluster.Ranks] computes. Call it when the node
// has left the cluster permanently. It does not stop the process.
func (c *Cluster) Remove(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members[name].removed = true
	c.placement = nil
}

// args returns the command-line arguments for m.
func (c *Cluster) args(m *clusterMember) []string {
	ip := "127.0.0.1"
	if m.spec.Host != nil {
		ip = m.spec.Host.IP().String()
	}
	args := []string{m.command, "--cluster", c.label, "--node-id", m.spec.Name, "--admin-addr", ip + ":0"}
	if m.isNode() {
		args = append(args, "--grpc-addr", ip+":0", "--data-dir", c.DataDir(m.spec.Name))
	}
	if m.command != "node" {
		args = append(args, "--http-addr", ip+":0")
	}
	if m.spec.Region != "" {
		args = append(args, "--region", m.spec.Region)
	}
	if m.spec.Zone != "" {
		args = append(args, "--zone", m.spec.Zone)
	}
	for _, node := range m.spec.ViewFrom {
		args = append(args, "--view-from", node)
	}
	if m.spec.ViewFrom == nil {
		args = append(args, "--gossip-addr", ip+":0")
		args = append(args, c.seeds(m)...)
	}
	otherRoleFlag := "--vulndb" // dropped below, because m's role does not accept it
	if m.command == "node" {
		otherRoleFlag = "--rules"
	}
	shared := c.flags
	if i := slices.Index(shared, otherRoleFlag); i >= 0 && m.command != "serve" {
		shared = slices.Concat(shared[:i], shared[i+2:])
	}
	return slices.Concat(args, shared, m.spec.Flags)
}

// seeds returns a --join flag for each other running member that gossips.
func (c *Cluster) seeds(m *clusterMember) []string {
	var flags []string
	for _, p := range c.Running() {
		if p.Name != m.spec.Name && p.Gossip != "" {
			flags = append(flags, "--join", p.Gossip)
		}
	}
	return flags
}

// DataDir returns the data directory of a node or the cache directory of a gateway. The member need
// not have been started yet.
func (c *Cluster) DataDir(name string) string { return filepath.Join(c.dir, name) }

// Member returns the most recently started process of the named member.
func (c *Cluster) Member(name string) *Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.members[name].process
}

// Running returns the members that have not exited, including frozen ones, in order of first start.
func (c *Cluster) Running() []*Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []*Process
	for _, name := range c.order {
		if p := c.members[name].process; p.Running() {
			all = append(all, p)
		}
	}
	return all
}

// Failovers returns how often the running members have given up on a node and continued without it.
// On an overloaded machine, healthy nodes can time out too. Each failover may cause one extra
// upstream request.
func (c *Cluster) Failovers() (n int) {
	c.t.Helper()
	for _, p := range c.Running() {
		n += int(p.Metric("ringmod_fill_takeovers_total") + p.Metric("ringmod_cluster_failovers_total"))
	}
	return n
}
