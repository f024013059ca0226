package clusterstate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/ring"
)

const (
	surveyEvery   = 5 * time.Second
	surveyTimeout = 5 * time.Second // per node
	surveyCalls   = 8               // concurrently

	// startupWait is how long upstream requests of a starting member wait for the nodes' patterns.
	startupWait = 2 * time.Second

	// discoveryTime is how long a saved node may be missing from the view and still count. The first
	// node that responds may itself have just started and not know the others.
	discoveryTime = 5 * time.Minute
)

// process identifies one run of a node. Its settings never change.
type process struct{ id, boot string }

// response is a node's response to the survey.
type response struct {
	settings

	provisional bool // the node may not know its whole cluster yet, so the request is repeated
}

func processOf(m member.Status) process { return process{m.Entry.ID, m.Entry.Boot} }

// Survey requests the settings of each node once per start of that node, until ctx is done.
// The followed node alone is not enough, because nodes can have different settings.
func (s *State) Survey(ctx context.Context, members Members, nodes purge.Nodes) error {
	defer time.AfterFunc(startupWait, s.cfg.Private.SetReady).Stop()
	for waiting := s.cfg.Joined != nil; waiting && ctx.Err() == nil; {
		changed := members.Changed()
		s.informIfAlone()
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(surveyEvery):
		case <-s.cfg.Joined:
			waiting = false
		}
	}
	var responses map[process]*response
	passes := task.Periodic(ctx, "settings-survey")
	for ctx.Err() == nil {
		changed := members.Changed()
		s.informIfAlone()
		all := members.Members()
		responses = s.survey(ctx, all, nodes, responses)
		if slices.ContainsFunc(all, isNode) && !slices.ContainsFunc(all, func(m member.Status) bool {
			return m.Up && s.isOtherNode(m) && responses[processOf(m)] == nil
		}) {
			s.cfg.Private.SetReady()
			passes.Succeeded()
		}
		delay := surveyEvery
		if s.cfg.Membership != nil && !s.informed.IsOpen() {
			delay = informedRetry
		}
		work.AwaitFor(ctx, changed, delay)
	}
	return nil
}

// survey calls the nodes that have no final response, and returns the responses of all current nodes.
func (s *State) survey(ctx context.Context, members []member.Status, nodes purge.Nodes, earlier map[process]*response) map[process]*response {
	current := sliceutil.Map(sliceutil.Filter(members, s.isOtherNode), processOf)
	found, _ := work.Map(ctx, surveyCalls, current, func(ctx context.Context, p process) (*response, error) {
		if earlier[p] != nil && !earlier[p].provisional || !nodes.Usable(p.id) {
			return earlier[p], nil
		}
		got, err := s.request(ctx, nodes, p.id)
		if err != nil {
			s.cfg.Logger.DebugContext(ctx, "failed to get a node's settings", "peer", p.id, "err", err)
			return earlier[p], nil // an error would cancel the other calls
		}
		return &got, nil
	})

	responses := make(map[process]*response)
	var all settings
	provisional := false
	for i, got := range found {
		if got != nil {
			responses[current[i]], all = got, all.union(got.settings)
			provisional = provisional || got.provisional
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.surveyed = responses
	// A node that has itself met most seeds does not wait for other nodes to meet the rest.
	isWhole := !provisional || s.isSettled() && s.mayLackNodes()
	if len(current) > 0 && len(responses) == len(current) && isWhole && !s.informed.IsOpen() { // the cluster is new
		s.inform()
	}
	if slices.ContainsFunc(members, hasJoined) && len(responses) == len(current) && !provisional && s.hasDiscovered(members) {
		s.fromBackup = without(s.fromBackup, all.private+","+s.cfg.Private.Own())
		s.setSettings(all.union(s.followed))
	}
	return responses
}

// responseOf returns the response of a node's current process, or nil.
func (s *State) responseOf(node ring.Member) *response {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.surveyed[process{node.ID, node.Boot}]
}

// Guards reports whether a node has a pattern for a module, and would refuse a private request after a restart without it.
func (s *State) Guards(node ring.Member, path string) bool {
	got := s.responseOf(node)
	return got != nil && privacy.Patterns(got.private).Match(path)
}

// MayLackSeeds reports whether a node is not known to have met all its seeds.
func (s *State) MayLackSeeds(node ring.Member) bool {
	got := s.responseOf(node)
	return got == nil || got.provisional
}

// OnlyOn returns the down nodes that may have a private pattern that no running node has.
func (s *State) OnlyOn(members []member.Status) (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	running := settings{private: s.cfg.Private.Own() + "," + s.fromBackup + ",none"}
	for _, m := range members {
		if got := s.surveyed[processOf(m)]; m.Up && got != nil {
			running = running.union(got.settings)
		}
	}
	for _, m := range members {
		theirs := cmp.Or(s.surveyed[processOf(m)], &response{settings: *s.settings.Load()}) // a node that has not responded may have any pattern
		if !m.Up && s.isOtherNode(m) && without(theirs.private, running.private) != "" {
			ids = append(ids, m.Entry.ID)
		}
	}
	return ids
}

func (s *State) isOtherNode(m member.Status) bool { return isNode(m) && m.Entry.ID != s.cfg.Self }

// hasDiscovered reports whether members can be taken as the whole cluster. It requires s.mu.
func (s *State) hasDiscovered(members []member.Status) bool {
	if s.cfg.Self != "" {
		return len(s.missingNodes(members)) == 0 && !s.mayLackNodes()
	}
	isMissing := func(addr string) bool {
		return !slices.ContainsFunc(members, func(m member.Status) bool { return s.address(m) == addr })
	}
	return !s.live.IsZero() && (time.Since(s.live) >= discoveryTime || !slices.ContainsFunc(s.SavedNodes(), isMissing))
}

// request applies the first message of a watch, and returns the node's own settings.
func (s *State) request(ctx context.Context, nodes purge.Nodes, id string) (response, error) {
	settled := s.isSettled()
	conn, err := nodes.Conn(id)
	if err != nil {
		return response{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	msg, err := wire.GetView(ctx, conn)
	if err != nil {
		return response{}, err
	}
	if name := msg.GetView().GetCluster(); name != s.cfg.Cluster {
		return response{}, fmt.Errorf("the node belongs to cluster %q", name)
	}
	s.addSettings(settingsOf(msg).union(settings{private: msg.GetLearnedPrivate()})) // until the nodes that are down have responded
	if s.cfg.Self != "" && !msg.GetUninformed() {
		_ = s.Restore(msg.GetRestoredPrivate()) // saveTable retries
		s.inform()
	}
	return response{settings: settingsOf(msg), provisional: msg.GetIncomplete() || msg.GetUninformed() && !settled}, nil
}
