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

// profiled wraps f, a run of about t.time: where -profile asks for it, what the
// processes of our own side spend their time on meanwhile is written down.
func (cb *clusterBench) profiled(ctx context.Context, s side, f func() error) func() error {
	if cb.profile == "" || s.name != clusterPair {
		return f
	}
	return func() error {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(f)
		for _, p := range []*process{s.proc, s.node} {
			group.Go(func() error { return cb.saveProfile(ctx, p, cb.time) })
		}
		return group.Wait()
	}
}

// coldProfile is how much of a cold download is profiled; it takes longer.
const coldProfileTime = 8 * time.Second

// profiledCold begins to write down what a ringmod of its own spends its time on during a cold
// download, where -profile asks for it. The function it returns waits for the end.
func (pb *projectBench) startColdProfile(ctx context.Context, servers fleet) func(*error) {
	if pb.profile == "" || len(servers) != 1 || servers[0].ready["admin"] == "" {
		return func(*error) {}
	}
	var group errgroup.Group
	group.Go(func() error { return pb.saveProfile(ctx, servers[0], coldProfileTime) })
	return func(err *error) { *err = errors.Join(*err, group.Wait()) }
}

// saveProfile asks p for a CPU profile of d's whole seconds.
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

// mergeProfiles makes one profile of all, in the file that -profile names.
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
