package work_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

func TestMemoRunsItsFunctionOncePerTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var m work.Memo[int32]
		var runs atomic.Int32
		slow := func() int32 {
			time.Sleep(time.Second)
			return runs.Add(1)
		}
		for round := range int32(2) {
			var callers sync.WaitGroup
			for i := range 5 {
				callers.Go(func() {
					time.Sleep(time.Duration(i) * time.Second / 2)
					if got := m.Get(time.Minute, slow); got != round+1 {
						t.Errorf("got the result of run %d, want %d", got, round+1)
					}
				})
			}
			callers.Wait()
			time.Sleep(time.Minute)
		}
		done := m.Refresh(time.Minute, slow)
		m.Set(-1)
		<-done
		if got, _ := m.Last(); got != -1 {
			t.Errorf("got %d, want the value that was set during the run", got)
		}
	})
}
