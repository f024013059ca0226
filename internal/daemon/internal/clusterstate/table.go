package clusterstate

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/node/member"
)

const (
	// A node saves the other nodes' patterns in the row patternsKey of privateTable, and their IDs,
	// one per line, in the row nodesKey.
	privateTable, patternsKey, nodesKey = "private", "patterns", "nodes"

	// minorityWait is how long a majority waits for missing nodes. It is the time after which it
	// would have removed them, had it not restarted.
	minorityWait = 10 * time.Minute
)

// nodeRows is the content of privateTable.
type nodeRows struct{ patterns, nodes string }

// restoreTable applies the patterns that the node had learned before it started.
func (s *State) restoreTable(ctx context.Context) {
	values, err := s.cfg.Tables.Get(privateTable, patternsKey, nodesKey)
	if err != nil {
		s.cfg.Logger.WarnContext(ctx, "cannot read the saved private patterns of the other nodes", "err", err)
		return
	}
	s.rows = nodeRows{string(values[0]), string(values[1])}
	s.missing = strings.Fields(s.rows.nodes)
	s.addSettings(settings{private: s.rows.patterns})
}

// missingNodes returns the saved nodes that have not been in members since the start. They count as
// down, but only for a limited time, because an operator cannot forget a node that no running member
// knows. It requires s.mu.
func (s *State) missingNodes(members []member.Status) []string {
	present := 0
	for _, m := range members {
		s.missing = slices.DeleteFunc(s.missing, func(id string) bool { return id == m.Entry.ID })
		if isNode(m) {
			present++
		}
	}
	if waited := time.Since(s.opened); waited >= MaxAge || waited >= minorityWait && present > len(s.missing) {
		s.missing = nil
	}
	return s.missing
}

func (s *State) currentRows(members []member.Status) nodeRows {
	s.mu.Lock()
	defer s.mu.Unlock()
	patterns := s.settings.Load().private
	if patterns == "" {
		return nodeRows{}
	}
	ids := slices.Clone(s.missingNodes(members))
	for _, m := range members {
		if s.isOtherNode(m) {
			ids = append(ids, m.Entry.ID)
		}
	}
	slices.Sort(ids)
	return nodeRows{patterns, strings.Join(ids, "\n")}
}

// saveTable keeps privateTable current until ctx is done.
func (s *State) saveTable(ctx context.Context, members Members) {
	for failing := false; ; {
		changed, stopping := members.Changed(), ctx.Err() != nil
		if rows := s.currentRows(members.Members()); rows != s.rows {
			err := s.cfg.Tables.Apply(table.Put(privateTable, patternsKey, []byte(rows.patterns)), table.Put(privateTable, nodesKey, []byte(rows.nodes)))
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
