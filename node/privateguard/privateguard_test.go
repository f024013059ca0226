package privateguard_test

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/privateguard"
	"github.com/ringmod/ringmod/node/sourcecheck"
	"github.com/ringmod/ringmod/ring"
)

func TestAnotherNodesPatternBlocksUpstreamRequestsUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	server := upstreamtest.New(t, upstreamtest.Module{Path: "corp.example/m", Version: "v1.0.0"})
	client, err := upstream.New(upstream.Config{List: server.URL, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	guarded := &sourcecheck.Guarded{Source: client, Guard: privateguard.Guard{Private: privacy.New("")}}
	guarded.Guard.Private.Learn("corp.example")
	guarded.Guard.Private.SetReady()
	if err := upstream.RequestList(t.Context(), guarded, "corp.example/m", cacheapi.Options{}); !errors.Is(err, privacy.ErrOtherNode) || server.Count("/list") > 0 {
		t.Errorf("got %v and the requests %q", err, server.Requests())
	}
	guarded.Guard.Private.Learn("")
	if err := upstream.RequestList(t.Context(), guarded, "corp.example/m", cacheapi.Options{}); err != nil {
		t.Errorf("after the removal: %v", err)
	}
}

func TestOnlyRequestsThatNameNoModulePassBeforeThePatternsAreKnown(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g := privateguard.Guard{Private: privacy.New("")}
	for path, want := range map[string]error{"": nil, egress.PublicProbe: nil, egress.PrivateProbe: nil, privatePath: context.Canceled} {
		if err := g.Check(ctx, path); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", path, err, want)
		}
	}
}

// idleTransport is for a Membership that never runs.
type idleTransport struct{ member.Transport }

func (idleTransport) Addr() netip.AddrPort { return netip.MustParseAddrPort("127.0.0.1:1") }

// emptyIndex is the index of a new node or, with damage, one that was rebuilt.
type emptyIndex struct {
	table.DB

	damage table.Damage
}

func (emptyIndex) Get(_ string, keys ...string) ([][]byte, error) {
	return make([][]byte, len(keys)), nil
}
func (emptyIndex) Stats() table.Stats           { return table.Stats{} }
func (i emptyIndex) Damage(string) table.Damage { return i.damage }

func TestNodeWithoutPatternsWaitsForThemAndRefusesIfItHasLostThem(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		own, late string // late arrives during the check
		damage    table.Damage
		want      error
	}{
		"new node":                  {},
		"pattern arrives late":      {late: "corp.example", want: privacy.ErrOtherNode},
		"lost index":                {damage: 1, want: privacy.ErrOtherNode},
		"lost index, own patterns":  {damage: 1, own: "none"},
		"lost index, learned again": {damage: 1, late: "other.example"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, err := member.New(member.Config{Cluster: "test", Spec: ring.DefaultSpec(), Transport: idleTransport{}, Entry: ringtest.Node("n1", "eu")})
			if err != nil {
				t.Fatal(err)
			}
			private := privacy.New(tt.own)
			private.SetReady()
			state := clusterstate.Open(t.Context(), clusterstate.Config{Self: "n1", Tables: emptyIndex{damage: tt.damage}, Membership: m, Private: private})
			if tt.late != "" {
				time.AfterFunc(time.Second, func() { state.LearnFromGateway(tt.late) })
			}
			if err := (privateguard.Guard{Private: private, Patterns: state}).Check(t.Context(), privatePath); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}
