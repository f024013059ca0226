package clusterstate

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// informedWait is how long upstream requests wait for a node without stored state to find its cluster.
	// Later ones wait only for the survey of a node that has just come up, which is retried after informedRetry.
	informedWait  = 8 * time.Second
	informedRetry = 500 * time.Millisecond
)

// inform records that the node knows the cluster's private patterns.
func (s *State) inform() {
	s.informed.Open()
	s.dirty.Notify()
}

// AwaitPatterns briefly waits for a node to learn the cluster's private patterns, if it is likely to.
func (s *State) AwaitPatterns(ctx context.Context) {
	if s.informed.IsOpen() {
		return
	}
	wait := informedWait - time.Since(s.opened)
	if slices.ContainsFunc(s.cfg.Membership.Members(), s.awaitsSurvey) {
		wait = max(wait, 2*informedRetry)
	}
	if wait > 0 {
		work.AwaitFor(ctx, s.informed.Opened(), wait)
	}
}

func (s *State) awaitsSurvey(m member.Status) bool {
	return m.Up && s.isOtherNode(m) && s.responseOf(m.Entry) == nil
}

// HasLostPatterns reports whether a node has lost its saved patterns with its index, and has not learned them
// again. Unlike a new node, it may store private modules, which it would look up in the checksum database.
func (s *State) HasLostPatterns() bool {
	return !s.informed.IsOpen() && s.cfg.Tables.Damage(privateTable) != 0
}

// LearnFromGateway takes the patterns that a gateway remembers, if the node has no better source.
func (s *State) LearnFromGateway(list string) {
	if !s.informed.IsOpen() || s.mayLackNodes() {
		s.addSettings(settingsOf(&ringmodv1.WatchViewResponse{Private: list}))
		s.inform()
	}
}

// All returns the patterns of all nodes.
func (s *State) All() string { return s.cfg.Private.Learned() }

// Unconfigured returns the patterns in list that no node is known to have in --private.
func (s *State) Unconfigured(list string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return without(list, without(s.All(), s.fromBackup)+",none")
}

// Restore adds patterns from a backup. Each applies until the node has seen it in --private.
func (s *State) Restore(list string) error {
	if list == "" {
		return nil
	}
	s.mu.Lock()
	s.fromBackup = settings{private: s.fromBackup}.union(settings{private: list}).private
	s.setSettings(*s.settings.Load())
	list = s.fromBackup
	s.mu.Unlock()
	return s.cfg.Tables.Apply(table.Put(privateTable, backupKey, []byte(list)))
}

// without returns the patterns of list that other lacks.
func without(list, other string) string {
	others := strings.Split(other, ",")
	return strings.Join(slices.DeleteFunc(strings.Split(list, ","), func(pattern string) bool { return slices.Contains(others, pattern) }), ",")
}

// Learned returns what the node reports to other members about the cluster's private patterns.
func (s *State) Learned() member.LearnedPatterns {
	s.informIfAlone()
	// Read the flags first, so that they never vouch for patterns that arrived later.
	learned := member.LearnedPatterns{Uninformed: !s.informed.IsOpen(), Incomplete: s.mayLackNodes()}
	s.mu.Lock()
	defer s.mu.Unlock()
	learned.All, learned.Restored = s.All(), s.fromBackup
	return learned
}

// informIfAlone notes if the node is the whole cluster, so that there is nothing to learn.
func (s *State) informIfAlone() {
	if !s.informed.IsOpen() && s.isSettled() && !slices.ContainsFunc(s.cfg.Membership.Members(), s.isOtherNode) {
		s.inform()
	}
}

// isSettled reports whether the member is a node that has joined, and has met most of its seeds.
func (s *State) isSettled() bool {
	return s.cfg.Membership != nil && s.cfg.Membership.Entry().State != ring.Joining && s.cfg.Membership.JoinError() == nil
}

// mayLackNodes reports whether the member is a node that may not know all others, and so must not drop a pattern.
func (s *State) mayLackNodes() bool {
	return s.cfg.Membership != nil && (s.cfg.Membership.JoinError() != nil || len(s.cfg.Membership.MissingSeeds()) > 0)
}
