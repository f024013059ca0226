package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

const overflowZipSize = 2_000_000

// container is the memory limit of the server in the overflow row, in bytes.
type container int64

// budget returns the default of --zip-memory in the container.
func (c container) budget() int64 { return min(int64(c)/8, 1<<30) }

// overflowRow measures 'ringmod serve' and a separate gateway with ten times more hot zips than fit
// in their zip memory.
func overflowRow(ctx context.Context, b *bench) (done []comparison, err error) {
	ours, method := side{name: "ringmod"}, "The server runs with default settings in a cgroup"
	if b.cgroup == "" {
		ours.flags = []string{"--zip-memory", strconv.FormatInt(b.container.budget(), 10)}
		method = "Without -cgroup, the page cache is not limited. --zip-memory is set to its default in a container"
	}
	base, baseBench := side{name: "zip memory off", flags: []string{"--zip-memory", "off"}}, *b
	if b.baseline != "" {
		base, baseBench.ringmod = side{name: "baseline"}, b.baseline
	}
	fmt.Fprintf(b.out, "\noverflow: %d clients each read %d MiB of zips in their own order, after a warm-up until %s stops growing.\n"+
		"%s of %d MiB. The row fails if it exceeds that size or its budget.\n"+
		"Unreclaimable memory is the peak RSS plus the peak zip memory of the process that clients connect to, including the warm-up.\n",
		fleetClients, 10*b.container.budget()>>20, zipMemoryMetric, method, b.container>>20)
	for _, role := range []string{"serve", "gateway"} {
		c, err := b.compareOverflow(ctx, role, &baseBench, base, ours)
		if done = append(done, c); err != nil {
			return done, fmt.Errorf("%s: %w", role, err)
		}
	}
	return done, nil
}

// compareOverflow compares two servers of the given role. baseBench starts that of the baseline.
func (b *bench) compareOverflow(ctx context.Context, role string, baseBench *bench, base, ours side) (comparison, error) {
	c := comparison{metrics: []metric{
		{name: role, unit: "GB/s", atLeast: 1},
		{name: role + ", server CPU", unit: "s/GB"},
		{name: role + ", peak zip memory", unit: "MiB", ceiling: float64(b.container.budget() >> 20)},
		{name: role + ", peak unreclaimable memory", unit: "MiB", ceiling: float64(b.container >> 20)},
	}}
	baseServer, ourServer := &overflowServer{}, &overflowServer{}
	defer baseServer.stop()
	defer ourServer.stop()
	if err := baseServer.start(ctx, baseBench, role, base.flags); err != nil {
		return c, fmt.Errorf("%s: %w", base.name, err)
	}
	if err := ourServer.start(ctx, b, role, ours.flags); err != nil {
		return c, fmt.Errorf("%s: %w", ours.name, err)
	}
	servers := map[string]*overflowServer{base.name: baseServer, ours.name: ourServer}
	err := c.run(b.policy(b.runs), base, ours, func(s side, _ int) ([]float64, error) { return servers[s.name].run(ctx, b.time) })
	if err != nil {
		return c, err
	}
	return c, ourServer.check(b.container)
}

// overflowServer is one side of the overflow row.
type overflowServer struct {
	servers serverSet
	data    string
	cgroup  string // directory; empty without -cgroup
	load    zipLoad

	peakZips, peakRSS float64 // of servers[0] since its start, in bytes
}

// start generates the zips, starts the processes of a role and warms them up. The caller must
// call stop, even after an error.
func (s *overflowServer) start(ctx context.Context, b *bench, role string, flags []string) (err error) {
	if s.data, err = os.MkdirTemp(b.dir, "overflow-"); err != nil {
		return err
	}
	objects := filepath.Join(s.data, "objects")
	zips, err := generateZips(objects, int(10*b.container.budget()/overflowZipSize+1), overflowZipSize)
	if err != nil {
		return err
	}
	confined := *b
	if b.cgroup != "" {
		if s.cgroup, confined.ringmod, err = confine(b.cgroup, b.dir, b.ringmod, int64(b.container)); err != nil {
			return err
		}
	}
	var p *process
	if role == "serve" {
		p, err = confined.startRingmod(ctx, serveConfig{dataDir: s.data, sumdb: "off", offline: true, flags: flags})
	} else if p, err = b.startMember(ctx, "node", "--offline", "--sumdb", "off", "--grpc-addr", anyPort, "--data-dir", s.data); err == nil {
		s.servers = serverSet{p}
		p, err = confined.startGateway(ctx, p, flags...)
	}
	if err != nil {
		return err
	}
	s.servers = append(serverSet{p}, s.servers...)
	if s.load, err = newZipLoad(objects, zips); err != nil {
		return err
	}
	return s.watch(func() error { return s.load.warmUp(ctx, p) })
}

func (s *overflowServer) stop() {
	s.servers.stop()
	os.RemoveAll(s.data)
	if s.cgroup != "" {
		os.Remove(s.cgroup)
	}
}

// run applies the load for d and returns the values of compareOverflow's metrics.
func (s *overflowServer) run(ctx context.Context, d time.Duration) ([]float64, error) {
	var t transfer
	u, err := s.servers.metered(func() error {
		return s.watch(func() (err error) {
			t, err = s.load.run(ctx, s.servers[0].addr, d)
			return err
		})
	})
	return []float64{t.gigabytes / t.seconds, u.cpu / t.gigabytes, s.peakZips / (1 << 20), (s.peakZips + s.peakRSS) / (1 << 20)}, err
}

// watch calls f and updates the peaks. It reads the sizes of the memory files from the kernel, so
// it does not depend on the server's own accounting. It fails if the server has exited.
func (s *overflowServer) watch(f func() error) error {
	done := make(chan error)
	go func() { done <- f() }()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	pid := s.servers[0].pid()
	for {
		select {
		case <-tick.C:
			zips, _ := readZipMemory(pid) // readTree reports an exit
			s.peakZips = max(s.peakZips, float64(zips))
		case err := <-done:
			u, readErr := readTree(pid)
			s.peakRSS = max(s.peakRSS, u.rss*1e6)
			return errors.Join(err, readErr)
		}
	}
}

// check returns an error if the server exceeded a limit, or never came close to its budget.
func (s *overflowServer) check(c container) error {
	budget := float64(c.budget())
	switch {
	case s.peakZips > budget:
		return fmt.Errorf("the zip memory reached %.0f bytes, but the budget is %.0f", s.peakZips, budget)
	case s.peakZips+s.peakRSS > float64(c):
		return fmt.Errorf("the server used %.0f bytes, but the container has %d", s.peakZips+s.peakRSS, c)
	case s.peakZips < budget/2:
		return fmt.Errorf("the zip memory reached only %.0f bytes, so the budget was not tested", s.peakZips)
	}
	return nil
}
