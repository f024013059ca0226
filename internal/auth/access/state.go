package access

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxStatusText = 400

var (
	// noFile is the table of a gateway without a token file. It grants nothing: package authz decides in that case.
	noFile     = &table{}
	noSettings = &gatewayconfig.Snapshot{}
)

// state is the table and the settings that are in force together. A change of either replaces it.
type state struct {
	*table

	settings *gatewayconfig.Snapshot
	invalid  string // why table is not that of settings.Tokens
	digest   string
	changed  time.Time // when digest last changed
	accepted *headerCache
}

func (l *List) snapshot() *gatewayconfig.Snapshot {
	if l.cfg.Settings == nil {
		return noSettings
	}
	return l.cfg.Settings.Snapshot()
}

func (s *state) isFor(own *table, settings *gatewayconfig.Snapshot) bool {
	return s.settings == settings && (own == nil || own == s.table)
}

func (l *List) current(ctx context.Context) *state {
	if s := l.state.Load(); s.isFor(l.file.Current(ctx), l.snapshot()) {
		return s
	}
	return l.update(ctx)
}

func (l *List) update(ctx context.Context) *state {
	l.updateMu.Lock()
	defer l.updateMu.Unlock()
	old, own, settings := l.state.Load(), l.file.Current(ctx), l.snapshot()
	if old.isFor(own, settings) {
		return old
	}
	s := &state{table: own, settings: settings, digest: old.digest, changed: old.changed, accepted: newHeaderCache()}
	if own == nil {
		s.table, s.invalid = l.clusterTable(ctx, old, settings.Tokens)
	}
	if s.table != old.table {
		s.digest = s.table.hash()
	}
	if s.digest != old.digest {
		s.changed = time.Now()
		l.logChange(ctx, old, s)
		if own != nil && l.cfg.OnFileChange != nil {
			l.cfg.OnFileChange(format(old.lines), format(s.lines), s.digest)
		}
	}
	l.state.Store(s)
	return s
}

// clusterTable parses the cluster's tokens. If it cannot, as with the syntax of a later release, it returns
// the previous table or one that grants nothing.
func (l *List) clusterTable(ctx context.Context, old *state, text string) (_ *table, invalid string) {
	if text == "" {
		return noFile, ""
	}
	if old.settings != nil && old.settings.Tokens == text {
		return old.table, old.invalid
	}
	t, err := parse([]byte(text), false)
	if err == nil {
		return t, ""
	}
	l.cfg.OIDC.Logger.ErrorContext(ctx, "cannot load the cluster's tokens", "err", err)
	if t = old.table; t == noFile {
		t = &table{}
	}
	return t, "the cluster's tokens: " + err.Error()
}

func (l *List) logChange(ctx context.Context, old, s *state) {
	log := l.cfg.OIDC.Logger
	for _, warning := range s.warnings {
		log.WarnContext(ctx, "the token file may have a mistake", "err", warning)
	}
	for _, err := range s.unfilled {
		log.WarnContext(ctx, "the token file was not filled in", "err", err)
	}
	if old.settings != nil { // otherwise the process is starting
		log.InfoContext(ctx, "the tokens changed", "digest", s.digest, "added", s.namesNotIn(old.table), "removed", old.namesNotIn(s.table))
	}
}

// Enabled reports whether there is a token file at the moment. l may be nil.
func (l *List) Enabled(ctx context.Context) bool {
	return l != nil && (l.file != nil || l.current(ctx).table != noFile)
}

// HasTokens is like Enabled, but is false for a file that only grants anonymous access.
func (l *List) HasTokens(ctx context.Context) bool {
	return l.Enabled(ctx) && !l.current(ctx).isOnlyAnonymous()
}

func (t *table) isOnlyAnonymous() bool {
	return t.anonymous.read.Include != "" && len(t.readers) == 0 && len(t.trusts) == 0 && t.signIn == nil
}

func (l *List) failure(s *state) string {
	if l.file != nil {
		return l.file.Failure()
	}
	return s.invalid
}

// Status describes the token file for the cluster's health. It never returns nil.
func (l *List) Status() *ringmodv1.TokensStatus {
	s := l.current(context.Background())
	status := &ringmodv1.TokensStatus{Digest: s.digest, Error: textfmt.Line(l.failure(s), maxStatusText), UnchangedFor: durationpb.New(time.Since(s.changed))}
	for _, issuer := range s.issuers {
		if err := l.verifier.Failure(issuer); err != nil {
			status.Issuers = append(status.Issuers, &ringmodv1.LoadFailure{Name: issuer, Error: textfmt.Line(err.Error(), maxStatusText)})
		}
	}
	return status
}
