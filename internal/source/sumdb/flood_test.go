package sumdb_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestPanicInLookupIsReturnedAsAnInternalError(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.remote.set(func(string, []byte, error) ([]byte, error) { panic("parser bug") })
	if _, err := r.Lookup(t.Context(), mod(1), cacheapi.Options{}); err == nil || cacheapi.ReasonOf(err) != cacheapi.Internal {
		t.Errorf("got %v, want an internal error", err)
	}
}

// Callers request made-up names and cancel immediately, while the database does not respond.
func TestLookupFailsWithBusyWhileTooManyAbandonedLookupsAreRunning(t *testing.T) {
	t.Parallel()
	const limit = 16384
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		gate := make(chan struct{})
		r.remote.set(func(_ string, data []byte, err error) ([]byte, error) { <-gate; return data, err })
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range limit {
			_, _ = r.Lookup(canceled, module.Version{Path: fmt.Sprintf("example.com/flood%d", i), Version: "v1.0.0"}, cacheapi.Options{})
		}
		synctest.Wait()
		start := time.Now()
		_, err := r.Lookup(t.Context(), mod(1), cacheapi.Options{})
		if took := time.Since(start); cacheapi.ReasonOf(err) != cacheapi.Busy || took > 0 {
			t.Errorf("got %v after %v, want %v immediately while %d others wait", err, took, cacheapi.Busy, limit)
		}
		close(gate)
		synctest.Wait()
		if _, err := r.Lookup(t.Context(), mod(1), cacheapi.Options{}); err != nil {
			t.Errorf("got %v when the flood is over, want the record", err)
		}
	})
}
