package settingsadmin

import (
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const unconfirmed = ringmodv1.SettingsResult_SETTINGS_RESULT_UNSPECIFIED

// goal is what each member must have.
type goal struct {
	revisions       []uint64         // in force after the command; successors count too
	parts           []revisions.Part // that the command names
	before, content *ringmodv1.SettingsRevision
	key             uint64 // 0 for any
	replacesLost    bool   // the content replaces a revision that only gateways have
	onlyGrants      bool   // no gateway with the earlier settings lets in anyone whom these keep out
	mayBeRebuilt    bool   // see basis.mayBeRebuilt
}

// judge returns the result of a member with the given summary, which is nil if it is unknown.
func (g goal) judge(history revisions.History, has *ringmodv1.SettingsSummary) ringmodv1.SettingsResult {
	held := heldRevisions(history, has)
	lacksRevision := slices.ContainsFunc(g.revisions, func(id uint64) bool { return !held.Includes(id) })
	lacksKey := g.key != 0 && !slices.Contains(has.GetKeys(), g.key)
	overrides := (has.GetOwnTokens() && g.content.GetTokens() != "") || (has.GetOwnRules() && g.content.GetRules() != "")
	switch {
	case has == nil || lacksRevision || lacksKey:
		return unconfirmed
	case hasUnknown(history, has) || !g.isIn(held):
		return ringmodv1.SettingsResult_SETTINGS_RESULT_CONFLICT
	case has.GetError() != "":
		return ringmodv1.SettingsResult_SETTINGS_RESULT_FAILED
	case overrides && has.GetIntended():
		return ringmodv1.SettingsResult_SETTINGS_RESULT_INTENDED
	case overrides:
		return ringmodv1.SettingsResult_SETTINGS_RESULT_OWN_FILE
	}
	return ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED
}

// heldRevisions returns the known revisions that are in force on a member. Its summary names only one of
// several concurrent revisions with the same content.
func heldRevisions(history revisions.History, has *ringmodv1.SettingsSummary) revisions.History {
	named := sliceutil.Filter(history, func(r *ringmodv1.SettingsRevision) bool { return slices.Contains(has.GetCurrent(), r.GetId()) })
	heads := history.Heads()
	return sliceutil.Filter(history, func(r *ringmodv1.SettingsRevision) bool {
		return slices.ContainsFunc(named, func(other *ringmodv1.SettingsRevision) bool {
			areTwins := heads.Has(r.GetId()) && heads.Has(other.GetId()) && revisions.SameContent(r, other)
			return r == other || areTwins
		})
	})
}

// hasUnknown reports whether a member has a revision of which the node has not heard.
func hasUnknown(history revisions.History, has *ringmodv1.SettingsSummary) bool {
	return slices.ContainsFunc(has.GetCurrent(), func(id uint64) bool { return !history.Includes(id) })
}

// isIn reports whether the command's change is in force with the given revisions, which may have further changes.
func (g goal) isIn(held revisions.History) bool {
	effective := held.Effective()
	return !slices.ContainsFunc(g.parts, func(p revisions.Part) bool {
		return held.Conflicts(p) || !keepsChange(p.Of(g.before), p.Of(g.content), p.Of(effective))
	})
}

// keepsChange reports whether the file later has the lines that the file after has added, and lacks those that it has removed.
func keepsChange(before, after, later string) bool {
	if later == "" {
		return after == ""
	}
	restoresLine := haveCommonLine(subtract(before, after), subtract(later, after))
	dropsLine := haveCommonLine(subtract(after, before), subtract(after, later))
	return !restoresLine && !dropsLine
}

func haveCommonLine(a, b []string) bool {
	return len(subtract(strings.Join(a, "\n"), strings.Join(b, "\n"))) < len(a)
}

// leavesWaiting reports whether a gateway requires a file that the settings lack.
func (g goal) leavesWaiting(has *ringmodv1.SettingsSummary) bool {
	return (has.GetRequiresTokens() && g.content.GetTokens() == "") || (has.GetRequiresRules() && g.content.GetRules() == "")
}
