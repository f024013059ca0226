package admincmd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// partialAdmin is an admin service whose listings are empty and have one gap.
type partialAdmin struct {
	failingPreview

	reason ringmodv1.GapReason
}

func (p *partialAdmin) coverage() *ringmodv1.Coverage {
	return coverage.New(&ringmodv1.Gap{Reason: p.reason})
}

func (p *partialAdmin) Held(context.Context, *ringmodv1.HeldRequest) (*ringmodv1.HeldResponse, error) {
	return &ringmodv1.HeldResponse{Coverage: p.coverage()}, nil
}

func (p *partialAdmin) Explain(context.Context, *ringmodv1.ExplainRequest) (*ringmodv1.ExplainResponse, error) {
	return &ringmodv1.ExplainResponse{Coverage: p.coverage()}, nil
}

func (p *partialAdmin) Purges(_ *ringmodv1.PurgesRequest, stream grpc.ServerStreamingServer[ringmodv1.PurgesResponse]) error {
	return stream.Send(&ringmodv1.PurgesResponse{Coverage: p.coverage()})
}

func TestListingsWithAGapFail(t *testing.T) {
	t.Parallel()
	c, n := clientOf(t, &partialAdmin{reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE}), modname.Name{Path: "example.com/m"}
	for name, err := range map[string]error{
		"explain":         c.Explain(t.Context(), n),
		"purge --list":    c.Purges(t.Context(), nil),
		"purge --dry-run": c.Purge(t.Context(), n, PurgeOptions{DryRun: true}),
	} {
		if !errors.Is(err, coverage.ErrPartial) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestInteractivePurgeNeedsTheArchiveButNotEveryNode(t *testing.T) {
	t.Parallel()
	for reason, want := range map[ringmodv1.GapReason]bool{ringmodv1.GapReason_GAP_REASON_ARCHIVE: false, ringmodv1.GapReason_GAP_REASON_UNREACHABLE: true} {
		admin := &partialAdmin{reason: reason}
		err := clientOf(t, admin).Purge(t.Context(), modname.Name{Path: "example.com/m"}, PurgeOptions{Confirm: strings.NewReader("")})
		if admin.purged.Load() != want || (err == nil) != want {
			t.Errorf("%v: purged = %t, error %v", reason, admin.purged.Load(), err)
		}
	}
}
