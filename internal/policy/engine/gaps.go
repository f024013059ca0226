package engine

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// RecordGaps returns the records that cannot be interpreted and on which a decision about one of
// versions depends. The keys of versions are module paths. If rules is nil, the rules file is used.
func (e *Engine) RecordGaps(ctx context.Context, rules *policy.Rules, versions map[string][]string) (gaps []*ringmodv1.Gap) {
	if rules == nil {
		rules = e.current(ctx).rules
	}
	database, now := e.Database(), time.Now()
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
