package sysmem

import (
	"math"
	"testing"
	"testing/fstest"
)

func fileSystem(files map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestFreeMemoryFollowsTheTightestControlGroup(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"not Linux": {want: math.MaxInt64},
		"no limit":  {map[string]string{"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": "max"}, math.MaxInt64},
		"container with a page cache": {map[string]string{
			"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": "1000", "sys/fs/cgroup/memory.current": "900",
			"sys/fs/cgroup/memory.stat": "anon 600\nfile 300\nactive_file 100\ninactive_file 200",
		}, 400},
		"cached inodes": {map[string]string{
			"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": "1000", "sys/fs/cgroup/memory.current": "1000",
			"sys/fs/cgroup/memory.stat": "slab_reclaimable 500\nslab_unreclaimable 10",
		}, 500},
		"cached inodes in version 1": {map[string]string{
			"proc/self/cgroup": "4:memory:/", "sys/fs/cgroup/memory/memory.limit_in_bytes": "1000",
			"sys/fs/cgroup/memory/memory.usage_in_bytes": "1000", "sys/fs/cgroup/memory/memory.kmem.usage_in_bytes": "500",
		}, 500},
		"limit of a parent": {map[string]string{
			"proc/self/cgroup": "0::/a.slice/b.service", "sys/fs/cgroup/a.slice/b.service/memory.max": "5000",
			"sys/fs/cgroup/a.slice/memory.max": "1000", "sys/fs/cgroup/a.slice/memory.current": "700",
		}, 300},
		"version 1 without a namespace": {map[string]string{
			"proc/self/cgroup": "5:cpu:/docker/a\n4:memory:/docker/a", "sys/fs/cgroup/memory/memory.limit_in_bytes": "1000",
			"sys/fs/cgroup/memory/memory.usage_in_bytes": "900", "sys/fs/cgroup/memory/memory.stat": "inactive_file 5\ntotal_inactive_file 50",
		}, 150},
	} {
		if got := Free(fileSystem(tc.files)); got != tc.want {
			t.Errorf("%s: got %d, want %d", name, got, tc.want)
		}
	}
}

func TestTotalIsTheLowestOfTheMachinesMemoryAndTheLimits(t *testing.T) {
	t.Parallel()
	const machine = "MemTotal:           8 kB\nMemFree: 1 kB"
	for want, files := range map[int64]map[string]string{
		0:    nil,
		500:  {"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": "1000", "sys/fs/cgroup/memory.high": "500"},
		600:  {"proc/self/cgroup": "4:memory:/task/a", "sys/fs/cgroup/memory/memory.stat": "cache 1\nhierarchical_memory_limit 600\nrss 1"},
		8192: {"proc/meminfo": machine, "proc/self/cgroup": "4:memory:/", "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712"},
		1000: {"proc/meminfo": machine, "proc/self/cgroup": "0::/a/b", "sys/fs/cgroup/a/b/memory.max": "max", "sys/fs/cgroup/a/memory.max": "1000"},
	} {
		if got := Total(fileSystem(files)); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}

func FuzzFreeMemory(f *testing.F) {
	f.Add("0::/a/../../b", "100", "active_file 7")
	f.Fuzz(func(t *testing.T, groups, usage, stat string) {
		root := fileSystem(map[string]string{
			"proc/self/cgroup": "0::/\n" + groups, "sys/fs/cgroup/memory.max": "1000", "sys/fs/cgroup/memory.current": usage, "sys/fs/cgroup/memory.stat": stat,
		})
		if free := Free(root); free > 1000 {
			t.Errorf("got %d free bytes with a limit of 1000", free)
		}
	})
}
