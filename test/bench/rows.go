package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/mod/module"
)

// serverPair is a baseline server and a ringmod that serve the same files.
type serverPair struct{ base, ours side }

func (s serverPair) stop() {
	for _, p := range []*process{s.base.proc, s.ours.proc} {
		if p != nil {
			p.stop()
		}
	}
}

// baselineFunc starts the server that ringmod is compared with, using dir for its files. The
// objects argument is ringmod's objects directory, which already contains the files to serve.
type baselineFunc func(ctx context.Context, b *bench, dir, objects string, u *fakeUpstream) (side, error)

func nginxBaseline(ctx context.Context, b *bench, dir, objects string, _ *fakeUpstream) (side, error) {
	p, err := b.startNginx(ctx, dir, staticSite(objects))
	return side{name: "nginx", proc: p}, err
}

// startServerPair starts ringmod and fills its cache with the given paths from u. It then starts
// the baseline and checks that both serve the same content. The caller must call stop, even after
// an error.
func (b *bench) startServerPair(ctx context.Context, start baselineFunc, u *fakeUpstream, paths []string) (s serverPair, err error) {
	data, err := os.MkdirTemp(b.dir, "stage-")
	if err != nil {
		return s, err
	}
	s.ours.name = "ringmod"
	s.ours.proc, err = b.startRingmod(ctx, serveConfig{dataDir: data, upstream: u.URL, sumdb: "off"})
	if err != nil {
		return s, err
	}
	bodies := map[string][]byte{}
	for _, path := range paths {
		if bodies[path], err = fetch(ctx, s.ours.proc.addr, path); err != nil {
			return s, fmt.Errorf("%w\n%s", err, s.ours.proc.logTail())
		}
	}
	objects := filepath.Join(data, "objects")
	if err := awaitFiles(ctx, objects, paths...); err != nil {
		return s, err
	}
	if s.base, err = start(ctx, b, data+"-rival", objects, u); err != nil {
		return s, err
	}
	for _, path := range paths {
		body, err := fetch(ctx, s.base.proc.addr, path)
		if err != nil {
			return s, err
		}
		if !bytes.Equal(bytes.TrimSpace(body), bytes.TrimSpace(bodies[path])) {
			return s, fmt.Errorf("%s and ringmod differ on %s", s.base.name, path)
		}
	}
	return s, nil
}

// warmUp is how long a server is under load before its first measured run.
const warmUp = 500 * time.Millisecond

// settle applies load until the server's zip memory has not grown for a whole call, so that loading
// zips is not measured. It calls load only once for servers other than ringmod.
func (p *process) settle(ctx context.Context, load func(time.Duration) error) error {
	const period, attempts = time.Second, 30 // a period is longer than it takes to load one zip
	previous := -1.0
	for range attempts {
		if err := load(period); err != nil || p.ready["admin"] == "" {
			return err
		}
		used, err := p.metric(ctx, zipMemoryMetric)
		if err != nil || used <= previous {
			return err
		}
		previous = used
	}
	return fmt.Errorf("%s is still growing after %d warm-up runs", zipMemoryMetric, attempts)
}

const zipMemoryMetric = "ringmod_http_zip_memory_bytes"

// settleStream calls settle with the load of stream.
func (p *process) settleStream(ctx context.Context, seq *pathSeq, clients int) error {
	return p.settle(ctx, func(d time.Duration) error {
		_, err := stream(ctx, p.addr, seq, clients, d)
		return err
	})
}

func warmRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.warm(ctx, nginxBaseline, 0.70)
}

// warm compares the rates at which ringmod and a baseline serve cached .info, .mod and @v/list
// responses.
func (b *bench) warm(ctx context.Context, start baselineFunc, goal float64) ([]comparison, error) {
	u := newFakeUpstream(0)
	defer u.Close()
	const path, base = "bench.example/hot", "/bench.example/hot/@v/"
	for i := range 240 { // yields a list of 2 KB, a typical size
		if err := u.add(module.Version{Path: path, Version: fmt.Sprintf("v1.%d.0", i)}, 1000); err != nil {
			return nil, err
		}
	}
	files := []string{base + "v1.5.0.info", base + "v1.5.0.mod", base + "list"}
	s, err := b.startServerPair(ctx, start, u, files)
	defer s.stop()
	if err != nil {
		return nil, err
	}
	var done []comparison
	for i, name := range []string{".info", ".mod", "@v/list"} {
		c, err := b.compareWarm(ctx, s, name, files[i], goal)
		if err != nil {
			return done, err
		}
		done = append(done, c)
	}
	return done, nil
}

func (b *bench) compareWarm(ctx context.Context, s serverPair, name, path string, goal float64) (comparison, error) {
	c := comparison{metrics: []metric{
		{name: name, unit: "req/s", atLeast: goal},
		{name: name + " p99", unit: "ms"},
		{name: name + " server CPU", unit: "µs/req"},
		{name: name + " server peak RSS", unit: "MB"},
	}}
	seq := newCycle(path)
	for _, p := range []*process{s.base.proc, s.ours.proc} {
		if _, err := builtinLoad(ctx, p.addr, seq, warmUp); err != nil {
			return c, err
		}
	}
	err := c.run(b.policy(b.runs), s.base, s.ours, func(s side, _ int) ([]float64, error) {
		var l load
		start := time.Now()
		u, err := metered(s.proc, func() (err error) {
			l, err = b.load(ctx, s.proc.addr, seq, b.time)
			return err
		})
		requests := l.rate * time.Since(start).Seconds()
		return []float64{l.rate, l.p99, u.cpu / requests * 1e6, u.rss}, err
	})
	return c, err
}

func zipRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.zips(ctx, nginxBaseline, 0.90)
}

// zips compares the throughput of ringmod and a baseline for a large cached zip.
func (b *bench) zips(ctx context.Context, start baselineFunc, goal float64) ([]comparison, error) {
	u := newFakeUpstream(0)
	defer u.Close()
	const path, zip = "bench.example/large", "/bench.example/large/@v/v1.0.0.zip"
	if err := u.add(module.Version{Path: path, Version: "v1.0.0"}, 69e6); err != nil {
		return nil, err
	}
	s, err := b.startServerPair(ctx, start, u, []string{zip})
	defer s.stop()
	if err != nil {
		return nil, err
	}
	var done []comparison
	for _, clients := range []int{1, 8} {
		c, err := b.compareZip(ctx, s, zip, clients, goal)
		if err != nil {
			return done, err
		}
		done = append(done, c)
	}
	return done, nil
}

func (b *bench) compareZip(ctx context.Context, s serverPair, path string, clients int, goal float64) (comparison, error) {
	name := fmt.Sprintf("69 MB zip, %d at once", clients)
	c := comparison{metrics: []metric{
		{name: name, unit: "GB/s", atLeast: goal},
		{name: name + ", server CPU", unit: "s/GB"},
		{name: name + ", server peak RSS", unit: "MB"},
		{name: name + ", server zip memory", unit: "MB"},
	}}
	seq := newCycle(path)
	for _, p := range []*process{s.base.proc, s.ours.proc} {
		if err := p.settleStream(ctx, seq, clients); err != nil {
			return c, err
		}
	}
	err := c.run(b.policy(b.runs), s.base, s.ours, func(s side, _ int) ([]float64, error) {
		var rate float64
		start := time.Now()
		u, err := metered(s.proc, func() (err error) {
			rate, err = stream(ctx, s.proc.addr, seq, clients, b.time)
			return err
		})
		gigabytes := rate * time.Since(start).Seconds() / 1e9
		return []float64{rate / 1e9, u.cpu / gigabytes, u.rss, u.zipMemory}, err
	})
	return c, err
}

// herdSize is the number of concurrent clients in herdRow.
const herdSize = 200

// herdRow measures concurrent misses for one zip. Each run requests a new version, so that the
// cache is cold. The first run is an unmeasured warm-up.
func herdRow(ctx context.Context, b *bench) ([]comparison, error) {
	u := newFakeUpstream(20 * time.Millisecond)
	defer u.Close()
	policy := b.policy(b.runs + 2) // extra runs are cheap here
	for i := range policy.attempts + 1 {
		if err := u.add(module.Version{Path: "bench.example/herd", Version: herdVersion(i)}, 7e6); err != nil {
			return nil, err
		}
	}
	nginx, err := b.startNginx(ctx, filepath.Join(b.dir, "herd-nginx"), cachingSite(u.Listener.Addr().String()))
	if err != nil {
		return nil, err
	}
	defer nginx.stop()
	ringmod, err := b.startRingmod(ctx, serveConfig{dataDir: filepath.Join(b.dir, "herd"), upstream: u.URL, sumdb: "off"})
	if err != nil {
		return nil, err
	}
	defer ringmod.stop()
	for _, p := range []*process{nginx, ringmod} {
		if _, err := herdRun(ctx, u, p, 0); err != nil {
			return nil, err
		}
	}
	c := comparison{metrics: []metric{
		{name: "200 cold zips of 7 MB", unit: "s", atMost: 2},
		{name: "first byte, p50", unit: "s"},
		{name: "upstream zip requests", unit: "", atMost: 1, strict: true},
		{name: "server CPU", unit: "s"},
		{name: "server peak RSS", unit: "MB"},
	}}
	err = c.run(policy, side{name: "nginx cache", proc: nginx}, side{name: "ringmod", proc: ringmod}, func(s side, run int) ([]float64, error) {
		return herdRun(ctx, u, s.proc, run+1)
	})
	return []comparison{c}, err
}

func herdVersion(run int) string { return fmt.Sprintf("v1.%d.0", run) }

func herdRun(ctx context.Context, u *fakeUpstream, p *process, run int) ([]float64, error) {
	path := "/bench.example/herd/@v/" + herdVersion(run) + ".zip"
	want := u.files[path]
	before := u.zips.Load()
	var h stampedeResult
	took, err := metered(p, func() (err error) {
		h, err = stampede(ctx, p.addr, path, herdSize, int64(len(want)))
		return err
	})
	if err != nil {
		return nil, err
	}
	upstreamRequests := u.zips.Load() - before
	got, err := fetch(ctx, p.addr, path)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("the stored %s differs from upstream's", path)
	}
	return []float64{h.wall.Seconds(), spreadOf(h.firstByte).median, float64(upstreamRequests), took.cpu, took.rss}, err
}
