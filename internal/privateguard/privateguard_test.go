package privateguard_test

import (
	"errors"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/privateguard"
	"github.com/ringmod/ringmod/internal/source"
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
	guarded := &source.Guarded{Upstream: client, Guard: privateguard.Guard{Private: privacy.New("")}}
	guarded.Guard.Private.Learn("corp.example")
	guarded.Guard.Private.SetReady()
	if err := source.RequestList(t.Context(), guarded, "corp.example/m", call.Options{}); !errors.Is(err, privacy.ErrOtherNode) || server.Count("/list") > 0 {
		t.Errorf("got %v and the requests %q", err, server.Requests())
	}
	guarded.Guard.Private.Learn("")
	if err := source.RequestList(t.Context(), guarded, "corp.example/m", call.Options{}); err != nil {
		t.Errorf("after the removal: %v", err)
	}
}
