package sourcecheck

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// pingersPerRegion is the number of nodes that ping a source for their region, in case one has a bad route.
	pingersPerRegion = 2
	pingCallTimeout  = outcomes.PingTimeout + time.Second
	// askTimeout allows for the pingers and then this node.
	askTimeout = 2*pingCallTimeout + time.Second
)

// Hangs finds out whether the first source of a module hangs for the whole cluster. All nodes ask the
// same few about a source, so only the first request waits for the result.
type Hangs struct {
	upstream *Guarded
	records  *outcomes.Table
	vcs      *direct.Direct // nil in a simulation
	peers    peersync.Cluster
	log      *slog.Logger

	proxies *outcomes.Watcher // as seen from this node
	cluster *outcomes.Watcher // caches the verdicts of the pingers
}

// NewHangs returns a Hangs. upstream must not have a Monitor.
func NewHangs(upstream *Guarded, records *outcomes.Table, vcs *direct.Direct, peers peersync.Cluster, log *slog.Logger) *Hangs {
	return &Hangs{
		upstream: upstream, records: records, vcs: vcs, peers: peers, log: log,
		proxies: outcomes.NewWatcher(records, outcomes.PingTimeout, outcomes.QuickPing, log),
		cluster: outcomes.NewWatcher(outcomes.NewTable(), askTimeout, askTimeout, log),
	}
}

// Run stops all pings when ctx ends.
func (h *Hangs) Run(ctx context.Context) error {
	<-ctx.Done()
	h.cluster.Stop()
	h.proxies.Stop()
	return nil
}

// probePaths has the module that stands for each kind of proxy.
var probePaths = map[egress.Source]string{egress.Public: egress.PublicProbe, egress.Private: egress.PrivateProbe}

func (h *Hangs) nameOf(ctx context.Context, path string) string {
	source := h.upstream.SourceOf(path)
	if probePaths[source] != "" || h.vcs == nil {
		return string(source)
	}
	return h.vcs.HostOf(ctx, path)
}

// Known reports whether the source of t is known to hang.
func (h *Hangs) Known(ctx context.Context, t target.Target) bool {
	return h.cluster.Any() && h.cluster.Known(h.nameOf(ctx, t.Path))
}

// Check is like Known, but pings the source if it has not just responded.
func (h *Hangs) Check(ctx context.Context, t target.Target) bool {
	source := h.upstream.SourceOf(t.Path)
	if time.Since(h.records.Of(string(source)).Reach().Responded) < hang.Suspicion {
		return h.Known(ctx, t)
	}
	name := h.nameOf(ctx, t.Path)
	configured := probePaths[source] != "" || h.upstream.Guard.Private.Contains(t.Path)
	return h.cluster.Check(ctx, name, configured, func(ctx context.Context) bool { return h.askNodes(ctx, name, t.Path) })
}

// askNodes reports whether a source hangs for all of its pingers that can fetch.
func (h *Hangs) askNodes(ctx context.Context, name, path string) bool {
	req := &ringmodv1.PingSourceRequest{Module: path}
	ping := fanout.Call[*ringmodv1.PingSourceResponse]{
		Conns: h.peers.Nodes, Self: h.peers.Self, Timeout: pingCallTimeout, Logger: h.log,
		Local: func(ctx context.Context) (*ringmodv1.PingSourceResponse, error) { return h.PingSource(ctx, req) },
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.PingSourceResponse, error) {
			if err := h.upstream.Guard.CheckNode.Run(ctx, id, path); err != nil {
				return nil, status.Error(codes.FailedPrecondition, err.Error())
			}
			return ringmodv1.NewSourceServiceClient(conn).PingSource(ctx, req)
		},
	}
	for _, ids := range [][]string{h.pingers(name), {h.peers.Self}} {
		hangs := false
		for result := range fanout.Stream(ctx, ids, ping) {
			switch code := status.Code(result.Err); {
			case result.Value.GetHangs():
				hangs = true
			case code == codes.FailedPrecondition:
			default: // that node may be able to fetch
				return false
			}
		}
		if hangs {
			return true
		}
	}
	return false
}

func (h *Hangs) pingers(name string) (ids []string) {
	table := h.peers.View().Current()
	for _, region := range table.Regions() {
		nodes := sliceutil.Filter(sliceutil.Map(table.Ranks(region, ring.OfModule(name)), table.Member), func(m ring.Member) bool {
			if m.ID == h.peers.Self {
				return true
			}
			fetchesForRegion := region == h.peers.Region || m.Fetch() != ring.FetchLocal
			return h.peers.Nodes.Usable(m.ID) && fetchesForRegion
		})
		ids = append(ids, peersync.IDs(nodes[:min(len(nodes), pingersPerRegion)])...)
	}
	return ids
}

// PingSource implements the method of SourceService.
func (h *Hangs) PingSource(ctx context.Context, req *ringmodv1.PingSourceRequest) (*ringmodv1.PingSourceResponse, error) {
	path := req.GetModule()
	if _, err := target.ForModule(path, target.List); err != nil {
		return nil, status.Error(codes.InvalidArgument, "invalid module path")
	}
	if h.upstream.Offline() || h.upstream.check(ctx, path) != nil {
		return nil, status.Error(codes.FailedPrecondition, "this node does not fetch the module")
	}
	return &ringmodv1.PingSourceResponse{Hangs: h.hangsHere(ctx, path), Timeout: durationpb.New(outcomes.PingTimeout)}, nil
}

func (h *Hangs) hangsHere(ctx context.Context, path string) bool {
	source := h.upstream.SourceOf(path)
	probePath := probePaths[source]
	if probePath == "" {
		return h.vcs != nil && h.vcs.Hangs(ctx, path)
	}
	return h.proxies.Check(ctx, string(source), true, func(ctx context.Context) bool {
		// In a list such as A|B, the timeout of A does not matter if B responds.
		e := cacheapi.Details(upstream.RequestList(ctx, h.upstream, probePath, cacheapi.Options{Purpose: purpose.Probe}))
		return e.Reason == cacheapi.Slow && !e.PartlyAbsent
	})
}
