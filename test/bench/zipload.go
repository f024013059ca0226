package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// fleetClients is the number of concurrent clients in a zipLoad.
const fleetClients = 16

// zipLoad simulates CI jobs that all download the same zips.
type zipLoad struct {
	paths []string
	sizes []int64     // of each path
	bytes int64       // sum of sizes
	tls   *tls.Config // optional
}

// newZipLoad returns a load that expects each path to have the size of the file below root.
func newZipLoad(root string, paths []string) (zipLoad, error) {
	l := zipLoad{paths: paths}
	for _, path := range paths {
		info, err := os.Stat(filepath.Join(root, path))
		if err != nil {
			return l, err
		}
		l.sizes, l.bytes = append(l.sizes, info.Size()), l.bytes+info.Size()
	}
	return l, nil
}

// transfer is the result of a zipLoad.
type transfer struct{ gigabytes, seconds float64 }

// run repeats rounds for about d, but at least once. In a round, each client connects and reads
// every zip in its own order. Rounds are never cut short, so every server gets the same mix of sizes.
func (l zipLoad) run(ctx context.Context, addr string, d time.Duration) (transfer, error) {
	c, start := newClient(addr), time.Now()
	c.tls = l.tls
	var t transfer
	for round := uint64(0); round == 0 || t.seconds+t.seconds/float64(2*round) < d.Seconds(); round++ {
		err := runConcurrently(ctx, fleetClients, func(ctx context.Context, i int) error {
			return l.read(ctx, c, rand.New(rand.NewPCG(round, uint64(i))).Perm(len(l.paths)))
		})
		if err != nil {
			return t, err
		}
		t = transfer{t.gigabytes + fleetClients*float64(l.bytes)/1e9, time.Since(start).Seconds()}
	}
	return t, nil
}

// read requests the zips with the given indexes on one connection.
func (l zipLoad) read(ctx context.Context, c *client, order []int) error {
	conn, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, i := range order {
		size, err := conn.get(l.paths[i], false, func(int) bool { return true })
		if err != nil {
			return err
		}
		if size != l.sizes[i] {
			return fmt.Errorf("%s has %d bytes instead of %d", l.paths[i], size, l.sizes[i])
		}
	}
	return nil
}

// warmUp reads each zip once, so that the server caches it, and then applies the load until the
// server is in its steady state.
func (l zipLoad) warmUp(ctx context.Context, p *process) error {
	c := newClient(p.addr)
	c.tls = l.tls
	_, err := c.requestAll(ctx, newSinglePass(l.paths...), fleetClients)
	if err == nil {
		err = p.settle(ctx, func(d time.Duration) error {
			_, err := l.run(ctx, p.addr, d)
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("warming up: %w\n%s", err, p.logTail())
	}
	return nil
}
