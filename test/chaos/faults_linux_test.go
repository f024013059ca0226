package chaos

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/test/baddisk"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// event is a kind of fault or operation that the test can inject.
type event struct {
	name   string
	inject func()
}

// events returns the events of one round.
func (c *chaos) events() []event {
	diskFault := func(name string, ill func(*baddisk.Disk)) event {
		return event{name, func() { c.breakDisk(name, ill) }}
	}
	return slices.Concat(c.archiveEvents(), c.upstreamEvents(), []event{
		{"kill", c.kill},
		{"freeze", c.freeze},
		{"restart", c.restart},
		{"links", c.breakLinks},
		{"join", c.join},
		{"disk full", c.fillDisk},
		diskFault("disk fails to write", func(d *baddisk.Disk) { d.FailWrites(syscall.EIO) }),
		diskFault("disk fails", func(d *baddisk.Disk) { d.Fail(syscall.EIO) }),
		diskFault("disk hangs", (*baddisk.Disk).Hang),
		{"drain", c.drain},
		{"lose", c.lose},
		{"empty", c.wipe},
		{"rot", c.corrupt},
		{"spool rot", c.corruptSpools},
		{"popular zip", c.popularize},
		{"upgrade", c.upgrade},
		{"purge", c.purge},
		{"purge", c.purge},
	})
}

// diskKind determines which faults can be injected into a node's disk.
type diskKind int

const (
	plainDisk  diskKind = iota
	faultyDisk          // a baddisk.Disk, which can fail or hang
	smallDisk           // a tmpfs, which can be made full
)

// smallDiskSize is the size in bytes of a smallDisk while it is not full.
const smallDiskSize = 1 << 30

// nodeHost is the site and disk of a node.
type nodeHost struct {
	site   int
	kind   diskKind
	disk   *baddisk.Disk // set for a faultyDisk
	dir    string        // mount point; empty for a plainDisk
	resize func(bytes int64) error
}

// addNode starts a new node and returns its name.
func (c *chaos) addNode(site int, kind diskKind) string {
	c.nodeCount++
	name, host := fmt.Sprintf("n%d", c.nodeCount), &nodeHost{site: site, kind: kind}
	switch kind {
	case faultyDisk:
		host.disk = baddisk.New(c.t)
		host.dir = host.disk.Dir
	case smallDisk:
		host.dir = c.t.TempDir()
		host.resize = systest.MountTmpfs(c.t, host.dir, smallDiskSize)
	}
	s := c.spec(name, site)
	s.Flags = append(s.Flags, "--archive", "s3://"+chaosBucket, "--private-upstream", c.privateUpstreams[site])
	s.Env = append(c.archive.Environ(), "AWS_ENDPOINT_URL="+c.archive.endpoints[site])
	if host.dir != "" {
		if err := os.Symlink(host.dir, c.cluster.DataDir(name)); err != nil {
			c.t.Fatal(err)
		}
		s.Flags = append(s.Flags, "--disk-limit", "1TiB")
	}
	c.nodeHosts[name] = host
	c.recordStart()
	c.cluster.StartNode(s)
	c.nodes = append(c.nodes, name)
	return name
}

// recordStart is called before a node starts. If any link is faulty, it records that the node may
// be unable to learn of purges from its peers.
func (c *chaos) recordStart() {
	if c.linkFaults > 0 && c.purges != nil {
		c.purges.recordIsolatedStart()
	}
}

func (c *chaos) restartNode(name string) {
	c.recordStart()
	c.cluster.Restart(name)
}

func (c *chaos) remove(name string) {
	c.nodes = slices.DeleteFunc(c.nodes, func(n string) bool { return n == name })
}

// choose returns a random healthy node with the given kind of disk; plainDisk matches any kind. If
// no such node is healthy, it heals one. It also calls keepFetcher, so that the caller can disable
// the node without cutting the cluster off from upstream.
func (c *chaos) choose(kind diskKind) string {
	candidates := slices.DeleteFunc(slices.Clone(c.nodes), func(name string) bool { return kind != plainDisk && c.nodeHosts[name].kind != kind })
	isHealthy := func(name string) bool { _, broken := c.broken[name]; return !broken }
	healthy := slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return !isHealthy(name) })
	if len(healthy) > 0 {
		candidates = healthy
	}
	name := systest.Pick(c.random, candidates)
	if !isHealthy(name) {
		c.heal(name)
	}
	c.keepFetcher(name)
	return name
}

