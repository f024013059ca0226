package daily

import (
	"context"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// link connects to one Keeper, and counts the records that cross it.
type link struct {
	grpc.ClientConnInterface

	to      *Keeper
	records int
}

func (l *link) Conn(string) (grpc.ClientConnInterface, error) { return l, nil }

func (*link) Usable(string) bool { return true }

func (l *link) Invoke(ctx context.Context, _ string, args, reply any, _ ...grpc.CallOption) error {
	req := args.(*ringmodv1.SyncDailyRequest)
	resp, err := l.to.SyncDaily(ctx, req)
	if max(proto.Size(req), proto.Size(resp)) > batchBytes+4096 {
		return status.Error(codes.ResourceExhausted, "the message is too large")
	}
	l.records += len(req.GetRecords()) + len(resp.GetRecords())
	proto.Merge(reply.(proto.Message), resp)
	return err
}

func TestExchangeSendsALongHistoryInPartsAndThenOnlyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, meter := open("a", new(tabletest.DB))
		b, _ := open("b", new(tabletest.DB))
		wire := &link{to: b}
		a.cfg.Peers.Nodes = wire
		records := history(2, 8)
		a.add(records[:len(records)/2]...)
		b.add(records[len(records)/2:]...)
		exchange := func(want int) {
			t.Helper()
			wire.records = 0
			if err := a.exchange(t.Context(), ring.Member{ID: "b"}); err != nil || wire.records != want || a.current().digest() != b.current().digest() {
				t.Errorf("sent %d records (%v), want %d and equal books", wire.records, err, want)
			}
		}
		exchange(len(records) + 2) // today's traffic and sample go both ways
		exchange(0)
		meter.AddUpstream(1)
		a.Collect()
		exchange(2)
	})
}
