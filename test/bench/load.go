package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// loadConns is the number of connections used for small requests.
const loadConns = 64

// load is the result of a load test with small requests.
type load struct {
	requests int
	rate     float64 // requests per second
	p99      float64 // milliseconds
}

// load runs a load test for the duration d, requesting the paths of seq on persistent connections.
// seq must come from newCycle. It uses wrk if available.
func (b *bench) load(ctx context.Context, addr string, seq *pathSeq, d time.Duration) (load, error) {
	if b.wrk == "" {
		return builtinLoad(ctx, addr, seq, d)
	}
	seconds := max(1, int(d.Seconds())) // wrk accepts only whole seconds
	args := []string{"-t1", "-c" + strconv.Itoa(loadConns), fmt.Sprintf("-d%ds", seconds), "--latency"}
	script, err := b.script(seq)
	if err != nil {
		return load{}, err
	}
	args = append(args, script...)
	args = append(args, "http://"+addr+seq.paths[0])
	if script != nil {
		args = append(args, "--", strconv.Itoa(seq.nextIndex()))
	}
	text, err := exec.CommandContext(ctx, b.wrk, args...).CombinedOutput()
	if err != nil {
		return load{}, fmt.Errorf("running wrk: %w: %s", err, text)
	}
	l, err := parseWrk(string(text))
	seq.skip(l.requests)
	return l, err
}

// wrkScript makes wrk cycle through the paths listed in a file, starting at the zero-based index in
// its argument. It formats the requests in advance. The index is decremented because wrk calls the
// request function once at startup without sending the result.
const wrkScript = `local requests, at = {}, 0
init = function(args)
	at = tonumber(args[1]) - 1
	for line in io.lines(%q) do requests[#requests + 1] = wrk.format("GET", line) end
end
request = function()
	at = at %% #requests + 1
	return requests[at]
end
`

// script returns the arguments that make wrk request the paths of seq, or nil for a single path.
func (b *bench) script(seq *pathSeq) ([]string, error) {
	if len(seq.paths) == 1 {
		return nil, nil
	}
	if seq.script == "" {
		dir, err := os.MkdirTemp(b.dir, "wrk-")
		if err != nil {
			return nil, err
		}
		list, script := filepath.Join(dir, "paths"), filepath.Join(dir, "tour.lua")
		err = errors.Join(
			os.WriteFile(list, []byte(strings.Join(seq.paths, "\n")+"\n"), 0o644),
			os.WriteFile(script, fmt.Appendf(nil, wrkScript, list), 0o644))
		if err != nil {
			return nil, err
		}
		seq.script = script
	}
	return []string{"-s", seq.script}, nil
}

// parseWrk parses the output of wrk 4 with --latency. Socket errors and statuses other than 2xx and
// 3xx are errors, because they make the rate meaningless.
func parseWrk(text string) (load, error) {
	var l load
	if bad := regexp.MustCompile(`(?m)^\s*(Non-2xx or 3xx responses|Socket errors): .*$`).FindString(text); bad != "" {
		return l, fmt.Errorf("running wrk: %s", bad)
	}
	requests := regexp.MustCompile(`(?m)^\s*([0-9]+) requests in `).FindStringSubmatch(text)
	rate := regexp.MustCompile(`(?m)^Requests/sec:\s+([0-9.]+)$`).FindStringSubmatch(text)
	p99 := regexp.MustCompile(`(?m)^\s+99%\s+([0-9.]+(?:us|ms|s|m|h))[ \t]*$`).FindStringSubmatch(text)
	if requests == nil || rate == nil || p99 == nil {
		return l, fmt.Errorf("running wrk: cannot read its output: %s", text)
	}
	d, err := time.ParseDuration(p99[1])
	l.p99 = d.Seconds() * 1000
	if err == nil {
		l.rate, err = strconv.ParseFloat(rate[1], 64)
	}
	if err == nil {
		l.requests, err = strconv.Atoi(requests[1])
	}
	return l, err
}

// builtinLoad is like bench.load, but always uses the built-in client instead of wrk.
func builtinLoad(ctx context.Context, addr string, seq *pathSeq, d time.Duration) (load, error) {
	times := make([][]time.Duration, loadConns)
	c, start := newClient(addr), time.Now()
	err := runConcurrently(ctx, loadConns, func(ctx context.Context, i int) error {
		conn, err := c.dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		for err == nil && time.Since(start) < d {
			path, ok := seq.next()
			if !ok {
				break
			}
			begin := time.Now()
			_, err = conn.get(path, false, func(int) bool { return true })
			times[i] = append(times[i], time.Since(begin))
		}
		return err
	})
	all := slices.Concat(times...)
	if err == nil && len(all) == 0 {
		err = errors.New("no request was answered in time")
	}
	if err != nil {
		return load{}, err
	}
	slices.Sort(all)
	return load{
		requests: len(all),
		rate:     float64(len(all)) / time.Since(start).Seconds(),
		p99:      all[len(all)*99/100].Seconds() * 1000,
	}, nil
}
