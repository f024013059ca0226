package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/work"
)

// rebalanceBench is a region of nodes with the default replication factor, and a gateway.
type rebalanceBench struct {
	*bench

	upstream string
	fetches  atomic.Int64
	nodes    serverSet
	gateway  *process
}

// rebalanceRow fills three nodes with -versions, and then adds a fourth and drains one while a client downloads.
func rebalanceRow(ctx context.Context, b *bench) (_ []comparison, err error) {
	r := &rebalanceBench{bench: b}
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.fetches.Add(1)
		serveGenerated(w, req)
	}))
	defer upstream.Close()
	r.upstream = upstream.URL
	defer func() { r.nodes.stop() }()
	for range 3 {
		if err := r.addNode(ctx); err != nil {
			return nil, err
		}
	}
	if r.gateway, err = b.startMember(ctx, "gateway", "--http-addr", anyPort, "--join", r.nodes[0].ready["gossip"], "--upstream", r.upstream, "--sumdb", "off", "--private", privateHost); err != nil {
		return nil, err
	}
	defer r.gateway.stop()
	if err := r.awaitSettled(ctx); err != nil {
		return nil, err
	}
	if err := cmp.Or((&growthBench{node: r.gateway}).download(ctx, 32, 0, b.versions), r.awaitSettled(ctx)); err != nil {
		return nil, err
	}
	var stored float64 // in both replicas
	for n := range b.versions {
		for _, kind := range fileKinds {
			stored += 2 * float64(len(nthVersion(n).file(kind)))
		}
	}
	for _, node := range r.nodes {
		if err := (&growthBench{node: node}).awaitIdle(ctx); err != nil {
			return nil, err
		}
	}
	fmt.Fprintf(b.out, "\nrebalance: %d versions, %.1f MB with replicas. A join or a drain ideally moves a quarter.\n", b.versions, stored/1e6)
	for i, step := range []struct {
		name string
		run  func() error
	}{
		{"no change", func() error { return work.Sleep(ctx, hitWindow) }},
		{"join", func() error { return cmp.Or(r.addNode(ctx), r.awaitSettled(ctx)) }},
		{"drain", func() error { return r.drain(ctx) }},
	} {
		if err := r.measure(ctx, step.name, uint64(i), stored/4, step.run); err != nil {
			return nil, fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil, nil
}

func (r *rebalanceBench) addNode(ctx context.Context) error {
	id := fmt.Sprint("n", len(r.nodes))
	flags := append(generatedFlags(r.upstream), "--node-id", id, "--data-dir", filepath.Join(r.dir, id), "--grpc-addr", anyPort,
		"--upstream", r.upstream, "--sumdb", "off", "--vulndb", "off")
	if len(r.nodes) > 0 {
		flags = append(flags, "--join", r.nodes[0].ready["gossip"])
	}
	node, err := r.startMember(ctx, "node", flags...)
	if err == nil {
		r.nodes = append(r.nodes, node)
	}
	return err
}

// awaitSettled waits until all nodes are ready and have their replicas.
func (r *rebalanceBench) awaitSettled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for _, node := range r.nodes {
		for _, want := range []struct {
			metric string
			value  float64
		}{{"ringmod_node_ready", 1}, {"ringmod_replication_lag_seconds", 0}, {"ringmod_antientropy_missing_bytes", 0}} {
			for {
				got, err := node.metric(ctx, want.metric)
				if err == nil && got == want.value {
					break
				}
				if err := cmp.Or(err, work.Sleep(ctx, time.Second)); err != nil {
					return fmt.Errorf("waiting for %s: %w", want.metric, err)
				}
			}
		}
	}
	return nil
}

// drain drains the second node, and prints some of the command's progress.
func (r *rebalanceBench) drain(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, r.ringmod, "drain", "n1", "--addr", r.nodes[0].ready["grpc"], "--profile", "off")
	cmd.Stderr = r.out
	out, err := cmd.StdoutPipe()
	if err := cmp.Or(err, cmd.Start()); err != nil {
		return err
	}
	start, sometimes := time.Now(), rate.Sometimes{Interval: 20 * time.Second}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		sometimes.Do(func() { fmt.Fprintf(r.out, "  %4.0f s  %s\n", time.Since(start).Seconds(), lines.Text()) })
	}
	return cmd.Wait()
}

// pulled returns the bytes that each running node has copied from the others.
func (r *rebalanceBench) pulled(ctx context.Context) map[*process]float64 {
	all := map[*process]float64{}
	for _, node := range r.nodes {
		if n, err := node.metric(ctx, "ringmod_replication_pulled_bytes_total"); err == nil {
			all[node] = n
		}
	}
	return all
}

func (r *rebalanceBench) measure(ctx context.Context, name string, seed uint64, ideal float64, run func() error) error {
	before, fetches, start := r.pulled(ctx), r.fetches.Load(), time.Now()
	running, stop := context.WithCancel(ctx)
	var step errgroup.Group
	step.Go(func() error {
		defer stop()
		return run()
	})
	p99, hits, err := sampleHits(running, r.gateway.addr, r.versions, seed)
	if err := errors.Join(err, step.Wait()); err != nil {
		return err
	}
	var moved float64
	for node, n := range r.pulled(ctx) {
		moved += n - before[node]
	}
	fmt.Fprintf(r.out, "%s: %.0f s, moved %.1f MB (%.2f of the ideal), %d upstream requests, p99 of %d hits %.1f ms\n",
		name, time.Since(start).Seconds(), moved/1e6, moved/ideal, r.fetches.Load()-fetches, hits, p99.Seconds()*1e3)
	return nil
}
