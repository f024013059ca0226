package revisions

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Confirm records a node's response to a gateway, after Receive has merged it. The confirmation counts from the time
// of the request, because the response may have been delayed for any time, as while the gateway was frozen.
func (s *Store) Confirm(requested time.Time, u *ringmodv1.SettingsUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	predatesSettings := u == nil && len(s.history) == 0
	if !u.GetComplete() && !predatesSettings {
		return
	}
	if last := s.confirmedAt.Load(); last == nil || requested.After(*last) {
		s.confirmedAt.Store(&requested)
	}
}

// IsConfirmed implements gatewayconfig.Source.
func (s *Store) IsConfirmed(now time.Time) bool { return s.isFresh(now) && !s.usesRestoredTokens() }

func (s *Store) usesRestoredTokens() bool { return s.Snapshot().Restored && !s.cfg.Own.GetOwnTokens() }

// isFresh reports whether the gateway has a node's confirmation, or needs none.
func (s *Store) isFresh(now time.Time) bool {
	return !s.cfg.Own.GetExpires() || s.cfg.Own.GetOwnTokens() || s.isCurrent(now)
}

// isCurrent reports whether a node, which may be the member itself, has confirmed the settings within their validity.
func (s *Store) isCurrent(now time.Time) bool {
	if s.cfg.IsNode {
		return s.usable.Load()
	}
	at := s.confirmedAt.Load()
	if at == nil || !s.usable.Load() {
		return false
	}
	// The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
	return max(now.Sub(*at), now.Round(0).Sub(*at)) < gatewayconfig.Validity
}

// AwaitConfirmed implements gatewayconfig.Source.
func (s *Store) AwaitConfirmed(ctx context.Context) error {
	for time.Since(s.opened) < responseWait && !s.isFresh(time.Now()) { // the gateway is still looking for the nodes
		if work.Sleep(ctx, readyPoll) != nil {
			break
		}
	}
	if !s.isFresh(time.Now()) && s.cfg.RequestConfirmation != nil {
		s.cfg.RequestConfirmation(ctx)
	}
	switch {
	case !s.isFresh(time.Now()):
		return refusal("this gateway serves no private modules until a node confirms that its tokens are current")
	case s.usesRestoredTokens():
		return &cacheapi.Error{
			Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter,
			Text: "this gateway serves no private modules, because its tokens were restored from a backup: " +
				"ask the proxy operator to run 'ringmod settings apply' with the current files, or 'ringmod settings confirm'",
		}
	}
	return nil
}
