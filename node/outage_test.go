package node_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/upstream"
)

// hangsAfter reports every source as hanging from a time on.
type hangsAfter time.Time

func (h hangsAfter) Known(context.Context, target.Target) bool { return time.Now().After(time.Time(h)) }

func (h hangsAfter) Check(ctx context.Context, t target.Target) bool { return h.Known(ctx, t) }

func (hangsAfter) ServedStale(target.Target) {}

func TestRequestsThatACommandCanDoWithoutDoNotOutwaitAHangingSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		script := newScripted(map[string]string{})
		script.delay = time.Minute // and then it returns 404
		n, _ := newNode(t, node.Config{
			Upstream: script, Hangs: hangsAfter(time.Now().Add(time.Second)), IndexedBelow: func(path string) bool { return path == "example.com/org" },
		})
		for _, step := range []struct {
			name string
			mode cacheapi.Mode
			want cacheapi.Reason
		}{
			{"example.com/org/@v/v1.0.0.info", cacheapi.AllowFill, cacheapi.Slow},
			{"example.com/org/@v/v1.0.0.info", cacheapi.OnlyIfCached, cacheapi.NotCached}, // while that fill is still running
			{"example.com/replaced/@v/list", cacheapi.AllowFill, cacheapi.Slow},
		} {
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(step.name), Mode: step.mode}); cacheapi.ReasonOf(err) != step.want {
				t.Errorf("%s in mode %v: got %v, want reason %v", step.name, step.mode, err, step.want)
			}
		}
	})
}

// throttledUpstream makes each request wait in a queue for the pause, as package polite does.
type throttledUpstream struct {
	*scriptedUpstream

	pause atomic.Int64
}

func (u *throttledUpstream) Fetch(ctx context.Context, t target.Target, v upstream.Validators) (*upstream.Response, error) {
	if pause, op := time.Duration(u.pause.Load()), queuing.From(ctx); pause > 0 {
		op.MarkThrottled("proxy.test")
		op.BeginWait()
		defer op.EndWait()
		if err := work.Sleep(ctx, pause); err != nil {
			return nil, err
		}
	}
	return u.scriptedUpstream.Fetch(ctx, t, v)
}

func TestRequestWaitsForAThrottledSourceOnlyIfNothingElseCanAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const saved, unknown, lookup, parent = "example.com/a/@v/list", "example.com/b/@v/list", "example.com/org/@v/v1.0.0.info", "example.com/org/@v/v1.1.0.info"
		source := &throttledUpstream{scriptedUpstream: newScripted(map[string]string{
			saved: "v1.0.0\n", unknown: "v1.0.0\n", parent: `{"Version":"v1.1.0","Time":"2024-01-01T00:00:00Z"}`,
		})}
		n, _ := newNode(t, node.Config{Upstream: source, IndexedBelow: func(path string) bool { return path == "example.com/org" }})
		get := func(name string) (waited bool, err error) {
			ctx, _ := queuing.Start(t.Context(), 1, nil)
			start := time.Now()
			_, _, err = read(ctx, n, cacheapi.Request{Target: target.MustParse(name), Mode: cacheapi.AllowFill})
			return time.Since(start) >= time.Minute, err
		}
		_, _ = get(saved)
		_, _ = get(lookup)
		time.Sleep(time.Hour)
		source.pause.Store(int64(4 * time.Minute))
		for _, step := range []struct {
			name         string
			waits, fails bool
		}{{name: saved}, {name: unknown, waits: true}, {name: lookup, fails: true}, {name: parent, waits: true}} {
			if waited, err := get(step.name); waited != step.waits || (err != nil) != step.fails {
				t.Errorf("%+v: waited %v, and got %v", step, waited, err)
			}
		}
	})
}