func (c *chaos) kill() {
	name := c.choose(plainDisk)
	c.logf("kill %s", name)
	c.cluster.Member(name).Kill()
	c.broken[name] = activeFault{heal: func() { c.restartNode(name) }}
}

func (c *chaos) freeze() {
	name := c.choose(plainDisk)
	c.logf("freeze %s", name)
	p, end := c.cluster.Member(name), c.purges.beginOutage()
	p.Freeze()
	c.broken[name] = activeFault{heal: func() {
		p.Thaw()
		end()
	}}
}

func (c *chaos) restart() {
	name := c.choose(plainDisk)
	c.logf("restart %s", name)
	c.cluster.Member(name).Stop()
	c.restartNode(name)
}

// join adds a node at a random site, unless the cluster already has maxNodes.
func (c *chaos) join() {
	if len(c.nodes) < maxNodes {
		c.logf("join %s", c.addNode(c.random.IntN(len(c.Sites)), plainDisk))
	}
}

// fillDisk shrinks a smallDisk until it has no free space.
func (c *chaos) fillDisk() {
	name := c.choose(smallDisk)
	host := c.nodeHosts[name]
	c.logf("disk full: %s", name)
	systest.Within(c.t, time.Minute, "a disk to be full", func() error {
		var st syscall.Statfs_t
		if err := syscall.Statfs(host.dir, &st); err != nil {
			return err
		}
		return host.resize(int64(st.Blocks-st.Bfree) * st.Bsize) // fails if more was written since Statfs
	})
	c.broken[name] = activeFault{heal: func() {
		if err := host.resize(smallDiskSize); err != nil {
			c.t.Error(err)
		}
	}}
}

// breakDisk applies a fault to a faultyDisk.
func (c *chaos) breakDisk(what string, inject func(*baddisk.Disk)) {
	name := c.choose(faultyDisk)
	c.logf("%s: %s", what, name)
	d, end := c.nodeHosts[name].disk, c.purges.beginOutage()
	c.t.Cleanup(d.Heal) // heal before other cleanups, because a process blocked on the disk cannot be killed
	inject(d)
	c.broken[name] = activeFault{heal: func() {
		d.Heal()
		end()
	}}
}

// breakLinks makes the links between a random site and the others lossy or slow, or blocks them. A
// block affects all traffic, one direction or one protocol.
func (c *chaos) breakLinks() {
	c.restoreUpstream()
	links := func(i int) string { return fmt.Sprintf("links of site %d", i+1) }
	i := c.random.IntN(len(c.Sites))
	if _, already := c.broken[links(i)]; already {
		c.heal(links(i))
	}
	site, others := c.Sites[i], slices.Delete(slices.Clone(c.Sites), i, i+1)
	fault := systest.Pick(c.random, []struct {
		name      string
		out, back wan.Path
	}{
		{"cut", wan.Path{Cut: wan.Everything}, wan.Path{Cut: wan.Everything}},
		{"cut outwards", wan.Path{Cut: wan.Everything}, healthyPath},
		{"cut inwards", healthyPath, wan.Path{Cut: wan.Everything}},
		{"cut for TCP", wan.Path{Cut: wan.TCP}, wan.Path{Cut: wan.TCP}},
		{"cut for UDP", wan.Path{Cut: wan.UDP}, wan.Path{Cut: wan.UDP}},
		{"lossy with high latency", wan.Path{Loss: 0.05, Delay: 100 * time.Millisecond}, wan.Path{Loss: 0.05, Delay: 100 * time.Millisecond}},
		{"low bandwidth", wan.Path{Rate: 1 << 20}, wan.Path{Rate: 1 << 20}},
	})
	c.logf("%s: %s", links(i), fault.name)
	set := func(out, back wan.Path) {
		for _, other := range others {
			c.Set(site, other, out)
			c.Set(other, site, back)
		}
	}
	set(fault.out, fault.back)
	end := c.purges.beginOutage()
	c.linkFaults++
	c.broken[links(i)] = activeFault{heal: func() {
		set(healthyPath, healthyPath)
		c.linkFaults--
		end()
	}}
}

// healthyNodes returns the given node, followed by all other nodes without an active fault.
func (c *chaos) healthyNodes(first string) []*harness.Process {
	all := []*harness.Process{c.cluster.Member(first)}
	for _, name := range slices.Sorted(maps.Keys(c.nodeHosts)) {
		if _, broken := c.broken[name]; !broken && name != first && slices.Contains(c.nodes, name) {
			all = append(all, c.cluster.Member(name))
		}
	}
	return all
}
