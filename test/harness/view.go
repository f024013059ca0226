package harness

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	// convergence is how long members may take to agree.
	convergenceTimeout = 60 * time.Second
	// pollPause is the time between two looks at what should happen.
	pollInterval = 20 * time.Millisecond
	// pollLimit is how long one look may take: a frozen process answers nothing.
	pollTimeout = 5 * time.Second
)

// view is the cluster as one member sees it.
type view struct {
	digest    string
	total, up int // nodes, the member itself included
	moving    int // that join or leave, by the placement in use
}

func (p *Process) view() (view, error) {
	var v view
	body, err := p.admin("/metrics", pollTimeout)
	if err != nil {
		return v, fmt.Errorf("asking %s: %w", p.Name, err)
	}
	for line := range strings.Lines(body) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		n, _ := strconv.Atoi(value)
		switch {
		case strings.HasPrefix(name, "ringmod_view{"):
			v.digest = name
		case name == "ringmod_view_moving_nodes":
			v.moving = n
		case !strings.Contains(name, `role="node"`), strings.Contains(name, `state="left"`), strings.Contains(name, `state="forgotten"`):
		case strings.HasPrefix(name, "ringmod_members{"):
			v.total += n
		case strings.HasPrefix(name, "ringmod_members_up{"):
			v.up += n
		}
	}
	return v, nil
}

// Knows returns an error unless the process sees so many nodes up and so many in
// the cluster, itself included.
func (p *Process) Knows(up, total int) error {
	v, err := p.view()
	if err == nil && (v.up != up || v.total != total) {
		err = fmt.Errorf("%s sees %d nodes up and %d in, want %d and %d", p.Name, v.up, v.total, up, total)
	}
	return err
}

// WaitReady waits until the process says that a roll-out may go on, and returns how
// long that took.
func (p *Process) WaitReady(timeout time.Duration) time.Duration {
	p.t.Helper()
	start := time.Now()
	for {
		_, err := p.admin("/readyz", pollTimeout)
		if err == nil {
			return time.Since(start)
		}
		if time.Since(start) > timeout {
			p.t.Fatalf("%s was not ready within %v: %v", p.Name, timeout, err)
		}
		time.Sleep(pollInterval)
	}
}

// WaitConverged waits until all members that run see all nodes that run up and
// place objects alike, and no node joins or leaves.
func (c *Cluster) WaitConverged() {
	c.t.Helper()
	nodes := 0
	for _, p := range c.Running() {
		if p.GRPC != "" {
			nodes++
		}
	}
	digest := ""
	c.Eventually(convergenceTimeout, "all members to agree", func(p *Process) error {
		v, err := p.view()
		switch {
		case err != nil:
			return err
		case v.up != nodes || v.total < nodes:
			return fmt.Errorf("%s sees %d nodes up and %d in, %d run", p.Name, v.up, v.total, nodes)
		case v.moving > 0:
			return fmt.Errorf("%s sees %d nodes that join or leave", p.Name, v.moving)
		case v.digest != digest:
			previous := digest
			digest = v.digest
			return fmt.Errorf("%s has the view %q, the one before %q", p.Name, v.digest, previous)
		}
		return nil
	})
}

// Eventually waits until check is content with all members that run, one after
// the other.
func (c *Cluster) Eventually(timeout time.Duration, what string, check func(*Process) error) {
	c.t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		err := c.checkAll(check)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("waited %v for %s: %v", timeout, what, err)
		}
		time.Sleep(pollInterval)
	}
}

func (c *Cluster) checkAll(check func(*Process) error) error {
	for _, p := range c.Running() {
		if err := check(p); err != nil {
			return err
		}
	}
	return nil
}
