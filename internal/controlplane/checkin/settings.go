package checkin

import (
	"slices"

	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// nextSettings returns the update for the next response.
func (s *session) nextSettings() *ringmodv1.SettingsUpdate {
	theirs := s.record.GetSettings()
	// The summary is not enough, because a gateway discards a revision that its own replaces.
	update := s.Settings.Offer(slices.Concat(theirs.GetCurrent(), theirs.GetKeys(), s.offered), true)
	s.offered = append(s.offered, revisions.IDs(update)...)
	update.Complete = update.GetComplete() && !s.hasLostSettings(theirs) && !s.wouldUseRestoredTokens(theirs)
	return update
}

// wouldUseRestoredTokens reports whether a confirmation would let a gateway serve private modules to the tokens of a backup.
func (s *session) wouldUseRestoredTokens(theirs *ringmodv1.SettingsSummary) bool {
	return s.Settings.Snapshot().Restored && !theirs.GetSuspendsRestored() && !theirs.GetOwnTokens() && !s.lacksRevision(theirs)
}

// hasLostSettings reports whether gateways have settings that the node cannot confirm, because they may have been
// replaced by ones that it has lost. If the node has a token file, that file also limits what the gateway grants.
func (s *session) hasLostSettings(theirs *ringmodv1.SettingsSummary) bool {
	if len(s.Settings.History()) == 0 {
		return s.Presence.AnyRunning(func(g *ringmodv1.SettingsSummary) bool { return len(g.GetCurrent()) > 0 })
	}
	return theirs.GetHasTokens() && s.lacksRevision(theirs) && !s.Settings.Summary().GetHasTokens()
}

// lacksRevision reports whether a gateway has a revision of which this node has not heard.
func (s *session) lacksRevision(theirs *ringmodv1.SettingsSummary) bool {
	history := s.Settings.History()
	return slices.ContainsFunc(theirs.GetCurrent(), func(id uint64) bool { return !history.Includes(id) })
}

// sendSettings responds until the gateway has been offered all settings.
func (s *session) sendSettings() error {
	s.newSettings = s.Settings.Changed()
	for more := true; more; {
		resp := &ringmodv1.CheckInResponse{}
		if err := s.exchange(resp); err != nil {
			return err
		}
		more = len(resp.GetSettings().GetRevisions()) > 0 && !resp.GetSettings().GetComplete()
	}
	return nil
}
