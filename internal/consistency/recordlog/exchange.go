package recordlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	memberInterval  = time.Second
	compareInterval = 15 * time.Second
	callTimeout     = 1500 * time.Millisecond
	pullTimeout     = 4 * time.Second
	// scanWait is how long a pull waits for the other node to read its stored lookups.
	scanWait = 2 * time.Second
	// maxStatements is the approximate size of a message between nodes.
	maxStatements = 2000
	// latestPoints is the number of observations in the response to a push.
	latestPoints = 16
)

// errPostponed keeps an unresponsive node from delaying the first pulls, for which requests wait.
var errPostponed = errors.New("the first pulls have not finished")

type syncResult = fanout.Result[*ringmodv1.SyncAgesResponse]

// SyncAges implements ringmodv1.AgeServiceServer.
func (l *Log) SyncAges(ctx context.Context, req *ringmodv1.SyncAgesRequest) (*ringmodv1.SyncAgesResponse, error) {
	pull := len(req.GetDigests()) > 0
	summary := len(req.GetDigests()) == 1
	invalidDigests := pull && !summary && len(req.GetDigests()) != buckets
	if invalidDigests || len(req.GetVersions()) > MaxVersions {
		return nil, status.Error(codes.InvalidArgument, "invalid digests, or too many versions")
	}
	l.active.Open()
	if err := l.loaded.Wait(ctx); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	l.receive(req.GetEvidence(), req.GetUsed())
	if pull {
		work.AwaitFor(ctx, l.scanned.Opened(), scanWait) // a slower scan is pushed when it ends
	}
	versions := decodeKeys(req.GetModule(), req.GetVersions())
	if len(versions) > 0 && l.greeted.Wait(ctx) != nil { // storage times need the correction of the clock
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	stored := l.storedZips(versions)
	earlier, err := l.serveImport(ctx, req, versions)
	if err != nil {
		return nil, wire.Status(err)
	}

	var (
		e    evidence
		next uint32
	)
	switch {
	case summary:
		next, err = l.compareSummary(req.GetDigests()[0])
	case pull:
		e, next, err = l.differing(digest(req.GetDigests()), req.GetFirstBucket())
	case len(versions) > 0:
		var rows []Row
		rows, err = l.sightings.get(versions)
		e.sightings = slices.Concat(rows...)
	default:
		// The caller may have dated a version that this node saw a moment earlier.
		e = l.trees().observations(func(t timeline) timeline { return t[max(0, len(t)-latestPoints):] })
	}
	if err != nil {
		return nil, wire.Status(err)
	}
	return &ringmodv1.SyncAgesResponse{
		Evidence: e.proto(), Used: l.inUse(), NextBucket: next, Stored: stored.proto().GetSightings(), Now: timestamppb.New(l.cfg.Now()),
		EarlierImporters: earlier,
	}, nil
}

// exchange is like send, but returns only the successful results.
func (l *Log) exchange(ctx context.Context, ids []string, timeout time.Duration, req *ringmodv1.SyncAgesRequest) []syncResult {
	return slices.DeleteFunc(l.send(ctx, ids, timeout, req), func(r syncResult) bool { return r.Err != nil })
}

// send sends req to nodes and merges their responses. It returns a result for each node.
func (l *Log) send(ctx context.Context, ids []string, timeout time.Duration, req *ringmodv1.SyncAgesRequest) []syncResult {
	req.Used = l.inUse()
	results := fanout.All(ctx, ids, fanout.Call[*ringmodv1.SyncAgesResponse]{
		Conns: l.cfg.Peers.Nodes, Timeout: timeout, Logger: l.cfg.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.SyncAgesResponse, error) {
			resp, err := ringmodv1.NewAgeServiceClient(conn).SyncAges(ctx, req)
			if resp.GetNow().IsValid() {
				l.clock.note(id, resp.GetNow().AsTime())
			}
			return resp, err
		},
	})
	for _, r := range results {
		if r.Err == nil {
			l.receive(r.Value.GetEvidence(), r.Value.GetUsed())
		}
	}
	return results
}

func idsOf(results []syncResult) []string {
	return sliceutil.Map(results, func(r syncResult) string { return r.ID })
}

// push sends e to all nodes. A node that misses it finds it in a later comparison.
func (l *Log) push(ctx context.Context, e evidence) {
	ids := l.cfg.Peers.UsableIDs()
	send := func(part evidence) {
		ids = idsOf(l.exchange(ctx, ids, callTimeout, &ringmodv1.SyncAgesRequest{Evidence: part.proto()}))
	}
	for part := range slices.Chunk(e.trees, maxStatements) {
		send(evidence{trees: part})
	}
	for part := range slices.Chunk(e.sightings, maxStatements) {
		send(evidence{sightings: part})
	}
}

// replicate pulls from each node that has come up, and regularly from a random one.
func (l *Log) replicate(ctx context.Context) {
	// An empty request starts the collection of evidence on the nodes and reads their clocks.
	sources := idsOf(l.exchange(ctx, l.cfg.Peers.UsableIDs(), callTimeout, &ringmodv1.SyncAgesRequest{}))
	l.greeted.Open()
	if !l.restored {
		l.scanLookups(ctx)
	}
	if ctx.Err() != nil {
		return
	}
	l.scanned.Open()
	if len(sources) == 0 {
		l.ready.Open()
		l.caughtUp.Open()
	}
	// The loop skips a source that has gone down since.
	defer time.AfterFunc(time.Duration(len(sources))*pullTimeout, l.ready.Open).Stop()
	compared := make(map[string]time.Time) // when a thorough pull last had to read a node's whole file
	passes := task.Periodic(ctx, "record-sync")
	// Pulls run one at a time, so that each transfers only what the previous ones did not.
	l.cfg.Peers.Run(ctx, peersync.Loop{Retry: memberInterval, Sample: compareInterval, Parallel: 1, Exchange: func(ctx context.Context, peer ring.Member) error {
		if !l.ready.IsOpen() && !slices.Contains(sources, peer.ID) {
			return errPostponed
		}
		if thorough := time.Since(compared[peer.ID]) >= thoroughInterval; l.pull(ctx, peer.ID, thorough, passes) && thorough {
			compared[peer.ID] = time.Now()
		}
		if sources = slices.DeleteFunc(sources, func(id string) bool { return id == peer.ID || !l.cfg.Peers.Nodes.Usable(id) }); len(sources) == 0 {
			l.ready.Open()
			l.caughtUp.Open()
		}
		return nil // a later sample makes up for a failure
	}})
}
