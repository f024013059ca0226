package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// copiesTimeout is short, because a purge then waits again for any node that does not respond.
const copiesTimeout = time.Second

// purgePlan is what a purge will do.
type purgePlan struct {
	names     []purge.Name
	published []string // see service.published

	// These are set only for a version whose go.mod file the operator has not asked to purge.
	goMod   target.Target
	outcome ringmodv1.GoModOutcome
	err     error // why the outcome is unknown
	cached  bool  // a node has the file
}

// planPurge plans a purge of names. If they are the files of the version m, it may spare the go.mod.
//
// It contacts no upstream: a request for a leaked version would make a public mirror keep it forever.
func (s *service) planPurge(ctx context.Context, names []purge.Name, m module.Version) purgePlan {
	archive := s.withGaps()
	p := purgePlan{names: names, published: archive.published(ctx, names)}
	for _, gap := range archive.gaps.Coverage().GetGaps() {
		s.gaps.Add(gap)
	}
	goMod, err := target.ForVersion(m, target.Mod)
	if err != nil {
		return p
	}
	p.goMod = goMod
	switch {
	case !s.cfg.Verifies(m.Path), len(p.published) > 0:
		p.outcome = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNVERIFIED
	case s.purgeEpoch(goMod, target.Mod) != 0:
		p.outcome = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_ALREADY_PURGED
	case s.wasSpared(goMod):
		p.outcome = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED
	case coverage.Check(archive.gaps.Coverage()) != nil:
		p.outcome, p.err = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNKNOWN, errors.New("the archive cannot be checked for published versions")
	default:
		p.outcome, p.cached, p.err = s.judgeCopies(ctx, goMod)
	}
	if p.outcome == ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED {
		p.names = slices.DeleteFunc(names, func(n purge.Name) bool { return n.Name == goMod.String() })
	}
	return p
}

// purgeEpoch returns the epoch of the active purge that names a file of t's version, or 0. It ignores prefixes.
func (s *service) purgeEpoch(t target.Target, kind target.Kind) uint64 {
	file, _ := t.Sibling(kind) // t is a file of a version
	if tombstone := s.cfg.Purges.Explain(file.String()); !tombstone.GetPrefix() {
		return tombstone.GetEpoch()
	}
	return 0
}

// wasSpared reports whether one command has purged the other files of the version.
func (s *service) wasSpared(goMod target.Target) bool {
	epoch := s.purgeEpoch(goMod, target.Zip)
	return epoch != 0 && epoch == s.purgeEpoch(goMod, target.Info)
}

// judgeCopies spares the go.mod file of a public version, unless a node stores unverified content for it.
// A file that is not stored is spared too, because it will be verified when it is fetched.
func (s *service) judgeCopies(ctx context.Context, goMod target.Target) (_ ringmodv1.GoModOutcome, cached bool, _ error) {
	view := s.cfg.Membership.View()
	if view == nil {
		return ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNKNOWN, false, errors.New("the node has not joined a cluster yet")
	}
	ctx, cancel := context.WithTimeout(ctx, copiesTimeout)
	defer cancel()
	holdings := s.holdings(ctx, view, []target.Target{goMod})
	verified := map[string]bool{} // by the digest of the content
	for _, files := range holdings {
		if c := files[0].GetCopy(); c != nil {
			digest := string(c.GetSha256())
			verified[digest] = verified[digest] || c.GetVerified()
		}
	}
	for _, ok := range verified {
		if !ok {
			return ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNVERIFIED, true, nil
		}
	}
	responded := func(i ring.Index) bool { return holdings[view.Member(i).ID] != nil }
	for _, region := range view.Current().Regions() {
		if len(verified) == 0 && !slices.ContainsFunc(view.Current().Replicas(region, ring.OfTarget(goMod)), responded) {
			return ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNKNOWN, false, fmt.Errorf("none of its replicas in region %s responded", region)
		}
	}
	return ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED, len(verified) > 0, nil
}

// describePlan adds p to held. A spared file may still be blocked, by the purge of a prefix or by
// one that this node has only just learned of.
func (s *service) describePlan(p purgePlan, held *ringmodv1.HeldResponse) {
	held.Published, held.GoMod = p.published, p.outcome
	if p.cached && len(held.GetVersions()) == 0 { // nodes report only the files that they delete
		held.Versions = []string{p.goMod.Module().String()}
	}
	if p.err != nil {
		held.GoModError = p.err.Error()
	}
	if p.outcome == ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED && s.cfg.Purges.Explain(p.goMod.String()) != nil {
		held.GoMod = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_ALREADY_PURGED
	}
}
