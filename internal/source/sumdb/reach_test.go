package sumdb_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestDatabaseIsReportedUnreachableOnlyDuringAnOutage(t *testing.T) {
	t.Parallel()
	rateLimited := func(string, []byte, error) ([]byte, error) { return nil, &cacheapi.Error{Reason: cacheapi.Busy} }
	lookupsFail := func(rest string, data []byte, err error) ([]byte, error) {
		if strings.HasPrefix(rest, "lookup/") {
			return nil, errDown
		}
		return data, err
	}
	for _, tt := range []struct {
		name        string
		intercept   func(rest string, data []byte, err error) ([]byte, error)
		unreachable bool
	}{{"down", down, true}, {"rate limited", rateLimited, false}, {"fails for one version", lookupsFail, false}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			r := newRig(t)
			go func() { _ = r.Run(ctx) }()
			r.lookup(1)
			if _, err := r.Latest(ctx, cacheapi.Options{}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			r.remote.set(tt.intercept)
			if _, err := r.Lookup(ctx, mod(2), cacheapi.Options{}); err == nil {
				t.Fatal("the lookup succeeded")
			}
			synctest.Wait()
			since, why := r.Unreachable()
			if since.IsZero() == tt.unreachable || tt.unreachable != (why != "") {
				t.Errorf("%s: unreachable since %v: %q, want unreachable: %v", tt.name, since, why, tt.unreachable)
			}
			if tt.unreachable && time.Since(since) != time.Minute {
				t.Errorf("%s: unreachable for %v, want the time since the last success", tt.name, time.Since(since))
			}
			r.remote.set(nil)
			time.Sleep(20 * time.Second)
			if since, why := r.Unreachable(); !since.IsZero() || why != "" {
				t.Errorf("%s: after recovery, still unreachable since %v: %q", tt.name, since, why)
			}
			before := r.remote.requests("latest")
			time.Sleep(time.Hour)
			if got := r.remote.requests("latest") - before; got > 0 {
				t.Errorf("%s: %d unnecessary requests for the head", tt.name, got)
			}
		})
	}
}
