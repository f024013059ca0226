package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// A node is idle if it uses less than idleShare of a CPU for idleWindow.
	idleShare, idleWindow = 0.02, 6 * time.Second
	idleTimeout           = time.Hour
	// New versions come from blocks that no data directory has.
	firstNewBlock = 10_000
)

// growthCost is the server's cost of one operation.
type growthCost struct {
	name      string
	cpu, wall time.Duration // per item
	rss       float64       // peak, in MB
	anonymous float64       // the part of the RSS that cannot be reclaimed, at the end
	p99       time.Duration // of concurrent hits, instead of the other figures
	err       error
}

// growthBench measures one data directory at increasing sizes.
type growthBench struct {
	*bench

	server                     *bench // starts the node, in any cgroup
	upstream, data, advisories string
	node                       *process
	size                       int
	costs                      []growthCost
	newBlocks                  int
}

// growthRow prints the cost of each operation at each of -sizes. It fails if an operation does.
func growthRow(ctx context.Context, b *bench) ([]comparison, error) {
	upstream := httptest.NewServer(http.HandlerFunc(serveGenerated))
	defer upstream.Close()
	g := &growthBench{bench: b, server: b, upstream: upstream.URL, advisories: filepath.Join(b.dir, "advisories"), newBlocks: int(time.Now().Unix() % 1e6 * 100)}
	if b.cgroup != "" {
		group, script, err := confine(b.cgroup, b.dir, b.ringmod, int64(b.container))
		if err != nil {
			return nil, err
		}
		defer os.Remove(group)
		g.server = new(*b)
		g.server.ringmod = script
	}
	if err := writeAdvisories(g.advisories, slices.Max(b.sizes)/blockVersions+1); err != nil {
		return nil, err
	}
	var first []growthCost
	var failures []error
	for _, size := range b.sizes {
		start := time.Now()
		g.data = filepath.Join(cmp.Or(b.keep, b.dir), fmt.Sprint("growth-", size))
		_, missing := os.Stat(g.data)
		if missing != nil {
			if err := bulkLoad(ctx, g.data, size); err != nil {
				return nil, errors.Join(fmt.Errorf("loading %d versions: %w", size, err), os.RemoveAll(g.data))
			}
		}
		fmt.Fprintf(b.out, "\ngrowth: %d versions, loaded in %s\n", size, time.Since(start).Round(time.Second))
		if g.size, g.costs = size, nil; size == blockVersions && missing != nil {
			if err := g.compareWithFill(ctx); err != nil {
				return nil, err
			}
		}
		failures = append(failures, g.measureAll(ctx))
		if first == nil {
			first = g.costs
		}
		failures = append(failures, printGrowth(b.out, first, g.costs))
	}
	return nil, errors.Join(failures...)
}

func generatedFlags(upstream string) []string {
	return []string{"--private", privateHost, "--private-upstream", upstream, "--host-rate", "100000"}
}

func (g *growthBench) start(ctx context.Context, dir string, flags ...string) (err error) {
	if g.cgroup != "" { // pages that another group has read would not count against the limit
		if out, err := exec.CommandContext(ctx, "dd", "if="+filepath.Join(g.data, "index.db"), "iflag=nocache", "count=0").CombinedOutput(); err != nil {
			return fmt.Errorf("dropping the index from the page cache: %w: %s", err, out)
		}
	}
	flags = append(append(flags, generatedFlags(g.upstream)...), "--vulndb", "file://"+filepath.ToSlash(g.advisories))
	node, err := g.server.startRingmod(ctx, serveConfig{dataDir: dir, upstream: g.upstream, sumdb: "off", flags: flags})
	g.node = cmp.Or(node, g.node)
	return err
}

// compareWithFill fails unless a node that downloads the versions lists the same as the loaded one.
func (g *growthBench) compareWithFill(ctx context.Context) error {
	filled := filepath.Join(g.dir, "filled")
	defer os.RemoveAll(filled)
	list := func(dir string, fill int) (rows [][]string, err error) {
		if err := g.start(ctx, dir); err != nil {
			return nil, err
		}
		defer g.node.stop()
		if err := errors.Join(g.download(ctx, 32, 0, fill), g.awaitIdle(ctx)); err != nil {
			return nil, err
		}
		out, err := g.command(ctx, 0, "list", "--in-use", "--csv")
		if err != nil {
			return nil, err
		}
		rows, err = csv.NewReader(bytes.NewReader(out)).ReadAll()
		for i := range rows {
			rows[i] = rows[i][:3] // module, version and size
		}
		return rows, err
	}
	want, err := list(filled, g.size)
	if err != nil {
		return err
	}
	got, err := list(g.data, 0)
	if err == nil && (len(got) != g.size+1 || !slices.EqualFunc(got, want, slices.Equal)) {
		err = fmt.Errorf("the loaded directory and a filled one list different versions in use (%d and %d lines)", len(got), len(want))
	}
	return err
}

