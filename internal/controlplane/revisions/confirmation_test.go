package revisions

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func newGateway(own *ringmodv1.SettingsSummary) *Store {
	return New(Config{Own: own, Seeded: true, Nodes: func() []string { return []string{"a"} }, Logger: slog.New(slog.DiscardHandler)})
}

// respond lets the node respond after a delay.
func respond(ctx context.Context, s *Store, delay time.Duration, u *ringmodv1.SettingsUpdate) {
	requested := time.Now()
	time.Sleep(delay)
	s.Receive(ctx, "a", u)
	s.Confirm(requested, u)
}

func TestOnlyARecentAndCompleteResponseConfirmsTheSettings(t *testing.T) {
	t.Parallel()
	saved := after(tokens(t, "a"))
	for name, tt := range map[string]struct {
		saved    *ringmodv1.SettingsUpdate
		response *ringmodv1.SettingsUpdate
		delay    time.Duration
		want     time.Duration // of the confirmation
	}{
		"the same settings":       {update(saved), update(), 0, gatewayconfig.Validity},
		"no settings":             {nil, update(), 0, gatewayconfig.Validity},
		"a heartbeat":             {update(saved), update(), 5 * time.Second, gatewayconfig.Validity - 5*time.Second},
		"read after a freeze":     {update(saved), update(), time.Minute, 0},
		"an uninformed node":      {update(saved), &ringmodv1.SettingsUpdate{}, 0, 0},
		"a node after a rollback": {update(saved), nil, 0, 0},
		"unusable settings":       {update(saved), update(after("?", saved)), 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newGateway(&ringmodv1.SettingsSummary{Expires: true})
			if s.Merge(t.Context(), tt.saved); s.IsConfirmed(time.Now()) {
				t.Errorf("%s: saved settings count as confirmed", name)
			}
			respond(t.Context(), s, tt.delay, tt.response)
			start := time.Now()
			for s.IsConfirmed(time.Now()) && time.Since(start) < time.Hour {
				time.Sleep(time.Second)
			}
			if got := time.Since(start); got != tt.want || s.AwaitConfirmed(t.Context()) == nil {
				t.Errorf("%s: confirmed for %v, want %v", name, got, tt.want)
			}
		})
	}
}

func TestEdgesAndGatewaysWithTheirOwnTokensNeedNoConfirmation(t *testing.T) {
	t.Parallel()
	for _, own := range []*ringmodv1.SettingsSummary{{}, {Expires: true, OwnTokens: true}} {
		if err := newGateway(own).AwaitConfirmed(t.Context()); err != nil {
			t.Errorf("%v: %v", own, err)
		}
	}
}

func TestNoResponseOpensAGatewayThatRequiresAFile(t *testing.T) {
	t.Parallel()
	for part, own := range map[Part]*ringmodv1.SettingsSummary{Tokens: {RequiresTokens: true}, Rules: {RequiresRules: true}} {
		synctest.Test(t, func(t *testing.T) {
			s := newGateway(own)
			s.cfg.ServesAlone = func() bool { return true }
			without := change(URLs, "https://a.test")
			with := change(Rules, "rules: []", change(Tokens, tokens(t, "a"), without))
			for i, u := range []*ringmodv1.SettingsUpdate{{}, nil, update(), update(without), update(with), update(change(part, "", with))} {
				respond(t.Context(), s, 0, u)
				if err, serves := s.Await(t.Context()), i == 4; (err == nil) != serves {
					t.Errorf("%v, response %d: got %v", own, i, err)
				}
			}
			if got := s.Snapshot(); got.Tokens == "" || got.Rules == nil {
				t.Errorf("%v: requests that were admitted before the removal get %+v", own, got)
			}
		})
	}
}
