package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
)

// profiled wraps f, which runs for about cb.time, to collect CPU profiles of the ringmod gateway
// and node. It returns f unchanged if s is a baseline server or -profile is not set.
func (cb *clusterBench) profiled(ctx context.Context, s side, f func() error) func() error {
	if s.name != clusterPair {
		return f
	}
	return cb.withProfiles(ctx, f, s.proc, s.node)
}

// withProfiles wraps f, which runs for about b.time, to collect CPU profiles of ringmod processes.
// It returns f unchanged if -profile is not set.
func (b *bench) withProfiles(ctx context.Context, f func() error, servers ...*process) func() error {
	if b.profile == "" {
		return f
	}
	return func() error {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(f)
		for _, p := range servers {
			group.Go(func() error { return b.saveProfile(ctx, p, b.time) })
		}
		return group.Wait()
	}
}

// coldProfileTime is how long startColdProfile profiles a server. It is shorter than a cold
// download.
const coldProfileTime = 8 * time.Second

// startColdProfile starts a CPU profile if -profile is set and servers is a single ringmod. The
// returned function waits for the profile to finish and joins any profiling error to the error that
// its argument points to.
func (pb *projectBench) startColdProfile(ctx context.Context, servers serverSet) func(*error) {
	if pb.profile == "" || len(servers) != 1 || servers[0].ready["admin"] == "" {
		return func(*error) {}
	}
	var group errgroup.Group
	group.Go(func() error { return pb.saveProfile(ctx, servers[0], coldProfileTime) })
	return func(err *error) { *err = errors.Join(*err, group.Wait()) }
}

// saveProfile collects a CPU profile of p for d, rounded down to whole seconds.
func (b *bench) saveProfile(ctx context.Context, p *process, d time.Duration) error {
	text, err := fetch(ctx, p.ready["admin"], fmt.Sprintf("/debug/pprof/profile?seconds=%d", d/time.Second))
	if err != nil {
		return fmt.Errorf("profiling: %w", err)
	}
	f, err := os.CreateTemp(b.profiles(), "*.pprof")
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(text)
	return err
}

func (b *bench) profiles() string { return filepath.Join(b.dir, "profiles") }

// mergeProfiles merges the collected profiles into the -profile file, if that flag is set.
func (b *bench) mergeProfiles(ctx context.Context) error {
	files, err := filepath.Glob(filepath.Join(b.profiles(), "*.pprof"))
	if err != nil || b.profile == "" {
		return err
	}
	merge := exec.CommandContext(ctx, "go", append([]string{"tool", "pprof", "-proto"}, files...)...)
	merged, err := merge.Output()
	if err != nil {
		return fmt.Errorf("merging profiles: %w", err)
	}
	return os.WriteFile(b.profile, merged, 0o644)
}
