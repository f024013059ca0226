package admin_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestMemberReportIncludesDiskStreamAndReplicationStatistics(t *testing.T) {
	t.Parallel()
	c := newCluster(t, entry("a", "eu", ""))
	streams := &admin.Streams{}
	local := &admin.Local{
		Version: "v1.2.3", Started: time.Now().Add(-time.Hour), View: c.View, Streams: streams,
		Usage: func() store.Usage {
			u := store.Usage{Objects: 1, Bytes: 5, Taken: 5}
			u.Free, u.Quarantined, u.Limit, u.Configured = 1000, 3, 2000, 4000
			u.LastEvicted, u.Unused = time.Now(), time.Hour
			return u
		},
		Fills: func() int { return 2 }, Copies: fakeCopies{}, Compared: fakeComparer{}, Replicas: 3,
		Certificates: func() []*ringmodv1.CertificateStatus { return []*ringmodv1.CertificateStatus{{Use: "member"}} },
		Gateways:     func() []*ringmodv1.GatewayReport { return []*ringmodv1.GatewayReport{{Id: "g1"}} },
	}
	want := &ringmodv1.MemberReport{
		Version: "v1.2.3", DiskLimit: 2000, DiskConfigured: 4000, EvictedUnused: durationpb.New(time.Hour), DiskUsed: 5, DiskFree: 1000, Objects: 1, Streams: 1, Fills: 2, Quarantined: 3,
		Hints: 7, ReplicationLag: durationpb.New(time.Minute),
		PartitionsLacking: 4, BytesLacking: 100,
		ViewDigest: c.view.Digest(), ViewSeq: c.view.Seq(), Replicas: 3,
		Certificates: []*ringmodv1.CertificateStatus{{Use: "member"}}, Gateways: []*ringmodv1.GatewayReport{{Id: "g1"}},
	}
	intercept := func(method string, during func()) {
		info := &grpc.StreamServerInfo{FullMethod: method}
		_ = streams.Intercept(nil, nil, info, func(any, grpc.ServerStream) error {
			during()
			return context.Canceled
		})
	}
	check := func() {
		got := local.Report()
		if up := got.GetUptime().AsDuration(); up < time.Hour || up > 2*time.Hour {
			t.Errorf("uptime: got %v, want an hour", up)
		}
		if ago := time.Since(got.GetClock().AsTime()); ago < 0 || ago > time.Hour {
			t.Errorf("clock: got %v, want the current time", got.GetClock())
		}
		if got.Uptime, got.Clock = nil, nil; !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	intercept(ringmodv1.CacheService_Get_FullMethodName, func() {
		intercept(ringmodv1.ClusterService_WatchView_FullMethodName, check)
	})
	want.Streams = 0
	check()
}

type fakeCopies struct{}

func (fakeCopies) Hints() int         { return 7 }
func (fakeCopies) Lag() time.Duration { return time.Minute }

type fakeComparer struct{}

func (fakeComparer) Progress() (antientropy.Progress, bool) {
	return antientropy.Progress{Missing: 100, Total: 1000, Partitions: 4}, true
}

func TestMemberReportOmitsStatisticsWhoseSourceIsNil(t *testing.T) {
	t.Parallel()
	got := (&admin.Local{Version: "v1", Started: time.Now(), View: func() *ring.View { return nil }}).Report()
	got.Uptime, got.Clock = nil, nil
	if want := (&ringmodv1.MemberReport{Version: "v1"}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
