package worker

import (
	"errors"
	"strconv"
	"testing"
	"testing/fstest"
)

func TestWorkerStaysWithinTheFreeMemoryOfItsContainer(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, func(l *Limits) { l.Memory = 4 << 30 })
	setFree := func(n int) {
		p.root = fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/")}, "sys/fs/cgroup/memory.max": {Data: []byte(strconv.Itoa(n))}}
	}
	setFree(128 << 20)
	expect(t, p, file, "allocate", "fallback", ErrLowMemory)
	expect(t, p, file, "read", "content", nil)
	setFree(8 << 20)
	if got, err := Run[string](t.Context(), p, file, "read"); got != nil || !errors.Is(err, ErrLowMemory) {
		t.Errorf("got %v, %v, want no process and ErrLowMemory", got, err)
	}
}
