package work

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestSignalMergesPendingNotificationsIntoOne(t *testing.T) {
	t.Parallel()
	s := NewSignal()
	s.Notify()
	s.Notify()
	if <-s; len(s) != 0 {
		t.Error("two notifications wake a loop twice")
	}
}

func TestBroadcastWakesOnlyCurrentWaiters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b Broadcast
		b.Notify() // no waiters yet
		var woken atomic.Int32
		first := b.Wait()
		for range 2 {
			wait := b.Wait()
			go func() {
				<-wait
				woken.Add(1)
			}()
		}
		synctest.Wait()
		b.Notify()
		synctest.Wait()
		if <-first; woken.Load() != 2 {
			t.Errorf("%d of 2 were woken", woken.Load())
		}
		select {
		case <-b.Wait():
			t.Error("a notification woke a later waiter")
		default:
		}
	})
}

func TestLatchStartsClosedAndStaysOpenOnceOpened(t *testing.T) {
	t.Parallel()
	l := NewLatch()
	select {
	case <-l.Opened():
		t.Error("a new latch is open")
	default:
	}
	l.Open()
	l.Open()
	<-l.Opened()
	<-l.Opened()
}
