//go:build !race

package worker

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func init() { //nolint:gochecknoinits // the worker process needs the handlers before TestMain
	handlers["allocate once"] = func(_ *os.File, send func(string)) {
		runtime.KeepAlive(make([]byte, len(os.Args)<<28))
		send("allocated")
	}
	handlers["spin"] = func(*os.File, func(string)) {
		for {
			runtime.Gosched()
		}
	}
	handlers["priority"] = func(_ *os.File, send func(string)) {
		threads, _ := os.ReadDir("/proc/self/task")
		highest := 0
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			priority, _ := syscall.Getpriority(syscall.PRIO_PROCESS, id)
			highest = max(highest, priority)
		}
		send(strconv.Itoa(20 - highest)) // the system call returns 20 - nice
	}
	handlers["report and block"] = func(file *os.File, _ func(string)) {
		fmt.Fprintln(file, os.Getpid())
		select {}
	}
}

func TestOneLargeAllocationFails(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, nil)
	expect(t, p, file, "allocate once", "fallback", ErrLimit)
}

func TestCPULimitEndsTheProcess(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, func(l *Limits) { l.CPU, l.Timeout = time.Second, 5*time.Minute })
	expect(t, p, file, "spin", "fallback", ErrLimit)
}

func TestAllThreadsHaveALowPriority(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, nil)
	expect(t, p, file, "priority", strconv.Itoa(niceness), nil)
}

// The test runs a copy of itself as the parent. Running alone avoids ETXTBSY.
func TestWorkerStartsAfterAnUpgradeAndExitsWithItsParent(t *testing.T) { //nolint:paralleltest // see above
	if os.Getenv("TEST_PARENT") != "" {
		if err := os.Remove(os.Args[0]); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(os.Args[0], []byte("another version"), 0o700); err != nil {
			t.Fatal(err)
		}
		p, _ := newPool(t, nil)
		_, err := Run[string](t.Context(), p, os.Stdout, "report and block")
		t.Fatal(err)
	}
	binary := filepath.Join(t.TempDir(), "parent")
	data, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(binary, data, 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	parent := exec.CommandContext(t.Context(), binary, "-test.run=^"+t.Name()+"$")
	parent.Env = []string{"TEST_PARENT=1", "TMPDIR=" + t.TempDir()}
	stdout, err := parent.StdoutPipe()
	if err == nil {
		err = parent.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	line, _ := bufio.NewReader(stdout).ReadString('\n')
	_ = parent.Process.Kill()
	_ = parent.Wait()
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		t.Fatalf("the worker did not start: %s", line)
	}
	waitFor(t, func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}
