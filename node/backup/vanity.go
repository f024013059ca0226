package backup

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	vanityInterval = 30 * time.Second
	// vanityOverlap covers the time between writing a record's file and giving it its name.
	vanityOverlap = time.Minute
)

// ShareVanity sends new and changed vanity records to the other nodes, so that they outlive this one. A node
// that has restarted may have lost its disk, and gets all of them.
func (s *Service) ShareVanity(ctx context.Context) error {
	type progress struct {
		boot  string
		since time.Time
	}
	var mu sync.Mutex
	sent := map[string]progress{}
	exchange := func(ctx context.Context, peer ring.Member) error {
		mu.Lock()
		last, next := sent[peer.ID], progress{peer.Boot, time.Now().Add(-vanityOverlap)}
		mu.Unlock()
		if last.boot != peer.Boot {
			last.since = time.Time{}
		}
		err := s.Vanity.Export(last.since, func(p *ringmodv1.PlaceResponse) error {
			return callAll(ctx, s.Conns, []string{peer.ID}, func(ctx context.Context, conn grpc.ClientConnInterface) error {
				return storeOn(ctx, conn, &ringmodv1.BackupResponse{Vanity: p})
			})[0].Err
		})
		if err == nil {
			mu.Lock()
			sent[peer.ID] = next
			mu.Unlock()
		}
		return err
	}
	s.Peers.Run(ctx, peersync.Loop{Task: "vanity-sync", Exchange: exchange, Retry: vanityInterval / 3, Interval: vanityInterval, Parallel: 1})
	return nil
}
