package sumdb_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestLatestTreeHeadIsFetchedOnceAMinuteAndNeverRolledBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.remote.set(down)
		_, err := r.Latest(t.Context(), cacheapi.Options{})
		checkReason(t, "down from the start", err, cacheapi.Broken)
		r.remote.set(nil)
		time.Sleep(time.Second)
		var old []byte
		for minute, size := range []int{10, 300, 5000} {
			r.db.grow(t, 0, size)
			before := r.remote.requests("latest")
			want, _ := r.db.get("latest")
			for range 3 {
				got, err := r.Latest(t.Context(), cacheapi.Options{})
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("minute %d: Latest = %q, %v, want %q", minute, got, err, want)
				}
				time.Sleep(19 * time.Second)
			}
			if got := r.remote.requests("latest") - before; got != 1 {
				t.Errorf("minute %d: %d requests, want 1", minute, got)
			}
			time.Sleep(4 * time.Second)
			if minute == 0 {
				old = want
			}
		}
		newest := r.heads.msgs[dbName]
		r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
			if rest == "latest" {
				return old, nil
			}
			return data, err
		})
		if got, err := r.Latest(t.Context(), cacheapi.Options{}); err != nil || !bytes.Equal(got, newest) {
			t.Errorf("older head at the remote: Latest = %q, %v, want the newest", got, err)
		}
		time.Sleep(time.Hour)
		r.remote.set(down)
		r.restart()
		if got, err := r.Latest(t.Context(), cacheapi.Options{}); err != nil || !bytes.Equal(got, newest) {
			t.Errorf("remote down: Latest = %q, %v, want the newest", got, err)
		}
	})
}

// A lookup stores a newer tree head while the response to a request for the latest head is in
// transit.
func TestTreeHeadSupersededByAConcurrentLookupIsNotReportedAsAProblem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.db.grow(t, 0, 10)
	r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
		if rest == "latest" {
			r.db.grow(t, 10, 11)
			r.lookup(10)
		}
		return data, err
	})
	if _, err := r.Latest(t.Context(), cacheapi.Options{}); err != nil {
		t.Fatal(err)
	}
	if records, problem := r.State(t.Context()); records != 11 || problem.Why != "" {
		t.Errorf("%d records, %+v, want 11 and no problem", records, problem)
	}
}
