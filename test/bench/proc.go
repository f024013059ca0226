package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ticksPerSecond is USER_HZ, the unit of CPU times in /proc. It is 100 on every Linux platform that
// Go supports.
const ticksPerSecond = 100

// stat holds fields of /proc/PID/stat; see proc_pid_stat(5).
type stat struct {
	parent int
	cpu    float64 // user and system CPU seconds, including those of reaped children
}

// parseStat parses /proc/PID/stat. The parenthesized command name may contain spaces and
// parentheses, so it ends at the last ')'.
func parseStat(line string) (stat, error) {
	end := strings.LastIndexByte(line, ')')
	fields := strings.Fields(line[end+1:])
	if end < 0 || len(fields) < 15 {
		return stat{}, errors.New("parsing a process's stat: too few fields")
	}
	parent, err := strconv.Atoi(fields[1])
	if err != nil {
		return stat{}, fmt.Errorf("parsing a process's parent: %w", err)
	}
	s := stat{parent: parent}
	for _, f := range fields[11:15] { // utime stime cutime cstime
		n, err := strconv.ParseFloat(f, 64)
		if err != nil {
			return stat{}, fmt.Errorf("parsing a process's CPU time: %w", err)
		}
		s.cpu += n / ticksPerSecond
	}
	return s, nil
}

// parsePeak returns VmHWM from /proc/PID/status in MB, or 0 for a process without memory, such as a
// zombie.
func parsePeak(status string) (float64, error) {
	for line := range strings.Lines(status) {
		rest, ok := strings.CutPrefix(line, "VmHWM:")
		if !ok {
			continue
		}
		kib, err := strconv.ParseFloat(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 64)
		if err != nil {
			return 0, fmt.Errorf("parsing VmHWM: %w", err)
		}
		return kib * 1024 / 1e6, nil
	}
	return 0, nil
}

// readZipMemory returns the bytes in the memory files in which a process keeps zips. It counts a
// file once, however often it is open.
func readZipMemory(pid int) (int64, error) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	descriptors, err := os.ReadDir(dir)
	var files []os.FileInfo
	var total int64
	for _, fd := range descriptors {
		name := filepath.Join(dir, fd.Name())
		// The link is read before and after Stat, because the descriptor may be closed and reused.
		if !isZipMemory(name) {
			continue
		}
		info, err := os.Stat(name)
		if err == nil && isZipMemory(name) && !slices.ContainsFunc(files, func(f os.FileInfo) bool { return os.SameFile(f, info) }) {
			files, total = append(files, info), total+info.Size()
		}
	}
	return total, err
}

func isZipMemory(descriptor string) bool {
	target, err := os.Readlink(descriptor)
	return err == nil && strings.HasPrefix(target, "/memfd:ringmod-zip")
}

// watchPeak polls the peak memory of one process, without its children. The returned function stops
// polling and returns the peak in MB.
func watchPeak(pid int) func() float64 {
	stop, last := make(chan struct{}), make(chan float64)
	go func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for peak := 0.0; ; {
			text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // fails after the process exits
			if mb, err := parsePeak(string(text)); err == nil {
				peak = max(peak, mb)
			}
			select {
			case <-stop:
				last <- peak
				return
			case <-tick.C:
			}
		}
	}()
	return func() float64 { close(stop); return <-last }
}

// machine holds the totals for all CPUs from /proc/stat.
type machine struct {
	busy float64 // non-idle CPU seconds since boot
	cpus int
}

// parseMachine parses /proc/stat; see proc_stat(5). Idle, iowait and steal time do not count as
// busy. Guest time is already included in user time.
func parseMachine(text string) (machine, error) {
	var m machine
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		switch {
		case len(fields) < 8 || !strings.HasPrefix(fields[0], "cpu"):
		case fields[0] != "cpu":
			m.cpus++
		default:
			for _, i := range []int{1, 2, 3, 6, 7} { // user nice system irq softirq
				n, err := strconv.ParseFloat(fields[i], 64)
				if err != nil {
					return m, fmt.Errorf("parsing the machine's CPU time: %w", err)
				}
				m.busy += n / ticksPerSecond
			}
		}
	}
	if m.cpus == 0 {
		return m, errors.New("parsing the machine's CPU time: no cpu line")
	}
	return m, nil
}

func readMachine() (machine, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return machine{}, err
	}
	return parseMachine(string(text))
}

// describeMachine returns the CPU model and the number of CPUs that this process may use.
func describeMachine() string {
	model := "unknown " + runtime.GOARCH + " CPU"
	text, _ := os.ReadFile("/proc/cpuinfo") // some architectures name no model anyway
	if m := regexp.MustCompile(`(?m)^model name\s*: (.+)$`).FindSubmatch(text); m != nil {
		model = string(m[1])
	}
	// A virtual machine may report a generic name, but the numbers still identify the generation.
	if m := regexp.MustCompile(`cpu family\s*: (\d+)\nmodel\s*: (\d+)`).FindSubmatch(text); m != nil {
		model += fmt.Sprintf(" (family %s, model %s)", m[1], m[2])
	}
	return fmt.Sprintf("%s, %d CPUs", model, runtime.NumCPU())
}

// tree returns the stat of process root and of each of its descendants, by PID. It omits processes
// that exit during the scan.
func tree(root int) map[int]stat {
	names, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is well formed
	all := map[int]stat{}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			continue
		}
		if s, err := parseStat(string(text)); err == nil {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
			all[pid] = s
		}
	}
	within := map[int]stat{}
	for pid := range all {
		// Bound the walk, because PIDs reused during the scan could form a cycle.
		for ancestor, left := pid, len(all); left > 0 && ancestor != 0; ancestor, left = all[ancestor].parent, left-1 {
			if ancestor == root {
				within[pid] = all[pid]
				break
			}
		}
	}
	return within
}

// readTree returns the total CPU time and peak memory of root and its descendants.
func readTree(root int) (usage, error) {
	var u usage
	members := tree(root)
	if len(members) == 0 {
		return u, fmt.Errorf("process %d is gone", root)
	}
	for pid, s := range members {
		u.cpu += s.cpu
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			continue // the process has just exited
		}
		peak, err := parsePeak(string(text))
		if err != nil {
			return u, err
		}
		u.rss += peak
	}
	return u, nil
}

// resetPeaks resets the peak RSS of root and its descendants to their current RSS; see
// proc_pid_clear_refs(5). If that is not permitted, the peak covers the lifetime of the process.
func resetPeaks(root int) {
	for pid := range tree(root) {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
	}
}
