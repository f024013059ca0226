package clusterstate

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
)

const (
	// A node saves the other nodes' patterns in the row patternsKey of privateTable, and their IDs,
	// one per line, in the row nodesKey.
	privateTable, patternsKey, nodesKey = "private", "patterns", "nodes"

	// The row informedKey is "true" or "false", and backupKey has the patterns from backups.
	informedKey, backupKey = "informed", "restored"
	// minorityWait is how long a majority waits for missing nodes. It is the time after which it
	// would have removed them, had it not restarted.
	minorityWait = 10 * time.Minute
)

// nodeRows is the content of privateTable.
type nodeRows struct{ patterns, nodes, informed, fromBackup string }

// restoreTable applies the patterns that the node had learned before it started.
func (s *State) restoreTable(ctx context.Context) {
	values, err := s.cfg.Tables.Get(privateTable, patternsKey, nodesKey, informedKey, backupKey)
	if err != nil {
		s.cfg.Logger.WarnContext(ctx, "cannot read the saved private patterns of the other nodes", "err", err)
		return
	}
	s.rows = nodeRows{string(values[0]), string(values[1]), string(values[2]), string(values[3])}
	s.fromBackup = s.rows.fromBackup
	upgraded := values[2] == nil && s.cfg.Tables.Stats().Objects > 0 && s.cfg.Tables.Damage(privateTable) == 0
	if upgraded || s.rows.informed == "true" && values[0] != nil {
		s.inform()
	}
	s.missing = strings.Fields(s.rows.nodes)
	s.addSettings(settings{private: s.rows.patterns})
}

// missingNodes returns the saved nodes that have not been in members since the start. They count as
// down, but only for a limited time, because an operator cannot forget a node that no running member
// knows. It requires s.mu.
func (s *State) missingNodes(members []member.Status) []string {
	present := sliceutil.Count(members, isNode)
	for _, m := range members {
		s.missing = slices.DeleteFunc(s.missing, func(id string) bool { return id == m.Entry.ID })
	}
	if waited := time.Since(s.opened); waited >= MaxAge || waited >= minorityWait && present > len(s.missing) {
		s.missing = nil
	}
	return s.missing
}

func (s *State) currentRows(members []member.Status) nodeRows {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows := nodeRows{patterns: s.settings.Load().private, informed: strconv.FormatBool(s.informed.IsOpen()), fromBackup: s.fromBackup}
	if rows.patterns == "" {
		return rows
	}
	ids := slices.Clone(s.missingNodes(members))
	for _, m := range sliceutil.Filter(members, s.isOtherNode) {
		ids = append(ids, m.Entry.ID)
	}
	slices.Sort(ids)
	rows.nodes = strings.Join(ids, "\n")
	return rows
}

// saveTable keeps privateTable current until ctx is done.
func (s *State) saveTable(ctx context.Context, members Members) {
	for failing := false; ; {
		changed, stopping := members.Changed(), ctx.Err() != nil
		if rows := s.currentRows(members.Members()); rows != s.rows {
			err := s.cfg.Tables.Apply(table.Put(privateTable, patternsKey, []byte(rows.patterns)), table.Put(privateTable, nodesKey, []byte(rows.nodes)),
				table.Put(privateTable, informedKey, []byte(rows.informed)), table.Put(privateTable, backupKey, []byte(rows.fromBackup)))
			if err == nil {
				s.rows = rows
			} else if !failing {
				s.cfg.Logger.WarnContext(ctx, "cannot save the private patterns of the other nodes: check the disk", "err", err)
			}
			failing = err != nil
		}
		if stopping {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-s.dirty:
		case <-time.After(retryEvery):
		}
	}
}
