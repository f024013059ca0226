package api

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestGapsHideVersionsOnlyIfTheyCoverAllReplicasOrTheArchive(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t, ringtest.Node("n1", "eu"), ringtest.Node("n2", "eu"), ringtest.Node("n3", "eu"), ringtest.Node("n4", "us"))
	down := func(id string) *ringmodv1.Gap {
		return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id}
	}
	old := func(id string) *ringmodv1.Gap {
		return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_OLD_RELEASE, Member: id}
	}
	for name, test := range map[string]struct {
		gaps []*ringmodv1.Gap
		want bool
	}{
		"none":           {nil, false},
		"one replica":    {[]*ringmodv1.Gap{down("n1"), old("gateway")}, false},
		"lost downloads": {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS}}, false},
		"one rebuilding": {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_INDEX, Member: "n1"}}, false},
		"both replicas":  {[]*ringmodv1.Gap{down("n1"), old("n2")}, true},
		"whole region":   {[]*ringmodv1.Gap{down("n4")}, true},
		"unnamed node":   {[]*ringmodv1.Gap{down("")}, true},
		"archive":        {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE}}, true},
	} {
		if got := mayHideVersions(view, test.gaps); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// twoPages is a node whose listing has two versions, and gaps on its first page.
type twoPages struct {
	grpc.ClientConnInterface

	gaps []*ringmodv1.Gap
}

func (n twoPages) Conn(string) (grpc.ClientConnInterface, error) { return n, nil }

func (n twoPages) Invoke(_ context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	if page, ok := reply.(*ringmodv1.ListVersionsResponse); ok {
		page.Versions = append(page.Versions, nil)
		if req.(*ringmodv1.ListVersionsRequest).GetPageToken() == "" {
			page.NextPageToken, page.Coverage = "next", coverage.New(n.gaps...)
		}
	}
	return nil
}

func TestStoredVersionsArePartialIfAnyPageHasAGap(t *testing.T) {
	t.Parallel()
	for want, gaps := range map[error][]*ringmodv1.Gap{nil: nil, coverage.ErrPartial: {{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: "n2"}}} {
		c := &Client{Nodes: func() []string { return []string{"n1"} }, Conns: twoPages{gaps: gaps}}
		if got, err := c.StoredVersions(t.Context(), func() *ring.View { return nil }, nil); len(got) != 2 || !errors.Is(err, want) {
			t.Errorf("got %d versions, %v, want 2, %v", len(got), err, want)
		}
	}
}
