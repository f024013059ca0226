package oidctest

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Settings is the gatewayconfig.Source of a cluster that issues sign-in tokens.
type Settings struct {
	// Unknown makes Await fail after ten seconds.
	Unknown atomic.Bool
	// Unconfirmed makes AwaitConfirmed wait for five seconds, and fail if it is still set then.
	Unconfirmed atomic.Bool

	snapshot atomic.Pointer[gatewayconfig.Snapshot]
}

// NewSettings returns settings with a token file and a new key, whose ID is 1.
func NewSettings(tokens string) *Settings {
	s, key := &Settings{}, &ringmodv1.SigningKey{Id: 1, Secret: []byte(rand.Text() + rand.Text())[:32], Created: timestamppb.Now()}
	s.snapshot.Store(&gatewayconfig.Snapshot{Tokens: tokens, Keys: []*ringmodv1.SigningKey{key}})
	return s
}

// Change replaces the snapshot with an edited copy.
func (s *Settings) Change(edit func(*gatewayconfig.Snapshot)) {
	next := *s.Snapshot()
	edit(&next)
	s.snapshot.Store(&next)
}

// SetTokens replaces the token file.
func (s *Settings) SetTokens(text string) {
	s.Change(func(next *gatewayconfig.Snapshot) { next.Tokens = text })
}

// Snapshot implements gatewayconfig.Source.
func (s *Settings) Snapshot() *gatewayconfig.Snapshot { return s.snapshot.Load() }

// Await implements gatewayconfig.Source.
func (s *Settings) Await(ctx context.Context) error {
	if !s.Unknown.Load() {
		return nil
	}
	_ = work.Sleep(ctx, 10*time.Second)
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the settings are unknown"}
}

// IsConfirmed implements gatewayconfig.Source.
func (s *Settings) IsConfirmed(time.Time) bool { return !s.Unconfirmed.Load() }

// AwaitConfirmed implements gatewayconfig.Source.
func (s *Settings) AwaitConfirmed(ctx context.Context) error {
	if s.Unconfirmed.Load() {
		_ = work.Sleep(ctx, 5*time.Second)
	}
	if s.Unconfirmed.Load() {
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the settings are not confirmed"}
	}
	return nil
}
