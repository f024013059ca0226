package node_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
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
			Source: script, Hangs: hangsAfter(time.Now().Add(time.Second)), IndexedBelow: func(path string) bool { return path == "example.com/org" },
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

// throttledUpstream makes each request wait in a queue for the pause, as package hostlimit does.
type throttledUpstream struct {
	*scriptedUpstream

	pause atomic.Int64
}

func (u *throttledUpstream) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if pause, op := time.Duration(u.pause.Load()), queuing.From(ctx); pause > 0 {
		op.MarkThrottled("proxy.test")
		op.BeginWait()
		defer op.EndWait()
		if err := work.Sleep(ctx, pause); err != nil {
			return nil, err
		}
	}
	return u.scriptedUpstream.Fetch(ctx, t, v, o)
}

func TestRequestWaitsForAThrottledSourceOnlyIfNothingElseCanAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const saved, unknown = "example.com/a/@v/list", "example.com/b/@v/list"
		info := func(version string) string { return "example.com/org/@v/" + version + ".info" }
		source := &throttledUpstream{scriptedUpstream: newScripted(map[string]string{saved: "v1.0.0\n", unknown: "v1.0.0\n"})}
		var stored []string
		for version, requires := range map[string]string{"v1.0.0": "", "v1.1.0": "require example.com/org v1.1.0\n"} {
			nested := upstreamtest.Module{Path: "example.com/org/tool", Version: version, Files: map[string]string{"go.mod": "module example.com/org/tool\n" + requires}}
			name := nested.Path + "/@v/" + version + ".zip"
			source.bodies[name], _ = nested.File(".zip")
			stored = append(stored, name)
		}
		const major = "example.com/org/v2/@v/v2.0.0.zip"
		source.bodies[major], _ = upstreamtest.Module{Path: "example.com/org/v2", Version: "v2.0.0", Files: map[string]string{"go.mod": "module example.com/org/v2\n"}}.File(".zip")
		stored = append(stored, major)
		const own = "example.com/org/@v/v1.3.0.mod"
		source.bodies[own] = []byte("module example.com/org\n")
		n, _ := newNode(t, node.Config{
			Source: source, IndexedBelow: func(path string) bool { return path == "example.com/org" },
			ModulesBelow: func(string) []string { return []string{"example.com/org/tool"} },
		})
		get := func(name string) (waited bool, err error) {
			ctx, _ := queuing.Start(t.Context(), 1, nil)
			start := time.Now()
			_, _, err = read(ctx, n, cacheapi.Request{Target: target.MustParse(name), Mode: cacheapi.AllowFill})
			return time.Since(start) >= time.Minute, err
		}
		for _, name := range append(stored, saved) {
			if _, err := get(name); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Hour)
		source.pause.Store(int64(4 * time.Minute))
		for _, step := range []struct {
			name         string
			waits, fails bool
		}{
			{name: saved},
			{name: unknown, waits: true},
			{name: info("v1.0.0"), fails: true},              // a lookup for the nested module
			{name: info("v1.1.0"), waits: true, fails: true}, // which requires this version
			{name: info("v1.2.0"), waits: true, fails: true},
		} {
			if waited, err := get(step.name); waited != step.waits || (err != nil) != step.fails {
				t.Errorf("%+v: waited %v, and got %v", step, waited, err)
			}
		}
		if _, err := get(own); err != nil { // from now on, the path is known as a module
			t.Fatal(err)
		}
		if waited, _ := get(info("v2.0.0")); waited {
			t.Error("a lookup for the next major version waited")
		}
	})
}