// download requests the files of the versions at positions [from, to).
func (g *growthBench) download(ctx context.Context, clients, from, to int) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
	defer client.CloseIdleConnections()
	return eachPosition(ctx, clients, from, to, func(n int) (err error) {
		for _, kind := range fileKinds {
			if err == nil {
				_, err = fetchWith(ctx, client, g.node.addr, "/"+nthVersion(n).name(kind))
			}
		}
		return err
	})
}

// command runs a ringmod command against the node, and fails unless it exits with status.
func (g *growthBench) command(ctx context.Context, status int, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, g.ringmod, append(args, "--addr", g.node.ready["grpc"], "--profile", "off")...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if got := cmd.ProcessState.ExitCode(); got != status {
		return nil, errors.Join(fmt.Errorf("exit status %d: %.200s", got, bytes.TrimSpace(stderr.Bytes())), err)
	}
	return out, nil
}

// cpu returns the CPU time of the node's threads. Unlike /proc/PID/stat, it resolves a single request.
func (g *growthBench) cpu() (total time.Duration) {
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", g.node.pid())) // the pattern is well formed
	for _, name := range names {
		text, _ := os.ReadFile(name) // a thread may have exited
		running, _, _ := strings.Cut(string(text), " ")
		n, _ := strconv.ParseInt(running, 10, 64)
		total += time.Duration(n)
	}
	return total
}

func (g *growthBench) awaitIdle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for {
		before := g.cpu()
		if err := work.Sleep(ctx, idleWindow); err != nil {
			return fmt.Errorf("waiting until the node is idle: %w", err)
		}
		if (g.cpu() - before).Seconds() < idleShare*idleWindow.Seconds() {
			return nil
		}
	}
}

// measure records the cost per item of an operation, which returns its number of items.
func (g *growthBench) measure(name string, operation func() (items int, err error)) {
	if !g.only.MatchString(name) {
		return
	}
	resetPeaks(g.node.pid())
	cpu, start := g.cpu(), time.Now()
	items, err := operation()
	g.record(name, items, g.cpu()-cpu, time.Since(start), err)
}

func (g *growthBench) record(name string, items int, cpu, wall time.Duration, err error) {
	used, gone := readTree(g.node.pid())
	n := time.Duration(max(1, items))
	c := growthCost{name: name, cpu: cpu / n, wall: wall / n, rss: used.rss, err: errors.Join(err, gone)}
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", g.node.pid())) // readTree reports a process that is gone
	_, kib, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(kib, &c.anonymous)
	c.anonymous *= 1024 / 1e6
	g.costs = append(g.costs, c)
}

// newBlock returns the first position of a block that has not been used.
func (g *growthBench) newBlock() int {
	g.newBlocks++
	return (firstNewBlock + g.newBlocks) * blockVersions
}

// printGrowth prints costs, with each CPU time also as a multiple of the one in first. It returns
// the errors of the operations.
func printGrowth(out io.Writer, first, costs []growthCost) (failures error) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "operation\tCPU ms\tratio\twall ms\tpeak RSS MB\tanonymous MB\tp99 of hits ms")
	for i, c := range costs {
		if c.err != nil {
			fmt.Fprintf(w, "%s\tfailed\t\t\t\t\t\n", c.name)
			failures = errors.Join(failures, fmt.Errorf("%s: %w", c.name, c.err))
			continue
		}
		if c.p99 > 0 {
			fmt.Fprintf(w, "%s\t\t\t\t\t\t%.2f\n", c.name, c.p99.Seconds()*1e3)
			continue
		}
		ratio := math.NaN()
		if i < len(first) {
			ratio = c.cpu.Seconds() / first[i].cpu.Seconds()
		}
		fmt.Fprintf(w, "%s\t%.3f\t%.1f\t%.3f\t%.0f\t%.0f\t\n", c.name, c.cpu.Seconds()*1e3, ratio, c.wall.Seconds()*1e3, c.rss, c.anonymous)
	}
	return errors.Join(failures, w.Flush())
}
