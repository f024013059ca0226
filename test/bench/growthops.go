package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// A question is repeated, because one takes little more CPU time than the idle node.
	repeats = 10
	// The latency of hits is sampled every hitInterval, for hitWindow.
	hitInterval, hitWindow = 5 * time.Millisecond, 20 * time.Second
	// licenseDelay is when the last of the passes that follow a start has begun.
	licenseDelay = 65 * time.Second
	// vulnerable is the exit status of ringmod vuln with findings.
	vulnerable = 3
)

// queried is the vulnerable version that the questions are about.
var queried = growthVersion{growthModule{number: 44}, 0}.module()

func (g *growthBench) measureAll(ctx context.Context) error {
	debug.FreeOSMemory() // so that the loader's garbage does not compete with the node
	if err := g.start(ctx, g.data); err != nil {
		return err
	}
	defer func() { g.node.stop() }()
	g.measure("first start", func() (int, error) { return 1, errors.Join(work.Sleep(ctx, licenseDelay), g.awaitIdle(ctx)) })
	_ = g.node.cmd.Process.Kill() // the next start fails if it is still running
	for _, name := range []string{"start after a kill", "clean start"} {
		if _, err := g.measureRestart(ctx, name); err != nil {
			return err
		}
	}
	g.measure("idle minute", func() (int, error) { return 1, work.Sleep(ctx, time.Minute) })
	if err := g.measureTransfers(ctx); err != nil {
		return err
	}
	g.measureQuestions(ctx)
	g.measure("scrub a file", func() (int, error) {
		_, err := g.command(ctx, 0, "scrub", "--all")
		return len(fileKinds) * g.size, err
	})
	// The first vuln command stores the database, which makes each later start more expensive.
	if _, err := g.command(ctx, vulnerable, "vuln", queried.String()); err != nil {
		return fmt.Errorf("loading the vulnerability database: %w", err)
	}
	if err := g.awaitIdle(ctx); err != nil {
		return err
	}
	startCost, err := g.measureRestart(ctx, "start with a vulnerability database")
	if err != nil {
		return err
	}
	return g.measureBackground(ctx, startCost)
}

// measureRestart records and returns the CPU time of a new process until it is idle.
func (g *growthBench) measureRestart(ctx context.Context, name string) (time.Duration, error) {
	g.node.stop()
	start := time.Now()
	if err := g.start(ctx, g.data); err != nil {
		return 0, err
	}
	ready, err := time.Since(start), g.awaitIdle(ctx)
	cpu := g.cpu()
	g.record(name, 1, cpu, ready, err)
	return cpu, nil
}

func (g *growthBench) measureTransfers(ctx context.Context) error {
	const batch = 1000
	small := blockVersions - batch // the position of modules with few versions
	g.measure("hit", func() (int, error) { return len(fileKinds) * batch, g.download(ctx, 1, g.size-batch, g.size) })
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
		return batch, errors.Join(err, g.awaitIdle(ctx))
	})
	return nil
}

func (g *growthBench) measureQuestions(ctx context.Context) {
	expand := strings.NewReplacer("MODULE", queried.Path, "VERSION", queried.Version, "TYPO", queried.Path+"x").Replace
	ask := func(question string) (out []byte, err error) {
		switch {
		case strings.HasPrefix(question, "/"):
			out, err = fetchWith(ctx, &http.Client{Transport: browser{}}, g.node.addr, expand(question))
		case strings.HasPrefix(question, "vuln"):
			out, err = g.command(ctx, vulnerable, strings.Fields(expand(question))...)
		default:
			out, err = g.command(ctx, 0, strings.Fields(expand(question))...)
		}
		if gap := partialResult.Find(out); gap != nil {
			err = fmt.Errorf("the result is partial: %s", gap)
		}
		return out, err
	}
	for _, question := range []string{
		"status", "uses MODULE", "explain MODULE@VERSION", "explain TYPO", "list MODULE", "list --search no-such-module",
		"/-/api/v1/versions", "/", "/-/search", "/-/cluster", "/-/index", "/-/m/MODULE@VERSION", "/-/m/MODULE@VERSION?tab=users",
		"vuln MODULE@VERSION", "/-/security",
	} {
		if !g.only.MatchString(question) {
			continue
		}
		_, err := ask(question) // may start background work, such as loading the vulnerability database
		err = errors.Join(err, g.awaitIdle(ctx))
		if question == "/-/security" { // a large report is reused
			g.measure(question, func() (int, error) {
				_, again := ask(question + "?pattern=code.example")
				return 1, errors.Join(err, again)
			})
			continue
		}
		g.measure(question, func() (int, error) {
			for i := 0; i < repeats && err == nil; i++ {
				_, err = ask(question)
			}
			return repeats, err
		})
	}
	g.measure("list, per version", func() (int, error) {
		out, err := ask("list --csv")
		n := bytes.Count(out, []byte("\n")) - 1
		if err == nil && n < g.size {
			err = fmt.Errorf("listed %d of %d versions", n, g.size)
		}
		return n, err
	})
	g.measure("vuln, per finding", func() (int, error) {
		out, err := ask("vuln --json")
		return bytes.Count(out, []byte(`"GO-2026-`)), err
	})
}

