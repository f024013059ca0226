package chaos

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/test/internal/systest"
)

// commandTimeout is how long an admin command may take once all other faults are healed.
const commandTimeout = 15 * time.Minute

// retryCommand runs an admin command against each running node in turn, skipping the given node. It
// repeats until the command succeeds and prints wantOutput, or ctx ends. A drain also ends if the
// node has left during an earlier attempt, although it then exits with status 1.
func (c *chaos) retryCommand(ctx context.Context, node, wantOutput string, args ...string) error {
	lastFailure := ""
	for ctx.Err() == nil {
		for _, p := range c.cluster.Running() {
			if p.GRPC == "" || p.Name == node || ctx.Err() != nil {
				continue
			}
			status, text := p.Command(ctx, args...)
			repeatedDrain := status == 1 && args[0] == "drain" && strings.Contains(text, "had already left")
			if (status == 0 || repeatedDrain) && strings.Contains(text, wantOutput) {
				return nil
			}
			if ctx.Err() == nil {
				lastFailure = fmt.Sprintf("%s: exit status %d: %s", p.Name, status, text)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(500 * time.Millisecond):
		}
	}
	return fmt.Errorf("ringmod %s: %w; %s", strings.Join(args, " "), ctx.Err(), lastFailure)
}

// startCommand runs an admin command in the background and registers it as a fault in c.broken.
// Healing that fault first heals all other disruptive faults, then waits for the command to
// succeed, and finally calls after().
func (c *chaos) startCommand(what, node, wantOutput string, after func(), args ...string) {
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(cancel)
	outcome := make(chan error, 1)
	go func() { outcome <- c.retryCommand(ctx, node, wantOutput, args...) }()
	c.broken[what] = activeFault{heal: func() {
		c.healDisruptive()
		timer := time.AfterFunc(commandTimeout, cancel)
		defer timer.Stop()
		if err := <-outcome; err != nil {
			c.t.Fatal(err)
		}
		after()
	}}
}

// drain drains a random node. It first adds a replacement, unless all of these hold: the cluster
// has maxNodes nodes, the node has a plainDisk, and its region has at least four nodes.
func (c *chaos) drain() {
	name, other := c.choose(plainDisk), "no node"
	host := c.nodeHosts[name]
	inRegion := 0
	for _, n := range c.nodes {
		if c.nodeHosts[n].site/2 == host.site/2 {
			inRegion++
		}
	}
	if len(c.nodes) < maxNodes || host.kind != plainDisk || inRegion < 4 {
		other = c.addNode(host.site, host.kind)
	}
	c.remove(name)
	c.logf("drain %s, %s joins", name, other)
	p := c.cluster.Member(name)
	c.startCommand("drain of "+name, name, "has left", func() {
		if err := p.Wait(); err != nil {
			c.t.Errorf("%s exited with %v after leaving the cluster", name, err)
		}
		c.cluster.Remove(name)
	}, "drain", name)
}

// lose waits for full replication, kills a node permanently, adds a replacement, and runs 'ringmod
// forget'.
func (c *chaos) lose() {
	c.settle()
	name := c.choose(plainDisk)
	host := c.nodeHosts[name]
	c.cluster.Member(name).Kill()
	c.cluster.Remove(name)
	c.remove(name)
	c.logf("lose %s, %s joins", name, c.addNode(host.site, host.kind))
	c.startCommand("loss of "+name, name, "was removed from the cluster", func() {}, "forget", name)
}

// wipe waits for full replication, kills a node, and restarts it with an empty disk.
func (c *chaos) wipe() {
	c.settle()
	name := c.choose(plainDisk)
	c.logf("wipe %s", name)
	c.cluster.Member(name).Kill()
	dir := c.cluster.DataDir(name)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.restartNode(name)
}

// corrupt waits for full replication and flips a bit in every second object of a random node.
// Healing the fault runs 'ringmod scrub' on that node.
func (c *chaos) corrupt() {
	c.settle()
	name := c.choose(plainDisk)
	n, flipped := 0, 0
	c.eachObject(name, func(path, _ string) {
		if n++; n%2 == 0 && flipBit(path) == nil {
			flipped++
		}
	})
	c.logf("corrupt %d objects of %s", flipped, name)
	c.broken["rot of "+name] = activeFault{heal: func() {
		if !slices.Contains(c.nodes, name) {
			return // the node has since been drained or permanently killed
		}
		c.healDisruptive()
		ctx, cancel := context.WithTimeout(c.t.Context(), commandTimeout)
		defer cancel()
		systest.Eventually(c.t, "the disk of "+name+" to be writable", func() bool { return c.cluster.Member(name).Metric("ringmod_disk_read_only") == 0 })
		if status, text := c.cluster.Member(name).Command(ctx, "scrub", name, "--all"); status != 0 {
			c.t.Errorf("ringmod scrub exited with status %d:\n%s", status, text)
		}
	}}
}

// flipBit flips one bit in the middle of a file, in place.
func flipBit(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return flipBitAndClose(f)
}

func flipBitAndClose(f *os.File) error {
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, info.Size()/2); err != nil {
		return err
	}
	b[0] ^= 4
	_, err = f.WriteAt(b, info.Size()/2)
	return err
}

