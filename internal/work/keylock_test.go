package work_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/work"
)

func TestKeyLockIsExclusivePerKey(t *testing.T) {
	t.Parallel()
	var l work.KeyLock
	release, err := l.Lock(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Lock(ctx, "a"); !errors.Is(err, context.Canceled) {
		t.Errorf("Lock of a locked key: %v, want context.Canceled", err)
	}
	other, err := l.Lock(ctx, "b")
	if err != nil {
		t.Errorf("lock of a free key: %v", err)
	}
	other()
	n := 0
	var wg sync.WaitGroup
	for range 50 {
		wg.Go(func() {
			release, err := l.Lock(t.Context(), "a")
			if err != nil {
				t.Error(err)
				return
			}
			defer release()
			n++
		})
	}
	release()
	wg.Wait()
	if n != 50 {
		t.Errorf("%d goroutines had the lock, want 50", n)
	}
}
