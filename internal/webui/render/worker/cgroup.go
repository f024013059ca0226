package worker

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// memoryFiles names the files of a memory controller, and the prefix of the keys in its memory.stat.
type memoryFiles struct{ mount, limit, usage, statPrefix string }

// freeMemory returns how many bytes this process's control groups can still allocate before the
// kernel kills a process, or math.MaxInt64 if they have no limit. root is the root directory.
func freeMemory(root fs.FS) int64 {
	free := int64(math.MaxInt64)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		var files memoryFiles
		switch {
		case len(fields) < 3:
			continue
		case fields[1] == "":
			files = memoryFiles{"sys/fs/cgroup", "memory.max", "memory.current", ""}
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			files = memoryFiles{"sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"}
		default:
			continue
		}
		// The limits of ancestors apply too, and a container may see only its own group, as the root.
		for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
			if free = min(free, files.free(root, group)); group == "/" {
				break
			}
		}
	}
	return free
}

// free returns the unused part of one group's limit. The page cache counts as unused, because the
// kernel reclaims it first.
func (f memoryFiles) free(root fs.FS, group string) int64 {
	read := func(name string) string {
		data, _ := fs.ReadFile(root, path.Join(f.mount, group, name)) // a missing file sets no limit
		return strings.TrimSpace(string(data))
	}
	limit, err := strconv.ParseInt(read(f.limit), 10, 64)
	if err != nil {
		return math.MaxInt64
	}
	used, _ := strconv.ParseInt(read(f.usage), 10, 64)
	for line := range strings.SplitSeq(read("memory.stat"), "\n") {
		if key, value, _ := strings.Cut(line, " "); key == f.statPrefix+"active_file" || key == f.statPrefix+"inactive_file" {
			cached, _ := strconv.ParseInt(value, 10, 64)
			used -= cached
		}
	}
	return limit - max(used, 0)
}
