package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/fstest"
	"time"
)

const residentArgument = "--test-resident"

// serveResident answers a request with the ID of the process, unless the request makes it fail.
func serveResident() {
	Serve(residentArgument, func(request string) int {
		switch request {
		case "exit":
			os.Exit(3)
		case "hang", fmt.Sprint("hang ", os.Getpid()):
			<-time.After(time.Hour)
		case "allocate":
			handlers[request](nil, nil)
		}
		return os.Getpid()
	})
}

func newResident(t *testing.T, idle time.Duration) *Resident[string, int] {
	t.Helper()
	r := NewResident[string, int](residentArgument, ResidentLimits{FirstTimeout: time.Minute, Timeout: time.Minute, Idle: idle, Memory: 128 << 20})
	t.Cleanup(r.Close)
	return r
}

func pidOf(t *testing.T, r *Resident[string, int]) int {
	t.Helper()
	pid, err := r.Call(t.Context(), "pid")
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

func TestResidentKeepsItsProcessUntilItFails(t *testing.T) {
	t.Parallel()
	r := newResident(t, time.Hour)
	if first, second := pidOf(t, r), pidOf(t, r); first != second {
		t.Errorf("two requests ran in the processes %d and %d", first, second)
	}
	for request, want := range map[string]error{"exit": ErrLimit, "allocate": ErrLimit, "hang": context.DeadlineExceeded} {
		before, limit := pidOf(t, r), time.Minute
		if request == "hang" {
			limit = 50 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err := r.Call(ctx, request)
		cancel()
		if after := pidOf(t, r); !errors.Is(err, want) || after == before {
			t.Errorf("%s: got %v and process %d after %d, want %v and a new process", request, err, after, before, want)
		}
	}
}

func TestResidentReplacesAProcessThatWasKilledWhileIdle(t *testing.T) {
	t.Parallel()
	r := newResident(t, time.Hour)
	before := pidOf(t, r)
	if err := r.process.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if after := pidOf(t, r); after == before {
		t.Errorf("process %d still responds", after)
	}
}

func TestResidentRepeatsASlowRequestInANewProcess(t *testing.T) {
	t.Parallel()
	r := newResident(t, time.Hour)
	r.limits.Timeout = 10 * time.Millisecond
	before := pidOf(t, r)
	if after, err := r.Call(t.Context(), fmt.Sprint("hang ", before)); err != nil || after == before {
		t.Errorf("got process %d after %d, %v", after, before, err)
	}
}

func TestIdleResidentEndsItsProcess(t *testing.T) {
	t.Parallel()
	r := newResident(t, time.Nanosecond)
	for first, deadline := pidOf(t, r), time.Now().Add(time.Minute); pidOf(t, r) == first; {
		if time.Now().After(deadline) {
			t.Fatal("the process was never ended")
		}
	}
}

func TestResidentStaysWithinTheFreeMemoryOfItsContainer(t *testing.T) {
	t.Parallel()
	r := newResident(t, time.Hour)
	r.root = fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/")}, "sys/fs/cgroup/memory.max": {Data: []byte("134217728")}}
	if _, err := r.Call(t.Context(), "allocate"); !errors.Is(err, ErrLowMemory) {
		t.Errorf("got %v, want ErrLowMemory", err)
	}
}
