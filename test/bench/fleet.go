package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
)

// fleet holds the server processes of one side of a comparison. Clients connect to the first
// process.
type fleet []*process

func (f fleet) stop() {
	for _, p := range f {
		p.stop()
	}
}

// metered calls run and returns the total resource usage of all processes during the call.
func (f fleet) metered(run func() error) (usage, error) {
	switch len(f) {
	case 0:
		return metered(nil, run)
	case 1:
		return metered(f[0], run)
	}
	var others usage
	first, err := metered(f[0], func() (err error) {
		others, err = f[1:].metered(run)
		return err
	})
	return usage{cpu: first.cpu + others.cpu, rss: first.rss + others.rss}, err
}

// startCluster starts a gateway and the given number of nodes, and waits for membership to
// converge. Each node stores its files in a subdirectory of data.
func (b *bench) startCluster(ctx context.Context, data, upstream, sumdb string, nodes int) (f fleet, err error) {
	defer func() {
		if err != nil {
			f.stop()
		}
	}()
	join := []string{"--upstream", upstream, "--sumdb", sumdb}
	var members fleet
	for i := range nodes {
		id := "n" + strconv.Itoa(i+1)
		args := append([]string{"--grpc-addr", anyPort, "--node-id", id, "--data-dir", filepath.Join(data, id)}, join...)
		p, err := b.startMember(ctx, "node", args...)
		if err != nil {
			return members, err
		}
		members = append(members, p)
		join = append(join, "--join", p.ready["gossip"])
	}
	p, err := b.startMember(ctx, "gateway", append([]string{"--http-addr", anyPort}, join...)...)
	if err != nil {
		return members, err
	}
	f = append(fleet{p}, members...)
	return f, f.awaitConverged(ctx)
}

// awaitConverged waits until every member sees all members up and no node joining or leaving.
func (f fleet) awaitConverged(ctx context.Context) error { return f.awaitConvergedVia(ctx, fetch) }

// awaitConvergedVia is like awaitConverged, but calls get to read each member's metrics.
func (f fleet) awaitConvergedVia(ctx context.Context, get func(ctx context.Context, addr, path string) ([]byte, error)) error {
	for _, p := range f {
		err := p.await(ctx, func() bool {
			text, err := get(ctx, p.ready["admin"], "/metrics")
			if err != nil {
				return false
			}
			up, err := sumMetric(string(text), "ringmod_members_up")
			moving, err2 := sumMetric(string(text), "ringmod_view_moving_nodes")
			return err == nil && err2 == nil && int(up) == len(f) && moving == 0
		})
		if err != nil {
			return fmt.Errorf("waiting for a cluster of %d: %w", len(f), err)
		}
	}
	return nil
}
