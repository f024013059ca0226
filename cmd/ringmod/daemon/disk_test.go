package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDisk is a diskHealth for a disk that fails when the changes channel receives an error, and
// recovers when the channel receives nil.
type fakeDisk struct {
	changes chan error
	dead    error
}

func (d *fakeDisk) Dead() error { return d.dead }

func (d *fakeDisk) WatchHealth(ctx context.Context, notify func(readOnly, dead error)) {
	for ctx.Err() == nil {
		notify(d.dead, d.dead)
		select {
		case d.dead = <-d.changes:
		case <-ctx.Done():
		}
	}
}

func TestDiskWatcherFailsOnlyIfTheDiskStaysDead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &fakeDisk{changes: make(chan error)}
		var states []bool
		done := make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { done <- watchDisk(ctx, d, func(_, dead bool) { states = append(states, dead) }) }()
		cause := errors.New("input/output error")
		for range 3 {
			d.changes <- cause
			time.Sleep(deadDiskTimeout - time.Second)
			d.changes <- nil
			time.Sleep(time.Hour)
		}
		d.changes <- cause
		start := time.Now()
		err := <-done
		if err == nil || !strings.Contains(err.Error(), "input/output error, for 10m") || time.Since(start) != deadDiskTimeout {
			t.Errorf("got %v after %v, want a dead disk error after %v", err, time.Since(start), deadDiskTimeout)
		}
		if want := []bool{false, true, false, true, false, true, false, true}; !slices.Equal(states, want) {
			t.Errorf("reported dead states %v, want %v", states, want)
		}
	})
}

func TestDiskWatcherReturnsNoErrorWhenCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		d := &fakeDisk{changes: make(chan error), dead: errors.New("dead")}
		done := make(chan error)
		go func() { done <- watchDisk(ctx, d, func(bool, bool) {}) }()
		time.Sleep(time.Minute)
		cancel()
		if err := <-done; err != nil {
			t.Errorf("got %v after cancellation, want nil", err)
		}
	})
}
