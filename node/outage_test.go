package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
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
