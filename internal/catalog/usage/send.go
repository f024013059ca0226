package usage

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	sendInterval = time.Second
	sendTimeout  = 3 * time.Second
	requestBytes = 64 << 10 // a request ends with the download that exceeds this size
)

// Cluster is a member's view of the other members.
type Cluster interface {
	View() *ring.View
	Up(id string) bool
}

// delivery is a group of downloads that must be stored on a number of nodes.
type delivery struct {
	downloads  []*ringmodv1.Download
	candidates []string // untried nodes, in order of preference
	want       int
	stored     int
}

// sender makes deliveries. It calls a failed node only once, so create one for each attempt.
type sender struct {
	cluster       Cluster
	conns         fanout.Conns
	self          string
	dated         bool // requests carry the sender's clock, so that nodes can correct the days of its records
	retry, resend bool // see RecordUsageRequest
	ledger        *ledger

	down   map[string]bool // nodes that were skipped
	failed map[string]bool
	err    error // the last failure of a node that implements the service
}

// send offers each delivery to its candidates until enough have stored it or none is left.
func (s *sender) send(ctx context.Context, deliveries []*delivery) {
	for ctx.Err() == nil {
		byNode := make(map[string][]*delivery)
		for _, d := range deliveries {
			for missing := d.want - d.stored; missing > 0 && len(d.candidates) > 0; d.candidates = d.candidates[1:] {
				if id := d.candidates[0]; s.usable(id) {
					byNode[id] = append(byNode[id], d)
					missing--
				}
			}
		}
		if len(byNode) == 0 {
			return
		}
		send := func(ctx context.Context, id string) error { return s.sendTo(ctx, id, byNode[id]) }
		for _, id := range s.each(ctx, slices.Collect(maps.Keys(byNode)), send) {
			for _, d := range byNode[id] {
				d.stored++
			}
		}
	}
}

// usable reports whether a node is up and has missed nothing that this sender has sent.
func (s *sender) usable(id string) bool {
	if s.failed == nil {
		s.failed, s.down = make(map[string]bool), make(map[string]bool)
	}
	if id != s.self && !s.cluster.Up(id) {
		s.down[id] = true
	}
	return !s.failed[id] && !s.down[id]
}

// each calls usable nodes concurrently, and returns those that succeeded.
func (s *sender) each(ctx context.Context, ids []string, call func(ctx context.Context, id string) error) (succeeded []string) {
	slices.Sort(ids)
	for _, r := range fanout.All(ctx, ids, fanout.Call[struct{}]{
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (struct{}, error) {
			return struct{}{}, call(ctx, id)
		},
	}) {
		if r.Err == nil {
			succeeded = append(succeeded, r.ID)
			continue
		}
		s.failed[r.ID] = true
		s.err = r.Err
	}
	return succeeded
}

// sendTo sends deliveries to one node, in requests of bounded size.
func (s *sender) sendTo(ctx context.Context, id string, deliveries []*delivery) error {
	var batch []*ringmodv1.Download
	size := 0
	for _, d := range deliveries {
		for _, download := range d.downloads {
			batch = append(batch, download)
			if size += proto.Size(download); size < requestBytes {
				continue
			}
			if err := s.call(ctx, id, batch, nil); err != nil {
				return err
			}
			batch, size = nil, 0
		}
	}
	if len(batch) == 0 {
		return nil
	}
	return s.call(ctx, id, batch, nil)
}

func (s *sender) call(ctx context.Context, id string, batch []*ringmodv1.Download, packedClaims []byte) error {
	req := &ringmodv1.RecordUsageRequest{Downloads: batch, Ledger: withClaims(s.ledger.get(), nil), Claims: packedClaims, Retry: s.retry}
	if packedClaims != nil {
		req.Sender, req.Resend = s.self, s.resend
	}
	if s.dated {
		req.SentUnix = time.Now().Unix()
	}
	resp, err := s.invoke(ctx, id, req)
	// A gateway that has sent no download has no reason to report the loss of the nodes' records.
	if len(batch) > 0 || packedClaims != nil {
		_ = s.ledger.merge(withClaims(resp.GetLedger(), nil)) // the next update tries again
	}
	if status.Code(err) == codes.InvalidArgument {
		return nil // the node stored the valid downloads, and a retry cannot fix the others
	}
	return err
}

func (s *sender) invoke(ctx context.Context, id string, req *ringmodv1.RecordUsageRequest) (*ringmodv1.RecordUsageResponse, error) {
	return fanout.Any(ctx, []string{id}, fanout.Call[*ringmodv1.RecordUsageResponse]{
		Conns: s.conns, Timeout: sendTimeout,
		Remote: fanout.Unary(ringmodv1.NewUsageServiceClient, ringmodv1.UsageServiceClient.RecordUsage, req),
	})
}

// appendRanks appends the nodes that rank for a partition in a region, unless ids has them.
func appendRanks(ids []string, t *ring.Table, region string, p ring.Partition) []string {
	for _, i := range t.Ranks(region, p) {
		if id := t.Member(i).ID; !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (r reader) proto() *ringmodv1.Reader {
	return &ringmodv1.Reader{Name: r.name, LastDay: r.last.time().Format(time.DateOnly)}
}