// eachObject calls do for each .info, .mod and .zip file on a node, in lexical order. It ignores
// errors, because files may be added or removed during the walk.
func (c *chaos) eachObject(node string, do func(path, name string)) {
	root := filepath.Join(c.cluster.DataDir(node), "objects")
	_ = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && slices.Contains([]string{".info", ".mod", ".zip"}, filepath.Ext(path)) {
			name, _ := filepath.Rel(root, path)
			do(path, filepath.ToSlash(name))
		}
		return nil
	})
}

// upgrade performs a rolling restart, waiting for each node to be ready before it stops the next.
func (c *chaos) upgrade() {
	c.settle()
	for _, name := range c.nodes {
		c.cluster.Member(name).Stop()
		ready := c.cluster.Restart(name).WaitReady(replicationTimeout)
		c.logf("upgrade %s, ready after %v", name, ready.Round(time.Millisecond))
	}
}

// purge purges version purgedVersion of the next module in c.purges.paths, if any is left. With
// probability 2/3, it registers the purge as a benign fault, so that healing the fault later lifts
// the purge.
func (c *chaos) purge() {
	if len(c.purges.commands) == len(c.purges.paths) {
		return
	}
	path, node, permanent := c.purges.paths[len(c.purges.commands)], c.choose(plainDisk), c.random.IntN(3) == 0
	c.sendPurge(path, node, false)
	if permanent {
		return
	}
	c.broken["purge of "+path] = activeFault{benign: true, heal: func() { c.sendPurge(path, c.choose(plainDisk), true) }}
}

// sendPurge purges a version or lifts its purge. It tries the given node first, and then the other
// healthy nodes until one accepts the command.
func (c *chaos) sendPurge(path, node string, lift bool) {
	args, text := []string{"purge", path + "@" + purgedVersion, "--timeout", "30s", "--reason", purgeReason}, ""
	if lift {
		args = append(args, "--lift")
	} else {
		args = append(args, "--include-go-mod", "--yes") // the default and the check depend on which members respond
	}
	for _, p := range c.healthyNodes(node) {
		finish := c.purges.recordCommand(path, lift)
		var status int
		if status, text = p.Command(c.t.Context(), args...); strings.Contains(text, "Confirmed by") {
			finish(c.allConfirmed(text))
			c.logf("purge %s (lift: %v) at %s: exit status %d: %s", path, lift, p.Name, status, strings.Join(strings.Fields(text), " "))
			return
		}
		if strings.Contains(text, "nothing was lifted") {
			c.purges.dropLastCommand(path)
		}
	}
	c.logf("no node accepted %v: %s", args, text)
}

// allConfirmed reports whether the output of 'ringmod purge' shows that all running nodes confirmed
// it.
func (c *chaos) allConfirmed(text string) bool {
	_, missing, _ := strings.Cut(text[max(0, strings.LastIndex(text, "NOT CONFIRMED by ")):], "NOT CONFIRMED by ") // nodes follow gateways
	missing, _, _ = strings.Cut(missing, ". ")
	absent := strings.FieldsFunc(missing, func(r rune) bool { return r == ' ' || r == ',' })
	return !slices.ContainsFunc(absent, func(name string) bool { return slices.Contains(c.nodes, name) && c.cluster.Member(name).Running() })
}

// waitReplicated waits until every object that is stored in a region is on all of its replicas in
// that region.
func (c *chaos) waitReplicated() {
	c.t.Helper()
	took := systest.Within(c.t, replicationTimeout, "all objects to be on their replicas", func() error {
		for name, byRegion := range c.holders() {
			for region, nodes := range byRegion {
				for _, want := range c.cluster.Replicas(region, name) {
					if !slices.Contains(nodes, want) {
						time.Sleep(time.Second)
						return fmt.Errorf("%s is at %v and not at %s", name, nodes, want)
					}
				}
			}
		}
		return nil
	})
	c.logf("all objects are on their replicas after %v", took.Round(time.Millisecond))
}

// holders returns the nodes that have each object, by object name and region.
func (c *chaos) holders() map[string]map[string][]string {
	all := map[string]map[string][]string{}
	for _, node := range c.nodes {
		region := systest.RegionName(c.nodeHosts[node].site / 2)
		c.eachObject(node, func(_, name string) {
			if all[name] == nil {
				all[name] = map[string][]string{}
			}
			all[name][region] = append(all[name][region], node)
		})
	}
	return all
}

// checkDiskContents checks that the nodes' copies of the test's public modules match upstream's.
func (c *chaos) checkDiskContents() {
	sums := maps.Clone(c.cached)
	maps.Copy(sums, c.workload.fresh)
	maps.Copy(sums, c.purges.sums)
	for _, node := range c.nodes {
		c.eachObject(node, func(path, name string) {
			want, ours := sums[name]
			data, err := os.ReadFile(path)
			if ours && (err != nil || sha256.Sum256(data) != want) {
				c.t.Errorf("%s has the wrong content for %s: %v", node, name, err)
			}
		})
	}
}

// checkPurged checks that no node has the purged files, and that upstream received no request for
// them. The skip argument is the number of earlier upstream requests to ignore.
func (c *chaos) checkPurged(names []string, skip int) {
	for _, node := range c.nodes {
		c.eachObject(node, func(_, name string) {
			if slices.Contains(names, name) {
				c.t.Errorf("I10 %s stores %s, which was purged", node, name)
			}
		})
	}
	for _, request := range c.fake.Requests()[skip:] {
		if slices.Contains(names, strings.TrimPrefix(request, "GET /")) {
			c.t.Errorf("I10 upstream received a request for a purged file: %s", request)
		}
	}
}
