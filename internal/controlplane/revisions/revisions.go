// Package revisions stores and replicates the shared settings: the token file, rules and URLs that gateways share,
// and the keys for sign-in tokens. It decides which revisions are in force, what applies while they conflict, and when a
// member knows enough to serve. Its exchanges between nodes also carry the list of changes.
// Package settingsadmin creates revisions. docs/guides/access.md describes what operators can rely on.
//
// A change needs no majority, because an operator must be able to revoke a token on either side of a partition.
// Conflicting token files are intersected, because letting the later one win could restore a revoked token.
// Revisions have their own file, so that losing the index cannot leave gateways without access control, and nodes
// never accept them from a gateway.
package revisions

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	historyLength = 20   // revisions that a node keeps, unless more are in force
	maxReplaced   = 1024 // IDs that a revision names
)

type revision = ringmodv1.SettingsRevision

// History is a set of revisions, newest first. It is never modified.
type History []*revision

// with returns the union of h and more, without the replaced revisions after the first keep.
func (h History) with(more []*revision, keep int) History {
	all := slices.Clone(h)
	for _, r := range more {
		if !all.Has(r.GetId()) {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b *revision) int {
		return cmp.Or(cmp.Compare(b.GetNumber(), a.GetNumber()), b.GetTime().AsTime().Compare(a.GetTime().AsTime()), cmp.Compare(b.GetId(), a.GetId()))
	})
	var kept History
	for i, r := range all {
		if i < keep || !all.Replaces(r.GetId()) {
			kept = append(kept, r)
		}
	}
	return kept
}

// IDs returns the IDs of the revisions.
func (h History) IDs() []uint64 { return sliceutil.Map(h, (*revision).GetId) }

// Has reports whether h contains a revision.
func (h History) Has(id uint64) bool { return slices.Contains(h.IDs(), id) }

// Replaces reports whether h contains a successor of a revision.
func (h History) Replaces(id uint64) bool {
	return slices.ContainsFunc(h, func(r *revision) bool { return slices.Contains(r.GetReplaces(), id) })
}

// Includes reports whether h contains a revision or a successor of it.
func (h History) Includes(id uint64) bool { return h.Has(id) || h.Replaces(id) }

// Heads returns the revisions that no other replaces.
func (h History) Heads() History { return h.with(nil, 0) }

// Current returns the heads that differ in content.
func (h History) Current() (current History) {
	for _, r := range h.Heads() {
		if !slices.ContainsFunc(current, func(other *revision) bool { return SameContent(r, other) }) {
			current = append(current, r)
		}
	}
	return current
}

// IsRestored reports whether a revision in force came from a backup.
func (h History) IsRestored() bool { return len(h.restoredIDs()) > 0 }

func (h History) restoredIDs() []uint64 {
	return History(sliceutil.Filter(h.Current(), (*revision).GetRestored)).IDs()
}

// WithRestored returns h with the given revisions marked as restored. A copy that has outlived the nodes' disks
// is no more current than the backup, because its holder may have missed the revisions that were lost.
func (h History) WithRestored(ids []uint64) History {
	return sliceutil.Map(h, func(r *revision) *revision {
		if !r.GetRestored() && slices.Contains(ids, r.GetId()) {
			r = proto.CloneOf(r)
			r.Restored = true
		}
		return r
	})
}

// SameContent reports whether two revisions have the same effect.
func SameContent(a, b *revision) bool {
	return a.GetTokens() == b.GetTokens() && a.GetRules() == b.GetRules() && slices.Equal(a.GetUrls(), b.GetUrls())
}

// Next returns a revision with the content in force, which replaces those of h and the lost ones.
func (h History) Next(lost History) *revision {
	next := h.Effective()
	all := slices.Concat(h.Heads(), lost)
	next.Replaces = all.IDs()
	for _, p := range Parts() { // however old they are, so that a change of that part supersedes them
		if origin := p.origin(next); origin != 0 && !slices.Contains(next.GetReplaces(), origin) {
			next.Replaces = append(next.Replaces, origin)
		}
	}
	for i := range maxReplaced { // the nearest ancestors of each head come first
		for _, r := range all {
			if i < len(r.GetReplaces()) && !slices.Contains(next.GetReplaces(), r.GetReplaces()[i]) {
				next.Replaces = append(next.Replaces, r.GetReplaces()[i])
			}
		}
	}
	next.Replaces = next.GetReplaces()[:min(len(next.GetReplaces()), maxReplaced)]
	for _, r := range lost {
		next.Number = max(next.GetNumber(), r.GetNumber())
	}
	next.Number++
	next.Id = max(rand.Uint64(), 1)
	next.Time = timestamppb.Now()
	for _, p := range sliceutil.Filter(Parts(), h.Conflicts) {
		p.Set(next, p.Of(next))
	}
	return next
}
