package revisions

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Config configures a Store.
type Config struct {
	// Own has the fields of the summary that describe the flags of the member's gateway.
	Own    *ringmodv1.SettingsSummary
	IsNode bool
	// Nodes returns the other usable nodes. Seeded is set if some are expected.
	Nodes  func() []string
	Seeded bool
	// ServesAlone, if set, reports whether the gateway may serve although it cannot learn the settings.
	ServesAlone func() bool
	// Unreachable, if set, returns an error while the gateway reaches no node.
	Unreachable func() error
	// RequestConfirmation, if set, calls the nodes until one has confirmed the settings, all have responded, or ctx ends.
	RequestConfirmation func(ctx context.Context)
	Logger              *slog.Logger
}

// Store is one member's copy of the settings. It is safe for concurrent use.
type Store struct {
	cfg      Config
	opened   time.Time
	changed  work.Broadcast
	snapshot atomic.Pointer[gatewayconfig.Snapshot]
	ready    atomic.Bool

	usable      atomic.Bool               // the settings are known and valid
	confirmedAt atomic.Pointer[time.Time] // see Confirm

	mu        sync.Mutex
	history   History
	waitStart time.Time       // see Await
	changedAt time.Time       // of the heads
	knownAt   time.Time       // zero until the member has all settings, or knows that there are none
	heard     map[string]bool // the nodes that have responded since the start
	hasTokens bool            // the revisions in force have a token file
	hasRules  bool            // likewise
	invalid   error           // why this release cannot use the revisions in force
	damaged   error           // why the saved settings are lost
	unsaved   error
}

// New returns a Store that does not know the settings yet.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, opened: time.Now(), changedAt: time.Now(), heard: make(map[string]bool)}
	s.snapshot.Store(&gatewayconfig.Snapshot{})
	s.ready.Store(cfg.Own.GetOwnTokens() && cfg.Own.GetOwnRules())
	return s
}

// Snapshot implements gatewayconfig.Source. It also returns a new pointer when the result of State changes.
func (s *Store) Snapshot() *gatewayconfig.Snapshot { return s.snapshot.Load() }

// Changed returns a channel that is closed at the next change.
func (s *Store) Changed() <-chan struct{} { return s.changed.Wait() }

// History returns the member's revisions.
func (s *Store) History() History { return s.State().GetRevisions() }

// State returns all that the member has. The caller must not modify its revisions and keys.
func (s *Store) State() *ringmodv1.SettingsUpdate {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &ringmodv1.SettingsUpdate{Revisions: s.history, Keys: s.Snapshot().Keys, Complete: !s.knownAt.IsZero(), IssueTokens: true}
}

// Summary describes the member's settings for others.
func (s *Store) Summary() *ringmodv1.SettingsSummary {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.history.Current()
	summary := &ringmodv1.SettingsSummary{
		Current: current.IDs(), Keys: keyring(s.Snapshot().Keys).ids(), Unknown: s.knownAt.IsZero(), Restored: current.IsRestored(),
		UnchangedFor: durationpb.New(time.Since(s.changedAt)), HasTokens: s.hasTokens, HasRules: s.hasRules, Merged: s.history.IsMerged(),
		SuspendsRestored: true,
	}
	proto.Merge(summary, s.cfg.Own)
	err := s.damaged
	if len(current) > 0 {
		summary.Number = current[0].GetNumber()
		err = cmp.Or(s.invalid, s.unsaved)
	}
	if err != nil {
		summary.Error = wire.Line(err.Error())
	}
	return summary
}

// Merge adds revisions and keys.
func (s *Store) Merge(ctx context.Context, u *ringmodv1.SettingsUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.merge(ctx, u)
}

// Receive merges a node's response.
func (s *Store) Receive(ctx context.Context, node string, u *ringmodv1.SettingsUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard[node] = true
	s.merge(ctx, u)
}

// hasHeard requires s.mu.
func (s *Store) hasHeard(nodes []string) bool {
	return !slices.ContainsFunc(nodes, func(id string) bool { return !s.heard[id] })
}

