package clusterstate

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (g *testGateway) Usable(string) bool { return true }

func (g *testGateway) Conn(id string) (grpc.ClientConnInterface, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.settings[id] == nil {
		return nil, errors.New("down")
	}
	msg := proto.CloneOf(g.settings[id])
	if msg.GetView() == nil {
		msg.View = &ringmodv1.View{Cluster: g.cfg.Cluster}
	}
	return fakeWatch{msg: msg}, nil
}

// fakeWatch is a connection whose streams return msg.
type fakeWatch struct {
	grpc.ClientConnInterface
	grpc.ClientStream

	msg *message
}

func (w fakeWatch) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return w, nil
}

func (fakeWatch) SendMsg(any) error { return nil }
func (fakeWatch) CloseSend() error  { return nil }

func (w fakeWatch) RecvMsg(to any) error {
	msg, _ := to.(proto.Message)
	proto.Merge(msg, w.msg)
	return nil
}

func TestPatternAppliesUntilEveryNodeHasDroppedIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		g := start(t, cfg)
		g.setNode(1, ring.Active, &message{})
		g.setNode(2, ring.Active, &message{Private: "corp.example.com", Archive: true})
		for _, settings := range []*message{nil, {View: &ringmodv1.View{Cluster: "other"}}, {}} {
			g.receive(&message{}) // it follows n1
			time.Sleep(time.Hour)
			g.wantPrivate("corp.example.com")
			if restarted := start(t, cfg); restarted.State.cfg.Private.Learned() != "corp.example.com" || !restarted.Archive() {
				t.Errorf("after a restart: %+v", restarted.State.settings.Load())
			}
			g.setNode(2, ring.Active, settings)
		}
		g.wantPrivate("")
		start(t, cfg).wantPrivate("")
	})
}

func TestPatternOfARemovedNodeIsDropped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		g := start(t, cfg)
		g.setNode(1, ring.Active, &message{})
		g.setNode(2, ring.Active, &message{Private: "corp.example.com"})
		g.receive(&message{})
		g.setNode(2, ring.Forgotten, nil)
		g.wantPrivate("")
	})
}

func TestNodeThatKnowsOnlyItselfDoesNotDropSavedPatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		saved(t, cfg)
		g := start(t, cfg)
		g.setNode(2, ring.Active, &message{})
		g.receive(&message{})
		time.Sleep(discoveryTime - time.Minute)
		g.wantPrivate("corp.example.com")
		time.Sleep(2 * time.Minute)
		g.wantPrivate("")
	})
}

func TestNodeGuardsAModuleOnlyIfItsCurrentProcessHasThePattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := start(t, Config{})
		for _, tt := range []struct {
			settings             *message
			guards, mayLackSeeds bool
		}{
			{&message{Private: "corp.example.com", ChecksPrivate: true}, true, false},
			{nil, false, true},
			{&message{LearnedPrivate: "corp.example.com", ChecksPrivate: true, Incomplete: true}, false, true},
		} {
			g.setNode(1, ring.Active, tt.settings)
			node := g.Members()[0].Entry
			if guards, lacks := g.Guards(node, "corp.example.com/m"), g.MayLackSeeds(node); guards != tt.guards || lacks != tt.mayLackSeeds {
				t.Errorf("%v: Guards = %v, MayLackSeeds = %v", tt.settings, guards, lacks)
			}
		}
	})
}

func TestNodeThatMayNotKnowItsClusterCannotEndAPattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := start(t, Config{})
		g.setNode(1, ring.Active, &message{Private: "corp.example.com"})
		g.receive(&message{Uninformed: true})
		g.wantKnown(false)
		g.receive(&message{Uninformed: true, Private: "none"})
		g.wantKnown(true)
		g.receive(&message{})
		g.setNode(1, ring.Joining, &message{})
		g.setNode(1, ring.Active, &message{Uninformed: true})
		g.setNode(1, ring.Active, &message{Incomplete: true})
		g.setNode(2, ring.Active, &message{})
		if !g.cfg.Private.Contains("corp.example.com") {
			t.Error("the pattern was dropped")
		}
		g.mu.Lock()
		g.settings["n1"] = &message{} // the same process has met its seeds
		g.mu.Unlock()
		time.Sleep(2 * surveyEvery)
		g.wantPrivate("")
	})
}

func TestDownNodesAreReportedIfOnlyTheyMayHaveAPattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := start(t, Config{})
		for n, settings := range []*message{{Private: "a.example"}, nil, {Private: "a.example"}, {Private: "b.example"}, nil} {
			g.setNode(n, ring.Active, settings)
		}
		g.setNode(5, ring.Forgotten, nil)
		members := g.Members()
		for n := range members {
			members[n].Up = n < 2
		}
		if got, want := g.OnlyOn(members), []string{"n3", "n4"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
