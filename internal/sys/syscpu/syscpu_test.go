package syscpu

import (
	"testing"
	"testing/fstest"
)

func TestCPULimitIsFoundInEitherVersionOfControlGroups(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		groups, file, content string
		want                  bool
	}{
		{"0::/a/b\n", "a/b/cpu.max", "max 100000\n", false},
		{"0::/a/b\n", "a/cpu.max", "150000 100000\n", true},
		{"0::/a/b\n", "other/cpu.max", "150000 100000\n", false},
		{"4:cpu,cpuacct:/docker/x\n", "cpu/cpu.cfs_quota_us", "50000\n", true},
		{"4:cpu,cpuacct:/docker/x\n", "cpu/cpu.cfs_quota_us", "-1\n", false},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(tt.groups)}, "sys/fs/cgroup/" + tt.file: {Data: []byte(tt.content)}}
		if got := hasLimit(root); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
