// Package clusterstate holds the purges and settings that a gateway receives from nodes, and saves
// them with the nodes' addresses in a disposable file.
//
// Saved purges merge with received ones as if the gateway had not restarted. They never reach another
// member, because a gateway has no gRPC server and gossip carries no purges. A private pattern applies
// until every node has responded without it. Nodes use the package only to learn those patterns, and
// save them in a table.
//
// The state allows upstream requests until [MaxAge] after the last contact with a node. Package lockout
// applies the same limit to everything that an edge serves.
package clusterstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// MaxAge is how long after the last contact with a node saved state allows upstream requests.
	MaxAge = presence.EdgeForgetAfter

	// fullBatch is the most tombstones that a node sends in one message. A shorter batch is the last.
	fullBatch = 256
)

// ErrUnknown means that the gateway cannot tell which modules are private or purged.
var ErrUnknown = errors.New("this gateway has not yet received the lists of private and purged modules")

// Members is the gateway's view of the cluster.
type Members interface {
	Members() []member.Status
	Changed() <-chan struct{}
}

// Config configures a State.
type Config struct {
	// Dir is the directory of the file. If empty, nothing is saved.
	Dir string
	// Cluster, Seeds, Gossip and HTTPAddr identify the gateway's file.
	Cluster  string
	Seeds    []string
	Gossip   bool // Seeds and the saved addresses are for gossip, not gRPC
	HTTPAddr string
	// Edge makes the gateway keep its file when HTTPAddr changes. A directory has only one edge.
	Edge bool

	// Self, Tables and Joined are set for a node, which only calls Survey and Save. Joined is closed
	// once the node knows the members of its cluster.
	Self       string
	Tables     table.DB
	Joined     <-chan struct{}
	Membership *member.Membership // of a node

	Private *privacy.Modules // if set, learns the nodes' patterns
	Purges  *purge.Set       // Open adds the saved purges; the caller adds those from nodes
	// Shared, if set, is saved in the file too. Open adds the saved revisions.
	Shared *revisions.Store
	Logger *slog.Logger
}

// State is safe for concurrent use.
type State struct {
	cfg      Config
	file     *file    // nil if there is no Config.Dir
	rows     nodeRows // what a node's table is known to contain
	dirty    work.Signal
	opened   time.Time
	informed *work.Latch // a node knows the patterns of its cluster

	restored snapshot                 // the state after Open
	settings atomic.Pointer[settings] // of all nodes; written with mu held

	mu         sync.Mutex
	followed   settings  // in the latest message
	contact    time.Time // of the latest message, possibly before a restart
	live       time.Time // when a node first sent all of its purges; zero until then
	fromBackup string    // see Restore
	missing    []string  // see missingNodes
	surveyed   map[process]*response
}

// settings are the settings of one or more nodes.
type settings struct {
	private string // patterns
	archive bool
}

// settingsOf reads a message. State saved by older releases has patterns as typed; those that do not parse are kept unchanged.
func settingsOf(msg *ringmodv1.WatchViewResponse) settings {
	list := msg.GetPrivate()
	if parsed, err := patterns.Parse(list); err == nil {
		list = parsed
	}
	return settings{list, msg.GetArchive()}
}

// union returns settings that are as restrictive as both.
func (s settings) union(other settings) settings {
	list := strings.FieldsFunc(s.private+","+other.private, func(r rune) bool { return r == ',' })
	slices.Sort(list)
	return settings{strings.Join(slices.Compact(list), ","), s.archive || other.archive}
}

// Open returns the state of a starting member. It logs any problem with the saved state and continues without it.
func Open(ctx context.Context, cfg Config) *State {
	cfg.Private = cmp.Or(cfg.Private, privacy.New(""))
	cfg.Shared = cmp.Or(cfg.Shared, revisions.New(revisions.Config{Logger: cfg.Logger}))
	s := &State{cfg: cfg, dirty: work.NewSignal(), opened: time.Now(), informed: work.NewLatch()}
	s.setSettings(settings{})
	if cfg.Tables != nil {
		s.restoreTable(ctx)
	}
	if cfg.Dir != "" {
		s.file = findFile(cfg)
		s.restored = s.restore(ctx)
	}
	return s
}

// Receive records a message from the followed node. Its tombstones must already be in Config.Purges.
//
// A node that has not joined a cluster knows none of its purges, so the message counts as contact only
// if it or members has a node that has joined. Both are needed: a message has only the changed entries,
// and gossip can lag behind it.
func (s *State) Receive(msg *ringmodv1.WatchViewResponse, members []member.Status) {
	joined := slices.ContainsFunc(members, hasJoined) || slices.ContainsFunc(msg.GetView().GetMembers(), func(m *ringmodv1.Member) bool {
		return hasJoined(member.Status{Entry: ring.Member{Role: ring.Role(m.GetRole()), State: ring.State(m.GetState())}})
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.followed = settingsOf(msg).union(settings{private: msg.GetLearnedPrivate()})
	s.setSettings(s.settings.Load().union(s.followed))
	if joined && (!msg.GetUninformed() || msg.GetPrivate() != "") && len(msg.GetTombstones()) < fullBatch {
		s.contact = time.Now()
		if s.live.IsZero() {
			s.live = s.contact
		}
	}
}

// setSettings requires s.mu.
func (s *State) setSettings(to settings) {
	s.settings.Store(&to)
	all := to
	if s.cfg.Self != "" {
		all = all.union(settings{private: s.cfg.Private.Own() + "," + s.fromBackup})
	}
	s.cfg.Private.Learn(all.private)
	s.dirty.Notify()
}

func (s *State) addSettings(more settings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setSettings(s.settings.Load().union(more))
}

// Known returns nil if the gateway can tell which modules are private or purged, from a node or
// from recent saved state. Otherwise the error wraps ErrUnknown.
func (s *State) Known() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.live.IsZero():
		return nil
	case s.contact.IsZero():
		return ErrUnknown
	case time.Since(s.contact) > MaxAge:
		return fmt.Errorf("%w, and its saved copy is more than %.0f hours old", ErrUnknown, MaxAge.Hours())
	}
	return nil
}

// Expired reports whether the last contact with a node was more than MaxAge ago, including time that the machine was suspended.
func (s *State) Expired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.contact.IsZero() && time.Since(s.contact.Round(0)) > MaxAge
}

// Contact returns when the gateway last heard from a node since it started, or the zero time.
func (s *State) Contact() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.live.IsZero() {
		return time.Time{}
	}
	return s.contact
}

// Archive reports whether any node has an archive.
func (s *State) Archive() bool { return s.settings.Load().archive }

// SavedNodes returns the addresses of the nodes that the gateway knew before it started.
func (s *State) SavedNodes() []string { return s.restored.nodes }

func isNode(m member.Status) bool { return m.Entry.Role == ring.Node && !m.Entry.State.IsTombstone() }

func hasJoined(m member.Status) bool { return isNode(m) && m.Entry.State != ring.Joining }

// address returns the address at which a starting gateway would contact m, or "".
func (s *State) address(m member.Status) string {
	switch {
	case !s.cfg.Gossip:
		return m.Entry.Addr
	case m.Gossip.IsValid():
		return m.Gossip.String()
	}
	return ""
}
