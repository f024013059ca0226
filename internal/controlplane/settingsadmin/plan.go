package settingsadmin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// flags has the flag of 'ringmod settings apply' for each part.
var flags = [...]string{revisions.Tokens: "--auth-file", revisions.Rules: "--rules", revisions.URLs: "--gateways"}

// basis is what a node knows of the settings before a command.
type basis struct {
	history revisions.History
	lost    revisions.History // see lostRevisions
	damaged bool              // the node cannot read its own copy

	reports     *ringmodv1.StatusResponse
	unreachable []string // the nodes that have not just sent their revisions
}

// plan is the effect of a command.
type plan struct {
	goal

	number    uint64
	changes   []string
	confirmed []string // see ApplySettingsResponse.ConfirmedTokens
	warnings  []string
	entry     *ringmodv1.Change // for the list of changes; nil unless goal.content is a new revision
}

// valueOf returns the value that req gives a part, in the form of [revisions.Part.Of], or false if req omits it.
func valueOf(req *ringmodv1.ApplySettingsRequest, p revisions.Part) (string, bool) {
	switch p {
	case revisions.Tokens:
		return req.GetTokens(), req.Tokens != nil
	case revisions.Rules:
		return req.GetRules(), req.Rules != nil
	default:
		return strings.Join(splitURLs(req.GetUrls()), "\n"), req.Urls != nil
	}
}

func (b basis) isUnknown() bool { return len(b.lost) > 0 || b.damaged }

// mayBeRebuilt reports whether the nodes may have just replaced others, whose confirmations gateways still hold.
// Only a revision that is older than any confirmation rules that out: nodes on empty disks look like a new cluster.
func (b basis) mayBeRebuilt() bool {
	isOld := func(r *ringmodv1.SettingsRevision) bool {
		return time.Since(r.GetTime().AsTime()) >= presence.ExpiresAfter
	}
	return b.history.IsRestored() || !slices.ContainsFunc(b.history, isOld)
}

// isDoubtful reports whether the value in force may not be the one that the operator last applied.
func (b basis) isDoubtful(p revisions.Part) bool {
	return b.isUnknown() || b.history.IsRestored() || b.history.Conflicts(p)
}

func (b basis) plan(req *ringmodv1.ApplySettingsRequest) (*plan, error) {
	if req.GetConfirmRestored() && b.history.IsRestored() {
		return b.planConfirmation(req)
	}
	before, next := b.history.Effective(), b.history.Next(b.lost)
	next.Reason = req.GetReason()
	p := &plan{goal: goal{before: before, content: next, replacesLost: len(b.lost) > 0, mayBeRebuilt: b.mayBeRebuilt()}}
	tokens, err := b.completeTokens(req, p)
	if err != nil {
		return nil, err
	}
	var omitted []string
	for _, part := range revisions.Parts() {
		value, named := valueOf(req, part)
		if part == revisions.Tokens {
			value = tokens
		}
		mayExist := b.isUnknown() || part.Of(before) != ""
		switch {
		case named:
			p.parts = append(p.parts, part)
			if value != part.Of(before) || b.isDoubtful(part) {
				part.Set(next, value)
			}
		case part != revisions.URLs && mayExist && b.isDoubtful(part):
			omitted = append(omitted, flags[part])
		}
	}
	if len(omitted) > 0 {
		return nil, fmt.Errorf("the settings are in conflict, restored or lost, so they cannot be kept: specify %s, with 'off' for none", strings.Join(omitted, " and "))
	}
	if req.IfRevision != nil {
		if err := b.checkUnchanged(req.GetIfRevision(), p); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(revisions.Parts(), b.isDoubtful) && revisions.SameContent(before, next) {
		p.number, p.revisions = before.GetNumber(), b.history.Current().IDs()
		return p, nil
	}
	revived := b.history.SetRevoked(next)
	if len(revived) > 0 && !req.GetForce() {
		return nil, revivalError(revived)
	}
	p.number, p.revisions, p.changes = next.GetNumber(), []uint64{next.GetId()}, describe(before, next)
	for _, r := range b.lost {
		p.changes = append(p.changes, fmt.Sprintf("replaces revision %d, which these nodes have lost and which was not compared", r.GetNumber()))
	}
	if b.isUnknown() {
		before = nil
	}
	p.entry = changelog.OfRevision(before, next)
	if len(revived) > 0 {
		p.entry.Detail = "brought back revoked tokens with --force"
		p.changes = append(p.changes, "tokens: no longer revoked: "+listNames(revived))
	}
	return p, nil
}

// checkUnchanged fails if p would overwrite a change that was made after the revision with the given number.
func (b basis) checkUnchanged(number uint64, p *plan) error {
	const fix = "; see 'ringmod settings history'"
	earlier := revisions.History(sliceutil.Filter(b.history, func(r *ringmodv1.SettingsRevision) bool { return r.GetNumber() <= number }))
	expected := earlier.Effective()
	for _, part := range p.parts {
		switch inForce := part.Of(p.before); {
		case b.isDoubtful(part):
			return errors.New("--if-revision: the settings are in conflict, restored or lost, so nothing was applied: check the files, and apply them without this flag")
		case part.Of(p.content) == inForce: // so that a job can be repeated
		case expected.GetNumber() != number:
			return fmt.Errorf("--if-revision: revision %d is not stored and the current one is %d, so nothing was applied"+fix, number, p.before.GetNumber())
		case part.Of(expected) != inForce:
			return fmt.Errorf("--if-revision: the setting %s has changed between revisions %d and %d, so nothing was applied"+fix, flags[part], number, p.before.GetNumber())
		}
	}
	return nil
}

// checkRemovals fails if p removes a file without which a running gateway would serve nothing.
func (p *plan) checkRemovals(reports *ringmodv1.StatusResponse) error {
	requires := [...]func(*ringmodv1.SettingsSummary) bool{
		revisions.Tokens: (*ringmodv1.SettingsSummary).GetRequiresTokens,
		revisions.Rules:  (*ringmodv1.SettingsSummary).GetRequiresRules,
	}
	for _, part := range []revisions.Part{revisions.Tokens, revisions.Rules} {
		removes := part.Of(p.before) != "" && part.Of(p.content) == ""
		if ids := presence.RunningGateways(reports, requires[part]); removes && len(ids) > 0 {
			return fmt.Errorf("%[1]s off would stop all downloads at %[2]s: remove '%[1]s cluster' there first", flags[part], textfmt.List(ids))
		}
	}
	return nil
}