// merge requires s.mu.
func (s *Store) merge(ctx context.Context, u *ringmodv1.SettingsUpdate) {
	before, next := s.history, *s.Snapshot()
	if len(u.GetRevisions()) > 0 {
		s.history = before.with(u.GetRevisions(), historyLength)
		if !s.cfg.IsNode {
			s.history = s.history.Heads()
		}
	}
	if len(u.GetRestored()) > 0 {
		s.history = s.history.WithRestored(u.GetRestored())
	}
	keys := keyring(next.Keys).with(u.GetKeys())
	learned := u.GetComplete() && s.knownAt.IsZero()
	if !learned && slices.Equal(keys, next.Keys) && slices.Equal(before, s.history) {
		return
	}
	if learned {
		s.knownAt, s.damaged = time.Now(), nil
	}
	if !slices.Equal(before.Heads(), s.history.Heads()) {
		s.changedAt = time.Now()
		if s.invalid = s.load(&next); s.invalid != nil {
			s.cfg.Logger.ErrorContext(ctx, "cannot use the shared settings: upgrade this member", "err", s.invalid)
		} else {
			s.cfg.Logger.InfoContext(ctx, "loaded the shared settings", "revision", s.history[0].GetNumber())
		}
	}
	next.Keys = keys
	s.snapshot.Store(&next)
	s.usable.Store(!s.knownAt.IsZero() && s.invalid == nil)
	s.changed.Notify()
}

// load copies the content in force to a snapshot. The previous file stays in place of an invalid one. It also stays
// if the gateway requires a file that was removed, for the requests that Await has just admitted. It requires s.mu.
func (s *Store) load(to *gatewayconfig.Snapshot) error {
	effective := s.history.Effective()
	s.hasTokens, s.hasRules = effective.GetTokens() != "", effective.GetRules() != ""
	if s.missing() != "" {
		s.ready.Store(false)
	}
	var tokensErr, rulesErr error
	for _, r := range s.history.versions(Tokens) {
		if r.GetTokens() != "" && tokensErr == nil {
			_, tokensErr = access.Normalize([]byte(r.GetTokens()))
		}
	}
	if tokensErr == nil && (s.hasTokens || !s.cfg.Own.GetRequiresTokens()) {
		to.Tokens, to.Restored = effective.GetTokens(), s.hasTokens && s.history.IsRestored()
	}
	var rules *policy.Rules
	if s.hasRules {
		rules, rulesErr = policy.Parse([]byte(effective.GetRules()))
	}
	if rulesErr == nil && (s.hasRules || !s.cfg.Own.GetRequiresRules()) {
		to.Rules = rules
	}
	to.URLs = effective.GetUrls()
	return cmp.Or(tokensErr, rulesErr)
}

// Offer returns the next update for a member that has the revisions and keys with the given IDs. A gateway gets no history.
func (s *Store) Offer(have []uint64, toGateway bool) *ringmodv1.SettingsUpdate {
	state := s.State()
	missing := History(state.GetRevisions())
	if toGateway {
		missing = missing.Heads()
	}
	missing = sliceutil.Filter(missing, func(r *revision) bool { return !slices.Contains(have, r.GetId()) })
	return &ringmodv1.SettingsUpdate{
		Revisions:   missing[:min(len(missing), 1)],
		Keys:        sliceutil.Filter(state.GetKeys(), func(k *ringmodv1.SigningKey) bool { return !slices.Contains(have, k.GetId()) }),
		Complete:    state.GetComplete() && len(missing) <= 1,
		IssueTokens: true,
		Restored:    History(state.GetRevisions()).restoredIDs(),
	}
}

// IDs returns the IDs of the revisions and keys in u.
func IDs(u *ringmodv1.SettingsUpdate) []uint64 {
	return append(History(u.GetRevisions()).IDs(), keyring(u.GetKeys()).ids()...)
}
