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

	"github.com/ringmod/ringmod/internal/fanout"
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
	cluster Cluster
	conns   fanout.Conns
	self    string
	dated   bool // requests carry the sender's clock

	failed map[string]bool
	err    error // the last failure of a node that implements the service
}

// send offers each delivery to its candidates until enough have stored it or none is left.
func (s *sender) send(ctx context.Context, deliveries []*delivery) {
	if s.failed == nil {
		s.failed = make(map[string]bool)
	}
	for ctx.Err() == nil {
		byNode := make(map[string][]*delivery)
		for _, d := range deliveries {
			for missing := d.want - d.stored; missing > 0 && len(d.candidates) > 0; d.candidates = d.candidates[1:] {
				if id := d.candidates[0]; !s.failed[id] && (id == s.self || s.cluster.Up(id)) {
					byNode[id] = append(byNode[id], d)
					missing--
				}
			}
		}
		if len(byNode) == 0 {
			return
		}
		results := fanout.All(ctx, slices.Sorted(maps.Keys(byNode)), fanout.Call[struct{}]{
			Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (struct{}, error) {
				return struct{}{}, s.sendTo(ctx, id, byNode[id])
			},
		})
		for _, r := range results {
			if r.Err == nil {
				for _, d := range byNode[r.ID] {
					d.stored++
				}
				continue
			}
			s.failed[r.ID] = true
			if status.Code(r.Err) != codes.Unimplemented {
				s.err = r.Err
			}
		}
	}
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
			if err := s.call(ctx, id, batch); err != nil {
				return err
			}
			batch, size = nil, 0
		}
	}
	if len(batch) == 0 {
		return nil
	}
	return s.call(ctx, id, batch)
}

func (s *sender) call(ctx context.Context, id string, batch []*ringmodv1.Download) error {
	req := &ringmodv1.RecordUsageRequest{Downloads: batch}
	if s.dated {
		req.SentUnix = time.Now().Unix()
	}
	call := fanout.Call[*ringmodv1.RecordUsageResponse]{
		Conns: s.conns, Timeout: sendTimeout,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.RecordUsageResponse, error) {
			return ringmodv1.NewUsageServiceClient(conn).RecordUsage(ctx, req)
		},
	}
	_, err := fanout.Any(ctx, []string{id}, call)
	if status.Code(err) == codes.InvalidArgument {
		return nil // the node stored the valid downloads, and a retry cannot fix the others
	}
	return err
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
