package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/work"
)

var (
	linter    = workload{"lint", "github.com/golangci/golangci-lint/v2", "v2.12.2"}
	goUpgrade = command{name: "go-upgrade", args: []string{"get", "-u", "./..."}, source: true}
	goInstall = command{name: "go-install", args: []string{"install", "-n", linter.path + "/cmd/golangci-lint@" + linter.version}}

	dailySides = []side{directSide, goproxySide, ringmodSide}
	clientCPUs = []int{2, 8}
)

// dailyTask is a command that developers run often, and the state of the server's cache.
type dailyTask struct {
	workload workload
	command  command
	cold     bool
	atMost   float64 // goal with two client CPUs, relative to direct; zero means no goal
}

var dailyTasks = []dailyTask{
	{prom, goUpdates, false, 0.2},
	{restic, goUpdates, false, 0.2},
	{prom, goUpgrade, false, 0.3},
	{restic, goUpgrade, false, 0.3},
	{linter, goInstall, true, 0.3},
	{linter, goInstall, false, 0},
}

func (t dailyTask) installs() bool { return t.command.name == goInstall.name }

// name identifies a measurement in -only and in the results file.
func (t dailyTask) name(s side, cpus int) string {
	state := "warm"
	if t.cold || t.installs() && s.name == directSide.name { // both installations have the same baseline
		state = "cold"
	}
	return fmt.Sprintf("daily/%s/%s/%s/%s/%d", t.workload.name, state, s.name, t.command.name, cpus)
}

// dailyRow measures the tasks that -only selects. A failed one does not stop the others.
func dailyRow(ctx context.Context, b *bench) ([]comparison, error) {
	m, err := b.newMeasurements()
	if err != nil {
		return nil, err
	}
	for _, t := range dailyTasks {
		for _, s := range dailySides {
			for _, cpus := range clientCPUs {
				m.measureOnce(ctx, t.name(s, cpus), func() (result, error) { return b.runDaily(ctx, t, s, cpus) })
			}
		}
		m.compareWithDirect(ringmodSide, t.name(ringmodSide, clientCPUs[0]), t.name(directSide, clientCPUs[0]), t.atMost)
	}
	return m.done, m.failed
}

func (b *bench) runDaily(ctx context.Context, t dailyTask, s side, cpus int) (r result, err error) {
	_, err = b.withProject(ctx, t.workload, farDelay, func(ctx context.Context, pb *projectBench) (_ []comparison, err error) {
		if pb.upstream.latest, err = selectedVersions(ctx, pb.upstream.mirror, pb.main.mod); err != nil {
			return nil, err
		}
		pb.upstream.latest[t.workload.path] = t.workload.version
		pb.clientCPUs = cpus
		r, err = pb.repeatWhileLate(func() (result, error) { return pb.runDailyOnce(ctx, t, s) })
		return nil, err
	})
	return r, err
}

func (pb *projectBench) runDailyOnce(ctx context.Context, t dailyTask, s side) (result, error) {
	servers, err := pb.launch(ctx, s, defaultSumDB)
	if err != nil {
		return result{}, err
	}
	defer servers.stop()
	url := pb.upstream.URL
	if len(servers) > 0 {
		url = "http://" + servers[0].addr
	}
	client := pb.client()
	run := func() (toolRun, error) { return client.runCommand(ctx, t.command, pb.main, url, defaultSumDB) }
	if !t.installs() { // the client keeps its module cache
		root, err := pb.checkout(ctx, t.command)
		if err != nil {
			return result{}, err
		}
		run = func() (toolRun, error) { return client.runCommandIn(ctx, root, t.command, pb.main, url, defaultSumDB) }
	}
	if !t.cold {
		if err := pb.rehearse(ctx, s, run); err != nil {
			return result{}, fmt.Errorf("warming the cache: %w", err)
		}
	}
	return pb.meter(ctx, servers, run)
}

// checkout returns a root for runCommandIn, whose module cache has all that c needs. Calls for one project and command share it.
func (pb *projectBench) checkout(ctx context.Context, c command) (string, error) {
	root := filepath.Join(pb.cache, fmt.Sprintf("%s-%x", c.name, sha256.Sum256(pb.main.mod)))
	if err := errors.Join(os.RemoveAll(filepath.Join(root, "project")), os.MkdirAll(root, 0o755)); err != nil {
		return "", err
	}
	if err := pb.main.write(root, c); err != nil {
		return "", err
	}
	return root, pb.rehearse(ctx, directSide, func() (toolRun, error) { return pb.runCommandIn(ctx, root, c, pb.main, pb.upstream.URL, defaultSumDB) })
}

// rehearse runs a command with the upstream's delay suspended, and waits until the server's lists have expired.
func (pb *projectBench) rehearse(ctx context.Context, s side, run func() (toolRun, error)) error {
	pb.upstream.instant.Store(true)
	defer pb.upstream.instant.Store(false)
	cachesLists := s.name == ringmodSide.name || s.name == balancedSide.name
	if _, err := run(); err != nil || !cachesLists {
		return err
	}
	return work.Sleep(ctx, listExpiry)
}
