package wire

import (
	"math"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxSummaryIDs = 64

// BoundSummary returns a copy of another member's summary that is small enough to keep, or nil if s is nil.
func BoundSummary(s *ringmodv1.SettingsSummary) *ringmodv1.SettingsSummary {
	if s == nil {
		return nil
	}
	first := func(ids []uint64) []uint64 { return slices.Clone(ids[:min(len(ids), maxSummaryIDs)]) }
	bounded := &ringmodv1.SettingsSummary{
		Current: first(s.GetCurrent()), Keys: first(s.GetKeys()), Number: min(s.GetNumber(), math.MaxUint32), Unknown: s.GetUnknown(),
		Restored: s.GetRestored(), OwnTokens: s.GetOwnTokens(), OwnRules: s.GetOwnRules(), Intended: s.GetIntended(), Error: Line(s.GetError()),
		RequiresTokens: s.GetRequiresTokens(), RequiresRules: s.GetRequiresRules(), HasTokens: s.GetHasTokens(), HasRules: s.GetHasRules(),
		Expires: s.GetExpires(), Merged: s.GetMerged(), SuspendsRestored: s.GetSuspendsRestored(),
	}
	if d := s.GetUnchangedFor(); d != nil {
		bounded.UnchangedFor = durationpb.New(d.AsDuration())
	}
	return bounded
}
