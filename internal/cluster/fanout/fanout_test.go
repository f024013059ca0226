package fanout_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
)

var (
	errNoAddress = errors.New("no address")
	errDenied    = errors.New("denied")
)

type conns struct{}

func (conns) Conn(id string) (grpc.ClientConnInterface, error) {
	if id == "unknown" {
		return nil, errNoAddress
	}
	return new(grpc.ClientConn), nil
}

// call returns a request to nodes that behave as their IDs say.
func call() fanout.Call[string] {
	return fanout.Call[string]{
		Conns: conns{}, Self: "self", Timeout: time.Second,
		Local: func(context.Context) (string, error) { return "local", nil },
		Final: func(err error) bool { return errors.Is(err, errDenied) },
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (string, error) {
			switch id {
			case "hung":
				<-ctx.Done()
				return "", ctx.Err()
			case "denies":
				return "", errDenied
			case "panics":
				panic(id)
			}
			return id, nil
		},
	}
}

func TestAnyFailsOverUntilANodeDecides(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		ids     []string
		want    string
		err     error
		elapsed time.Duration
	}{
		"no nodes":    {err: fanout.ErrNoNode},
		"first":       {ids: []string{"a", "b"}, want: "a"},
		"local":       {ids: []string{"self", "b"}, want: "local"},
		"failover":    {ids: []string{"unknown", "hung", "hung", "b"}, want: "b", elapsed: 2 * time.Second},
		"final error": {ids: []string{"denies", "b"}, err: errDenied},
		"last error":  {ids: []string{"hung", "unknown"}, err: errNoAddress, elapsed: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				got, err := fanout.Any(t.Context(), tc.ids, call())
				if got != tc.want || !errors.Is(err, tc.err) || time.Since(start) != tc.elapsed {
					t.Errorf("got %q, %v after %v, want %q, %v after %v", got, err, time.Since(start), tc.want, tc.err, tc.elapsed)
				}
			})
		})
	}
}

func TestAnyStopsWhenItsContextEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if got, err := fanout.Any(ctx, []string{"hung", "b"}, call()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %q, %v, want the context's error", got, err)
		}
	})
}

func TestAllReturnsAResultPerNodeWithinOneTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		got := fanout.All(t.Context(), []string{"hung", "a", "self", "unknown", "hung", "panics"}, call())
		want := []fanout.Result[string]{
			{ID: "hung", Err: context.DeadlineExceeded},
			{ID: "a", Value: "a"},
			{ID: "self", Value: "local"},
			{ID: "unknown", Err: errNoAddress},
			{ID: "hung", Err: context.DeadlineExceeded},
		}
		if !slices.Equal(got[:5], want) || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want %v after 1s", got[:5], time.Since(start), want)
		}
		if e, ok := errors.AsType[*cacheapi.Error](got[5].Err); !ok || e.Reason != cacheapi.Internal || e.Err.Error() != "panic: panics" {
			t.Errorf("the call that panicked returned %v", got[5].Err)
		}
	})
}

func TestLeavingAStreamCancelsTheOtherCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start, got := time.Now(), ""
		for r := range fanout.Stream(t.Context(), []string{"hung", "a"}, call()) {
			if got = r.ID; r.Err == nil {
				break
			}
		}
		if got != "a" || time.Since(start) != 0 {
			t.Errorf("got %q after %v, want a immediately", got, time.Since(start))
		}
	})
}

func TestAHungLocalCallTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, disk, start := call(), make(chan string), time.Now()
		defer close(disk)
		c.Local = func(context.Context) (string, error) { return <-disk, nil }
		got := fanout.All(t.Context(), []string{"self", "a"}, c)
		if got[0].Err == nil || got[1].Value != "a" || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want an error and a after 1s", got, time.Since(start))
		}
	})
}

func TestPanicsAreLoggedWithTheirStack(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"self", "panics"} {
		var log strings.Builder
		c := call()
		c.Timeout, c.Logger = time.Minute, slog.New(slog.NewTextHandler(&log, nil))
		c.Local = func(context.Context) (string, error) { panic("local") }
		_, err := fanout.Any(t.Context(), []string{id}, c)
		if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Internal || !strings.Contains(log.String(), "fanout_test.go") {
			t.Errorf("%s: got %v and log %q", id, err, &log)
		}
	}
}
