package engine

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// DatabaseGaps returns the vulnerability database, or nil, and the reasons why it may lack records on which a decision
// about one of versions depends. The keys of versions are module paths. If rules is nil, the rules file is used.
// It waits for a database that is loading.
//
// Call it before deciding: a database that arrives later says nothing about earlier decisions.
func (e *Engine) DatabaseGaps(ctx context.Context, rules *policy.Rules, versions map[string][]string) (*vulndb.Snapshot, []*ringmodv1.Gap) {
	if rules == nil {
		rules = e.current(ctx).rules
	}
	if !rules.UsesVulnDB() {
		return e.Database(), nil
	}
	_ = e.awaitDatabase(ctx) // a failure becomes the gap
	database := e.Database()
	if database == nil {
		return nil, []*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_FEED, Detail: "the gateway has no vulnerability database"}}
	}
	return database, append(database.Gaps(), recordGaps(database, rules, versions)...)
}

// recordGaps returns the records that cannot be interpreted and on which a decision about one of versions depends.
func recordGaps(database *vulndb.Snapshot, rules *policy.Rules, versions map[string][]string) (gaps []*ringmodv1.Gap) {
	now := time.Now()
	for path, list := range versions {
		m := rules.For(path)
		for _, version := range list {
			if m.NeedsVulns(version) {
				excepted := func(v vulndb.Match) bool { return !m.Except(version, v.Record, now).Denied }
				gaps = append(gaps, vulndb.MatchGaps(slices.DeleteFunc(database.Affecting(path, version), excepted))...)
			}
		}
	}
	return gaps
}
