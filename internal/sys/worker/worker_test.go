package worker

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// handlers holds the jobs that tests run. Each is preceded by the result "fallback".
var handlers = map[string]func(file *os.File, send func(string)){
	"read": func(file *os.File, send func(string)) {
		data, _ := io.ReadAll(file)
		send(string(data))
	},
	"environment": func(_ *os.File, send func(string)) { send(strings.Join(os.Environ(), " ")) },
	"block":       func(*os.File, func(string)) { select {} },
	"panic":       func(*os.File, func(string)) { panic("test") },
	"recurse":     func(_ *os.File, send func(string)) { send(strconv.Itoa(recurse(0))) },
	"write": func(_ *os.File, send func(string)) {
		for {
			send(strings.Repeat("x", 2<<20))
		}
	},
	"allocate": func(_ *os.File, send func(string)) {
		var chunks [][]byte
		for range 1024 {
			chunks = append(chunks, []byte(strings.Repeat("x", 1<<20)))
		}
		send("allocated")
		runtime.KeepAlive(chunks)
	},
}

func recurse(n int) int {
	if n < 0 {
		return 0
	}
	return recurse(n+1) + 1
}

func TestMain(m *testing.M) {
	Main(func(name string, file *os.File, send func(string)) {
		send("fallback")
		handlers[name](file, send)
	})
	serveResident()
	os.Exit(m.Run())
}

func newPool(t *testing.T, change func(*Limits)) (*Pool, *os.File) {
	t.Helper()
	limits := Limits{Workers: 1, Queue: 1, Wait: time.Minute, Timeout: time.Minute, CPU: time.Minute, Memory: 128 << 20, Output: 1 << 20}
	if change != nil {
		change(&limits)
	}
	name := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(name, []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	p := NewPool(limits)
	t.Cleanup(p.Close)
	return p, file
}

func expect(t *testing.T, p *Pool, file *os.File, name, want string, wantErr error) {
	t.Helper()
	got, err := Run[string](t.Context(), p, file, name)
	if !errors.Is(err, wantErr) || got == nil {
		t.Fatalf("%s: result %v, error %v; want error %v", name, got, err, wantErr)
	}
	if *got != want {
		t.Errorf("%s: result %.100q, want %q", name, *got, want)
	}
}

func waitFor(t *testing.T, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out")
		}
	}
}

func TestExceedingALimitLeavesTheLastResult(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, nil)
	for _, name := range []string{"panic", "recurse", "write", "allocate"} {
		expect(t, p, file, name, "fallback", ErrLimit)
	}
	expect(t, p, file, "read", "content", nil)
}

func TestTimeoutEndsTheProcess(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, func(l *Limits) { l.Timeout = 200 * time.Millisecond })
	if _, err := Run[string](t.Context(), p, file, "block"); !errors.Is(err, ErrTimeout) {
		t.Errorf("error %v, want ErrTimeout", err)
	}
}

func TestEnvironmentIsNotInherited(t *testing.T) {
	t.Setenv("RINGMOD_TOKEN", "secret")
	p, file := newPool(t, nil)
	got, err := Run[string](t.Context(), p, file, "environment")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(*got, "secret") || !strings.Contains(*got, "GOMAXPROCS=1") {
		t.Errorf("environment: %s", *got)
	}
}

func TestQueueIsBoundedAndJobsEndWithTheirRequestOrPool(t *testing.T) {
	t.Parallel()
	p, file := newPool(t, nil)
	var jobs sync.WaitGroup
	defer jobs.Wait()
	defer p.Close()
	block := func(ctx context.Context, want error) {
		if _, err := Run[string](ctx, p, file, "block"); !errors.Is(err, want) {
			t.Errorf("error %v, want %v", err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	jobs.Go(func() { block(ctx, context.Canceled) })
	waitFor(t, func() bool { return len(p.running) == 1 })
	jobs.Go(func() { block(t.Context(), ErrClosed) })
	waitFor(t, func() bool { return len(p.admitted) == 2 })
	block(t.Context(), ErrBusy)
	cancel()
	waitFor(t, func() bool { return len(p.admitted) == 1 })
	p.Close()
	block(t.Context(), ErrClosed)
}
