package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// A node is idle if it uses less than idleShare of a CPU for idleWindow.
	idleShare, idleWindow = 0.02, 2 * time.Second
	idleTimeout           = time.Hour
	// New versions come from blocks that no data directory has.
	firstNewBlock = 10_000
)

// growthCost is the server's cost of one operation.
type growthCost struct {
	name      string
	cpu, wall time.Duration // per item
	rss       float64       // peak, in MB
	err       error
}

// growthBench measures one data directory at increasing sizes.
type growthBench struct {
	*bench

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
	g := &growthBench{bench: b, upstream: upstream.URL, data: filepath.Join(b.dir, "growth"), advisories: filepath.Join(b.dir, "advisories")}
	if err := writeAdvisories(g.advisories, slices.Max(b.sizes)/blockVersions+1); err != nil {
		return nil, err
	}
	var first []growthCost
	var failures []error
	for _, size := range b.sizes {
		start := time.Now()
		if err := bulkLoad(ctx, g.data, g.size, size); err != nil {
			return nil, fmt.Errorf("loading %d versions: %w", size, err)
		}
		fmt.Fprintf(b.out, "\ngrowth: %d versions, loaded in %s\n", size, time.Since(start).Round(time.Second))
		if g.size, g.costs = size, nil; first == nil {
			if err := g.compareWithFill(ctx); err != nil {
				return nil, err
			}
		}
		if err := g.measureAll(ctx); err != nil {
			return nil, err
		}
		if first == nil {
			first = g.costs
		}
		failures = append(failures, printGrowth(b.out, first, g.costs))
	}
	return nil, errors.Join(failures...)
}

func (g *growthBench) start(ctx context.Context, dir string) (err error) {
	g.node, err = g.startRingmod(ctx, serveConfig{dataDir: dir, upstream: g.upstream, sumdb: "off", flags: []string{
		"--private", privateHost, "--private-upstream", g.upstream, "--vulndb", "file://" + filepath.ToSlash(g.advisories), "--host-rate", "100000",
	}})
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
	g.costs = append(g.costs, growthCost{name, cpu / n, wall / n, used.rss, errors.Join(err, gone)})
}

func (g *growthBench) measureAll(ctx context.Context) error {
	runtime.GC() // so that the loader's garbage does not compete with the node
	for _, name := range []string{"first start", "clean start"} {
		if name == "clean start" {
			g.node.stop()
		}
		start := time.Now()
		if err := g.start(ctx, g.data); err != nil {
			return err
		}
		err := g.awaitIdle(ctx)
		g.record(name, 1, g.cpu(), time.Since(start)-idleWindow, err)
	}
	defer g.node.stop()
	g.measure("idle minute", func() (int, error) { return 1, work.Sleep(ctx, time.Minute) })
	g.measureQuestions(ctx)

	const batch = 300
	small := blockVersions - batch // the position of modules with few versions
	g.measure("hit", func() (int, error) { return 3 * batch, g.download(ctx, 1, g.size-batch, g.size) })
	g.measure("miss", func() (int, error) {
		from := g.newBlock() + small
		return batch, errors.Join(g.download(ctx, 1, from, from+batch), g.awaitIdle(ctx))
	})
	tree := filepath.Join(g.dir, "import")
	defer os.RemoveAll(tree)
	if err := writeTree(tree, g.newBlock()+small, batch); err != nil {
		return err
	}
	g.measure("import a version", func() (int, error) {
		_, err := g.command(ctx, 0, "import", tree)
		return batch, err
	})
	g.measure("scrub a file", func() (int, error) {
		_, err := g.command(ctx, 0, "scrub", "--all")
		return len(fileKinds) * g.size, err
	})
	return nil
}

// newBlock returns the first position of a block that has not been used.
func (g *growthBench) newBlock() int {
	g.newBlocks++
	return (firstNewBlock + g.newBlocks) * blockVersions
}

func (g *growthBench) measureQuestions(ctx context.Context) {
	m := growthVersion{growthModule{number: 44}, 0}.module()
	for _, args := range [][]string{{"uses", m.Path}, {"explain", m.String()}, {"list", m.Path}, {"list", "--search", "no-such-module"}} {
		g.measure(strings.NewReplacer(m.String(), "MODULE@VERSION", m.Path, "MODULE").Replace(strings.Join(args, " ")), func() (int, error) {
			_, err := g.command(ctx, 0, args...)
			return 1, err
		})
	}
	for _, page := range [][2]string{{"page of modules", "/-/search"}, {"module page", "/-/m/" + m.String()}} {
		g.measure(page[0], func() (int, error) {
			_, err := fetch(ctx, g.node.addr, page[1])
			return 1, err
		})
	}
	g.measure("vuln, per finding", func() (int, error) {
		const hasFindings = 3
		out, err := g.command(ctx, hasFindings, "vuln", "--json")
		if bytes.Contains(out, []byte(`"GAP_REASON_`)) {
			err = errors.New("the result is partial")
		}
		return bytes.Count(out, []byte(`"GO-2026-`)), err
	})
}

// printGrowth prints costs, with each CPU time also as a multiple of the one in first. It returns
// the errors of the operations.
func printGrowth(out io.Writer, first, costs []growthCost) (failures error) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "operation\tCPU ms\tratio\twall ms\tpeak RSS MB")
	for i, c := range costs {
		if c.err != nil {
			fmt.Fprintf(w, "%s\tfailed\t\t\t\n", c.name)
			failures = errors.Join(failures, fmt.Errorf("%s: %w", c.name, c.err))
			continue
		}
		fmt.Fprintf(w, "%s\t%.3f\t%.1f\t%.3f\t%.0f\n", c.name, c.cpu.Seconds()*1e3, c.cpu.Seconds()/first[i].cpu.Seconds(), c.wall.Seconds()*1e3, c.rss)
	}
	return errors.Join(failures, w.Flush())
}
