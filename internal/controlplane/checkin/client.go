package checkin

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Client checks a gateway in with every node.
type Client struct {
	About    *ringmodv1.GatewayReport // identifies the process
	Started  time.Time
	Peers    peersync.Cluster
	Purges   *purge.Follower
	Settings *revisions.Store
	// Private returns the nodes' private patterns, or nil if the gateway does not know them.
	Private func() *string
	// CacheID identifies the disk cache. It is nil without one.
	CacheID func() uint64
	// ReportOutdated is notified when settings arrive, and when a node may have lost the gateway's report in a restart.
	ReportOutdated work.Signal

	confirming singleflight.Group
	knownNodes atomic.Pointer[[]string] // see CheckInRequest.known_nodes
}

// RequestConfirmation keeps trying a node for longer than a connection waits before it reconnects.
const confirmationTimeout, confirmationRetry = 5 * time.Second, 250 * time.Millisecond

// Run keeps a stream to each usable node until ctx ends.
func (c *Client) Run(ctx context.Context) error {
	c.Peers.Run(ctx, peersync.Loop{Retry: time.Second, Exchange: func(ctx context.Context, peer ring.Member) error {
		conn, err := c.Peers.Nodes.Conn(peer.ID)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		isFrequent := func() bool { return slices.Index(c.Peers.UsableIDs(), peer.ID) < frequentNodes }
		frequent := isFrequent()
		go func() { // a change takes a new stream
			for work.Sleep(ctx, presence.Heartbeat) == nil {
				if isFrequent() != frequent {
					cancel()
				}
			}
		}()
		return c.checkIn(ctx, conn, peer.ID, frequent, c.record)
	}})
	return nil
}

// RequestConfirmation implements revisions.Config.RequestConfirmation, for a gateway whose heartbeats have not renewed
// its settings. Like a request for a module, it also tries the nodes that appear to be down. Concurrent calls share the work.
func (c *Client) RequestConfirmation(ctx context.Context) {
	work.Await(ctx, c.confirming.DoChan("", func() (any, error) {
		call := fanout.Call[struct{}]{Conns: c.Peers.Nodes, Timeout: confirmationTimeout}
		call.Remote = func(ctx context.Context, conn grpc.ClientConnInterface, node string) (struct{}, error) {
			err := c.fetchSettings(ctx, conn, node)
			for status.Code(err) == codes.Unavailable && work.Sleep(ctx, confirmationRetry) == nil {
				err = c.fetchSettings(ctx, conn, node)
			}
			return struct{}{}, err
		}
		for range fanout.Stream(context.WithoutCancel(ctx), peersync.IDs(c.Peers.Others()), call) {
			if c.Settings.IsConfirmed(time.Now()) {
				break
			}
		}
		return struct{}{}, nil
	}))
}

// fetchSettings checks in with a node only until it has sent its settings.
func (c *Client) fetchSettings(ctx context.Context, conn grpc.ClientConnInterface, node string) error {
	stream, err := ringmodv1.NewGatewayServiceClient(conn).CheckIn(ctx)
	for more := true; more && err == nil; {
		var resp *ringmodv1.CheckInResponse
		resp, err = c.exchange(ctx, stream, node, &ringmodv1.CheckInRequest{Run: c.record()})
		more = len(resp.GetSettings().GetRevisions()) > 0 && !resp.GetSettings().GetComplete()
	}
	return err
}

// exchange sends one request, and applies the settings in its response.
func (c *Client) exchange(
	ctx context.Context, stream ringmodv1.GatewayService_CheckInClient, node string, req *ringmodv1.CheckInRequest,
) (*ringmodv1.CheckInResponse, error) {
	requested := time.Now()
	_ = stream.Send(req) // Recv returns the cause of a failure
	resp, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	c.Settings.Receive(ctx, node, resp.GetSettings())
	c.Settings.Confirm(requested, resp.GetSettings())
	if resp.GetSettings().GetComplete() {
		c.knownNodes.Store(new(peersync.IDs(c.Peers.Others())))
	}
	if len(resp.GetSettings().GetRevisions()) > 0 {
		c.ReportOutdated.Notify()
	}
	return resp, nil
}

// Stop tells the nodes that the gateway stops on purpose. If released is set, they stop expecting its disk cache to return.
func (c *Client) Stop(ctx context.Context, released bool) {
	last := c.record()
	last.Stopped, last.DiskCache = true, last.GetDiskCache() && !released
	fanout.All(ctx, c.Peers.UsableIDs(), fanout.Call[struct{}]{
		Conns: c.Peers.Nodes, Timeout: time.Second,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (struct{}, error) {
			return struct{}{}, c.checkIn(ctx, conn, id, true, func() *ringmodv1.GatewayRun { return last })
		},
	})
}

func (c *Client) record() *ringmodv1.GatewayRun {
	run := &ringmodv1.GatewayRun{
		BootId: c.About.GetBootId(), Id: c.About.GetId(), Region: c.About.GetRegion(), Host: c.About.GetHost(), Address: c.About.GetAddress(),
		Uptime: durationpb.New(time.Since(c.Started)), DiskCache: c.About.GetDiskCache() != nil, Settings: c.Settings.Summary(),
	}
	if c.CacheID != nil {
		run.CacheId = c.CacheID()
	}
	return run
}

// checkIn runs one stream until it ends or the node misses a heartbeat.
func (c *Client) checkIn(ctx context.Context, conn grpc.ClientConnInterface, node string, frequent bool, record func() *ringmodv1.GatewayRun) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(heartbeatOf(frequent)+presence.Heartbeat, cancel)
	defer watchdog.Stop()
	stream, err := ringmodv1.NewGatewayServiceClient(conn).CheckIn(ctx)
	if err != nil {
		return err
	}
	var batch, rest []*ringmodv1.Tombstone
	for first := true; ; first = false {
		req := &ringmodv1.CheckInRequest{
			Run: record(), PurgeDigest: c.Purges.Set.Digest(), PermanentDigest: new(c.Purges.Set.PermanentDigest()),
			Tombstones: batch, Private: c.Private(), Frequent: frequent,
		}
		if known := c.knownNodes.Load(); first && known != nil {
			req.KnownNodes = *known
		}
		resp, err := c.exchange(ctx, stream, node, req)
		if err != nil {
			return err
		}
		watchdog.Reset(heartbeatOf(frequent) + presence.Heartbeat)
		if first {
			c.ReportOutdated.Notify()
		}
		if len(resp.GetTombstones()) > 0 {
			c.Purges.Take(ctx, resp.GetTombstones())
		}
		if resp.GetSendTombstones() && len(batch) < batchSize {
			rest, _ = c.Purges.Set.News(0)
			rest = slices.DeleteFunc(rest, func(t *ringmodv1.Tombstone) bool { return !t.GetPermanent() })
		}
		n := min(batchSize, len(rest))
		batch, rest = rest[:n], rest[n:]
	}
}
