package harness

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/test/internal/poll"
)

const (
	// convergenceTimeout limits WaitConverged and Prometheus.Eventually.
	convergenceTimeout = 60 * time.Second
	// pollTimeout limits one request while polling, because a frozen process never responds.
	pollTimeout = 5 * time.Second
)

// view is the cluster as one member sees it.
type view struct {
	digest    string
	total, up int // number of nodes in the cluster, and how many of them are reachable; a node counts itself
	moving    int // nodes that are joining or leaving in the current placement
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

// Knows returns nil if the process's counts of reachable nodes and of all nodes equal up and total,
// respectively. A node includes itself in both counts.
func (p *Process) Knows(up, total int) error {
	v, err := p.view()
	if err == nil && (v.up != up || v.total != total) {
		err = fmt.Errorf("%s sees %d nodes up and %d in, want %d and %d", p.Name, v.up, v.total, up, total)
	}
	return err
}

// WaitReady waits until /readyz succeeds and returns the elapsed time. It fails the test if timeout
// expires first.
func (p *Process) WaitReady(timeout time.Duration) time.Duration {
	p.t.Helper()
	return poll.Until(p.t, timeout, p.Name+" to be ready", func() error {
		_, err := p.admin("/readyz", pollTimeout)
		if err != nil && !p.Running() {
			return poll.Permanent(err)
		}
		return err
	})
}

// WaitConverged waits until all running members have the same view, in which the running nodes are
// up and no node is joining or leaving.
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

// Eventually polls until check returns nil for every running member in one pass. It fails the test
// if timeout expires first.
func (c *Cluster) Eventually(timeout time.Duration, what string, check func(*Process) error) {
	c.t.Helper()
	poll.Until(c.t, timeout, what, func() error {
		for _, p := range c.Running() {
			if err := check(p); err != nil {
				return err
			}
		}
		return nil
	})
}