// browser is a transport that requests pages as HTML.
type browser struct{}

func (browser) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Accept", "text/html")
	return http.DefaultTransport.RoundTrip(req)
}

// partialResult matches the marks of a gap in JSON and in pages. Commands also fail with one.
var partialResult = regexp.MustCompile(`GAP_REASON_\w+|did not respond|is rebuilding|may be missing|id="problem"`)

// measureBackground measures hits during each kind of long work, and then the cost of eviction,
// from which it subtracts startCost.
func (g *growthBench) measureBackground(ctx context.Context, startCost time.Duration) error {
	for _, args := range [][]string{nil, {"scrub", "--all"}, {"list", "--csv"}} {
		if name := "hits during " + cmp.Or(strings.Join(args, " "), "no other work"); g.only.MatchString(name) {
			running, stop := context.WithCancel(ctx)
			var command sync.WaitGroup
			command.Go(func() {
				for args != nil && running.Err() == nil {
					_, _ = g.command(running, 0, args...) // it is measured, and checked, above
				}
			})
			g.measureHits(ctx, name)
			stop()
			command.Wait()
		}
	}
	if name := "hits after an upgrade"; g.only.MatchString(name) {
		g.node.stop()
		if err := cmp.Or(writeLikeAnOlderRelease(g.data), g.start(ctx, g.data)); err != nil {
			return err
		}
		g.measureHits(ctx, name)
		if err := errors.Join(work.Sleep(ctx, licenseDelay-hitWindow), g.awaitIdle(ctx)); err != nil {
			return err
		}
	}
	if name := "evict a file"; g.only.MatchString(name) {
		if err := g.restartFull(ctx); err != nil {
			return err
		}
		start, err := time.Now(), g.awaitIdle(ctx)
		cpu := g.cpu() - startCost
		files, metricErr := g.node.metric(ctx, "ringmod_disk_evicted_objects_total")
		if files == 0 {
			err = cmp.Or(metricErr, errors.New("nothing was evicted"))
		}
		g.record(name, int(files), cpu, time.Since(start)-idleWindow, err)
	}
	if name := "hits during eviction"; g.only.MatchString(name) {
		if err := g.restartFull(ctx); err != nil {
			return err
		}
		g.measureHits(ctx, name)
	}
	return nil
}

// restartFull restarts the node with a disk limit at which it just has to evict.
func (g *growthBench) restartFull(ctx context.Context) error {
	used, err := g.node.metric(ctx, "ringmod_disk_bytes")
	if err != nil {
		return err
	}
	g.node.stop()
	return g.start(ctx, g.data, "--disk-limit", fmt.Sprintf("%.0f", used/0.901))
}

// writeLikeAnOlderRelease makes the next start compute all derived state again.
func writeLikeAnOlderRelease(dir string) error {
	db, err := bolt.Open(filepath.Join(dir, "index.db"), 0o600, nil)
	if err != nil {
		return err
	}
	return errors.Join(db.Update(func(*bolt.Tx) error { return nil }), db.Close())
}

func (g *growthBench) measureHits(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, hitWindow)
	defer cancel()
	p99, _, err := sampleHits(ctx, g.node.addr, g.size, uint64(len(g.costs)))
	g.costs = append(g.costs, growthCost{name: name, p99: p99, err: err})
}

// sampleHits downloads random zips from the newer half of the data set, which is evicted last, until
// ctx ends or a download is wrong. Few of them are in the gateway's memory.
func sampleHits(ctx context.Context, addr string, versions int, seed uint64) (p99 time.Duration, hits int, err error) {
	client := &http.Client{Transport: &http.Transport{}, Timeout: time.Minute}
	defer client.CloseIdleConnections()
	random := rand.New(rand.NewPCG(seed, 0))
	var took []time.Duration
	for more := true; more; more = work.Sleep(ctx, hitInterval) == nil {
		v, start := nthVersion(versions-1-random.IntN(versions/2)), time.Now()
		got, err := fetchWith(context.WithoutCancel(ctx), client, addr, "/"+v.name(".zip"))
		if took = append(took, time.Since(start)); err != nil || !bytes.Equal(got, v.file(".zip")) {
			return 0, 0, cmp.Or(err, fmt.Errorf("wrong content of %s", v.name(".zip")))
		}
	}
	slices.Sort(took)
	return took[len(took)*99/100], len(took), nil
}
