package fanout_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/work"
)

// probedConn answers health checks, unless its node is frozen or far away.
type probedConn struct {
	grpc.ClientConnInterface

	id string
}

func (probedConn) Conn(id string) (grpc.ClientConnInterface, error) { return probedConn{id: id}, nil }

func (c probedConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	if strings.HasPrefix(c.id, "frozen") || c.id == "far" {
		<-ctx.Done()
	}
	return ctx.Err()
}

func TestHedgingCallsTheNextNodeOnlyAfterAFailureOrAMissedHealthCheck(t *testing.T) {
	t.Parallel()
	const stall, timeout = 600 * time.Millisecond, 30 * time.Second
	for name, tc := range map[string]struct {
		ids     []string
		want    string
		err     error
		calls   int32
		elapsed time.Duration
	}{
		"healthy":              {ids: []string{"a", "b"}, want: "a", calls: 1},
		"busy":                 {ids: []string{"busy", "b"}, want: "busy", calls: 1, elapsed: 5 * time.Second},
		"failing":              {ids: []string{"fails", "b"}, want: "b", calls: 2},
		"frozen":               {ids: []string{"frozen", "b", "c"}, want: "b", calls: 2, elapsed: stall},
		"frozen, then failing": {ids: []string{"frozen", "fails", "c"}, want: "c", calls: 3, elapsed: stall},
		"far away":             {ids: []string{"far", "busy"}, want: "far", calls: 2, elapsed: time.Second},
		"final error":          {ids: []string{"frozen", "denies", "c"}, err: errDenied, calls: 2, elapsed: stall},
		"all frozen":           {ids: []string{"frozen1", "frozen2"}, err: context.DeadlineExceeded, calls: 2, elapsed: stall + timeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				delays := map[string]time.Duration{"busy": 5 * time.Second, "far": time.Second, "frozen": time.Hour}
				start := time.Now()
				got, err := fanout.Any(t.Context(), tc.ids, fanout.Call[string]{
					Conns: probedConn{}, Timeout: timeout, Hedge: true,
					Final: func(err error) bool { return errors.Is(err, errDenied) },
					Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (string, error) {
						calls.Add(1)
						err := errors.Join(work.Sleep(ctx, delays[strings.TrimRight(id, "12")]), map[string]error{"fails": errNoAddress, "denies": errDenied}[id])
						if err != nil {
							return "", err
						}
						return id, nil
					},
				})
				if got != tc.want || !errors.Is(err, tc.err) || calls.Load() != tc.calls || time.Since(start) != tc.elapsed {
					t.Errorf("got %q, %v after %d calls and %v, want %+v", got, err, calls.Load(), time.Since(start), tc)
				}
			})
		})
	}
}
