package daemon

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
)

func TestAnotherNodesPatternBlocksUpstreamRequestsUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	server := upstreamtest.New(t, upstreamtest.Module{Path: "corp.example/m", Version: "v1.0.0"})
	client, err := upstream.New(upstream.Config{List: server.URL, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	guarded := guardedUpstream{client, privacy.New(""), nil}
	guarded.private.Learn("corp.example")
	guarded.private.SetReady()
	if err := requestList(t.Context(), guarded, "corp.example/m"); !errors.Is(err, privacy.ErrOtherNode) || server.Count("/list") > 0 {
		t.Errorf("got %v and the requests %q", err, server.Requests())
	}
	guarded.private.Learn("")
	if err := requestList(t.Context(), guarded, "corp.example/m"); err != nil {
		t.Errorf("after the removal: %v", err)
	}
}

func TestChangedPatternsEvictOnlyTheReclassifiedResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		private, evicted := privacy.New("own.example"), map[string]int{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		before := private.Patterns()
		go func() {
			_ = dropReclassified(ctx, private, before, func(matches func(name string) bool) {
				for _, path := range []string{"own.example", "corp.example", "public.example"} {
					if list, _ := target.ForModule(path, target.List); matches(list.String()) {
						evicted[path]++
					}
				}
			})
		}()
		for _, patterns := range []string{"corp.example,own.example", ""} {
			private.Learn(patterns)
			synctest.Wait()
		}
		if len(evicted) != 1 || evicted["corp.example"] != 2 {
			t.Errorf("evicted %v", evicted)
		}
	})
}
