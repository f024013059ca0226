package holdings

import (
	"context"
	"maps"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Quorum lets a cluster without an archive import while a minority of its nodes is down. An import reads the
// records of most nodes first, and is acknowledged once most have its hash. Two majorities share a node, so
// each import finds the content of every acknowledged one.
type Quorum struct {
	*Cluster

	Records *recordlog.Log
	// Member looks a node up in the member table, which drops a forgotten node before the view does.
	Member func(id string) (ring.Member, bool)
	// MayLackSeeds is false for a node that is known to have met all its seeds.
	MayLackSeeds func(ring.Member) bool
}

// Holdings is like Cluster.Holdings. With complete, which only imports set, it returns no error for unresponsive
// nodes if this node's records can stand in for their copies. The caller compares the file with those records.
func (q Quorum) Holdings(ctx context.Context, complete bool, files ...target.Target) (map[string][]*ringmodv1.Holding, error) {
	all, err := q.Cluster.Holdings(ctx, complete, files...)
	if !complete || q.Archives || q.JoinError() != nil {
		return all, err
	}
	others, responded := q.others(), slices.Collect(maps.Keys(all))
	silent := without(others, responded)
	if len(others) == 0 {
		return all, nil
	}
	if !isMajority(others, responded) {
		return all, noMajority(silent)
	}
	if seeds := q.unmetSeeds(ctx, responded); len(seeds) > 0 {
		return all, noMajority(seeds)
	}
	zip, _ := files[0].Sibling(target.Zip) // the files are valid
	mod, _ := files[0].Sibling(target.Mod)
	responded, importers := q.Records.AnnounceImport(ctx, responded, zip, mod)
	if len(silent) == 0 {
		return all, nil
	}
	if !isMajority(others, responded) {
		return all, noMajority(without(others, responded))
	}
	if i := slices.IndexFunc(silent, func(id string) bool { return slices.Contains(importers, id) }); i >= 0 {
		return all, &cacheapi.Error{Reason: cacheapi.Busy, Text: "node " + silent[i] + " began to import this version and does not respond: try again in a minute"}
	}
	if !q.recordsSuffice(ctx, zip, mod) {
		return all, err
	}
	return all, nil
}

// unmetSeeds returns the missing seeds of a node that has started the cluster and has not met most of them.
// The members may then be a minority, although only that node knows it.
func (q Quorum) unmetSeeds(ctx context.Context, ids []string) []string {
	ids = sliceutil.Filter(ids, func(id string) bool {
		node, _ := q.Member(id)
		return q.MayLackSeeds(node)
	})
	for _, result := range fanout.All(ctx, ids, fanout.Call[*ringmodv1.StatusResponse]{
		Conns: q.Conns, Timeout: completeHoldingsTimeout, Logger: q.Logger,
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Status, &ringmodv1.StatusRequest{Local: true}),
	}) {
		for _, m := range result.Value.GetMembers() {
			if r := m.GetReport(); r.GetJoinError() != "" && len(r.GetMissingSeeds()) > 0 {
				return r.GetMissingSeeds()
			}
		}
	}
	return nil
}

// recordsSuffice reports whether the records show the version's only content, or nothing shows that it has any.
func (q Quorum) recordsSuffice(ctx context.Context, zip, mod target.Target) bool {
	zips, zipErr := q.Records.Hashes(ctx, zip)
	mods, modErr := q.Records.Hashes(ctx, mod)
	disputed := len(zips) > 1 || len(mods) > 1
	if zipErr != nil || modErr != nil || disputed {
		return false
	}
	indexed, _ := q.Indexed(zip.Path) // it can name a fetched zip whose hash has not arrived
	return len(zips) == 1 || !slices.Contains(indexed, zip.Version) || q.WasPurged(zip)
}

// Confirm waits until most nodes have recorded the hash of the imported file t. If one of
// them knows another hash too, all must respond, because only the copies show which one applies.
func (q Quorum) Confirm(ctx context.Context, t target.Target, h1 string) error {
	others := q.others()
	if len(others) == 0 {
		return nil
	}
	var confirmed []string
	disputed := false
	for id, hashes := range q.Records.Share(ctx, sliceutil.Filter(others, q.Peers.Nodes.Usable), t, h1) {
		confirmed = append(confirmed, id)
		disputed = disputed || len(hashes) > 1
		allConfirmed := len(confirmed) == len(others)
		if allConfirmed || (!disputed && isMajority(others, confirmed)) {
			return nil
		}
	}
	if disputed {
		return mayConflict(without(others, confirmed))
	}
	return noMajority(without(others, confirmed))
}

func (q Quorum) others() []string {
	return sliceutil.Filter(peersync.IDs(q.Peers.Others()), func(id string) bool {
		_, ok := q.Member(id)
		return ok
	})
}

// isMajority reports whether this node and those of the others that responded are more than half of all nodes.
func isMajority(others, responded []string) bool {
	return 2*len(without(others, responded)) < len(others)+1
}

func without(ids, excluded []string) []string {
	return sliceutil.Filter(ids, func(id string) bool { return !slices.Contains(excluded, id) })
}

func noMajority(silent []string) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "more than half of the nodes must confirm this version's content: no confirmation from " +
		textfmt.List(silent) + "; start them, or remove lost ones with 'ringmod forget', and repeat the import"}
}
