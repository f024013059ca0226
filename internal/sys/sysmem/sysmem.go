// Package sysmem reads the memory limits of this process from the files that Linux provides.
package sysmem

import (
	"fmt"
	"io/fs"
	"iter"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// memoryFiles names the files of a memory controller, and the prefix of the keys in its memory.stat.
type memoryFiles struct{ mount, limit, usage, statPrefix string }

// Free returns how many bytes this process's control groups can still allocate before the kernel
// throttles or kills a process, or math.MaxInt64 if they have no limit. root is the root directory.
func Free(root fs.FS) int64 {
	free := int64(math.MaxInt64)
	for g := range limitedGroups(root) {
		free = min(free, g.limit-g.used())
	}
	return free
}

// Total returns the lowest limit of this process's control groups, or the machine's memory if that
// is less. It returns 0 if neither is known. root is the root directory.
func Total(root fs.FS) int64 {
	var limits []int64
	info, _ := fs.ReadFile(root, "proc/meminfo") // only Linux has it
	var kib int64
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kib); err == nil {
		limits = append(limits, kib<<10)
	}
	for g := range limitedGroups(root) {
		limits = append(limits, g.limit)
	}
	if len(limits) == 0 {
		return 0
	}
	return slices.Min(limits)
}

// group is a control group with a memory limit.
type group struct {
	root  fs.FS
	files memoryFiles
	path  string
	limit int64
}

func limitedGroups(root fs.FS) iter.Seq[group] {
	return func(yield func(group) bool) {
		list, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it
		for line := range strings.Lines(string(list)) {
			fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
			g := group{root: root}
			switch {
			case len(fields) < 3:
				continue
			case fields[1] == "":
				g.files = memoryFiles{"sys/fs/cgroup", "memory.max", "memory.current", ""}
			case slices.Contains(strings.Split(fields[1], ","), "memory"):
				g.files = memoryFiles{"sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"}
			default:
				continue
			}
			// The limits of ancestors apply too, and a container may see only its own group, as the root.
			for g.path = path.Join("/", fields[2]); ; g.path = path.Dir(g.path) {
				if g.limit = g.lowestLimit(); g.limit < math.MaxInt64 && !yield(g) {
					return
				}
				if g.path == "/" {
					break
				}
			}
		}
	}
}

// lowestLimit includes the limit at which version 2 throttles a group, and that of ancestors which version 1 hides from a container.
func (g group) lowestLimit() int64 {
	_, inherited, _ := strings.Cut(g.read("memory.stat"), "hierarchical_memory_limit ")
	inherited, _, _ = strings.Cut(inherited, "\n")
	lowest := int64(math.MaxInt64)
	for _, text := range []string{g.read(g.files.limit), g.read("memory.high"), inherited} {
		if limit, err := strconv.ParseInt(text, 10, 64); err == nil {
			lowest = min(lowest, limit)
		}
	}
	return lowest
}

func (g group) read(name string) string {
	data, _ := fs.ReadFile(g.root, path.Join(g.files.mount, g.path, name)) // a missing file sets no limit
	return strings.TrimSpace(string(data))
}

// used returns the group's usage without the caches of pages, inodes and directory entries, which the
// kernel reclaims first. The last two fill half of a small group once a node has opened many files.
func (g group) used() int64 {
	used, _ := strconv.ParseInt(g.read(g.files.usage), 10, 64)
	// Version 1 reports only the total of kernel memory, most of which is those caches.
	kernel, _ := strconv.ParseInt(g.read("memory.kmem.usage_in_bytes"), 10, 64)
	used -= kernel
	for line := range strings.SplitSeq(g.read("memory.stat"), "\n") {
		if key, value, _ := strings.Cut(line, " "); key == g.files.statPrefix+"active_file" || key == g.files.statPrefix+"inactive_file" || key == "slab_reclaimable" {
			cached, _ := strconv.ParseInt(value, 10, 64)
			used -= cached
		}
	}
	return max(used, 0)
}
