// Package access decides which modules a static token, an OIDC token or a signed-in person may
// read or publish, according to the token file (--auth-file, or else the cluster's). See
// docs/reference/files.md#token-file for the format.
//
// Module patterns apply to every request that names a module, including checksum lookups. Other
// checksum database files need access to at least one module. A token is listed in the file, issued by
// an OIDC issuer that the file trusts, or a sign-in token of the cluster.
// Tokens never appear in errors or logs.
//
// Package oidc verifies an issuer's tokens. The conditions on their claims, including those required for
// shared CI issuers, and the resulting reader names are decided here.
//
// Gateways exchange a person's ID token for a sign-in token because ringmod controls neither the ID token's size
// and lifetime nor the provider's availability. A sign-in token has only the claims that the file uses, and a hash
// of those conditions: if the file comes to need other claims, the gateway returns 401 instead of 403, so that the
// client renews the token. A missing claim does not show that the person lacks it, so the token also records the
// claims that blocks need. Every gateway both signs and verifies, so a key pair would protect nothing more than
// HS256 does.
package access

import (
	"cmp"
	"context"
	"crypto/sha256"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	reloadInterval     = time.Second
	keyRefreshInterval = 5 * time.Second
	maxFile            = 4 << 20 // bytes; about 40,000 tokens
)

// List is a token file that is reloaded when it changes. It is safe for concurrent use.
type List struct {
	cfg      Config
	file     *reload.File[*table] // nil without Config.File
	verifier *oidc.Verifier
	state    atomic.Pointer[state]
	updateMu sync.Mutex // serializes writes to state
}

// Config configures a List. All fields are optional.
type Config struct {
	// File takes precedence over the tokens in Settings.
	File string
	// Settings provides the cluster's tokens, and the keys for sign-in tokens.
	Settings gatewayconfig.Source
	// Private returns the patterns of the private modules, or an error while they are unknown.
	Private func(context.Context) (string, error)
	OIDC    oidc.Config
	// OnFileChange is called when the meaning of File changes, with its contents as Normalize returns them and the new
	// digest. before is empty at the start. It must not block or use the List.
	OnFileChange func(before, after, digest string)
}

// New returns a List. It fails if cfg.File is unreadable or invalid.
func New(cfg Config) (_ *List, err error) {
	cfg.OIDC.Logger = cmp.Or(cfg.OIDC.Logger, slog.New(slog.DiscardHandler))
	l := &List{cfg: cfg, verifier: oidc.NewVerifier(cfg.OIDC)}
	if cfg.File != "" {
		l.file, err = reload.Open(reload.Config[*table]{
			File: cfg.File, Max: maxFile, Interval: reloadInterval, Logger: cfg.OIDC.Logger,
			Parse:   func(data []byte) (*table, error) { return parse(data, reload.ReadableByAll(cfg.File)) },
			Salvage: salvage,
		})
		if err != nil {
			return nil, err
		}
	}
	l.state.Store(&state{table: noFile, changed: time.Now()})
	l.update(context.Background())
	return l, nil
}

// Run keeps the keys of the file's OIDC issuers current until ctx is done. If Run is not called,
// keys are fetched only when tokens arrive. Run also logs a warning if private modules need no token.
func (l *List) Run(ctx context.Context) {
	passes := task.Periodic(ctx, "tokens")
	var exposure string
	for ok := true; ok; ok = work.Sleep(ctx, keyRefreshInterval) == nil {
		s := l.current(ctx)
		l.verifier.Refresh(ctx, s.issuers)
		if s.signIn != nil {
			l.verifier.Watch(ctx, s.signIn.cli.Issuer)
		}
		if l.failure(s) == "" {
			passes.Succeeded()
		}
		exposure = l.logExposure(ctx, s.table, exposure)
	}
}

// Verdict is the access decision for a request.
type Verdict struct {
	Name    string // the token's name, or empty without a known token
	Shown   bool   // the request carried a token
	Unknown bool   // the request has a non-empty token that was not accepted
	Allowed bool   // the request may read the module
	Open    bool   // the module can be read without a token
	// Err explains why an expired token, an OIDC token or a sign-in token is rejected. Unknown is also set.
	Err error
	// Publisher identifies the holder of an OIDC or sign-in token that MayPublish allows, as in ringmodv1.Actor.Id.
	Publisher string
}

// Judge decides whether a request with header h may read the module at path. An empty path stands
// for a request that names no module, which requires access to at least one module.
func (l *List) Judge(ctx context.Context, h http.Header, path string) Verdict {
	s := l.current(ctx)
	id, v := l.authenticate(ctx, s, h)
	v.Open = allows(s.anonymous.read, path)
	v.Allowed = v.Open || id.mayRead(path)
	if !v.Allowed && len(id) > 0 {
		v.Err = id[0].readLimit
		v.Unknown = v.Err != nil
	}
	return v
}

// MayPublish is like Judge, but Allowed reports whether the request may publish versions of the
// module. Open is never set, and Unknown is set only together with Err.
func (l *List) MayPublish(ctx context.Context, h http.Header, path string) Verdict {
	id, v := l.authenticate(ctx, l.current(ctx), h)
	v.Allowed = id.mayPublish(path)
	if v.Allowed {
		v.Publisher = id[0].holder
	} else if len(id) > 0 {
		v.Err = id[0].publishLimit
	}
	v.Unknown = v.Err != nil
	return v
}

// Viewer returns the permissions of a request: those of the anonymous entry, plus those of its
// token if the token is known.
func (l *List) Viewer(ctx context.Context, h http.Header) viewer.Viewer {
	v, _ := l.Identify(ctx, h)
	return v
}

// Identify is like [List.Viewer], and also reports why a token is not accepted. Only Unknown and
// Err are set in the verdict.
func (l *List) Identify(ctx context.Context, h http.Header) (v viewer.Viewer, verdict Verdict) {
	s := l.current(ctx)
	id, verdict := l.authenticate(ctx, s, h)
	v.Name = verdict.Name
	for _, r := range id {
		v.Read = append(v.Read, r.read)
		v.Admin = v.Admin || r.admin
	}
	if allows(s.anonymous.read, "") {
		v.Read = append(v.Read, s.anonymous.read)
	}
	return v, Verdict{Unknown: verdict.Unknown, Err: verdict.Err}
}

// tokenOf returns a request's bearer token or Basic auth password, ignoring the user name.
func tokenOf(h http.Header) (token string, present bool) {
	if len(h["Authorization"]) == 0 {
		return "", false
	}
	if _, token, ok := (&http.Request{Header: h}).BasicAuth(); ok {
		return strings.TrimSpace(token), true // a token read from a file may end in a newline
	}
	scheme, token, _ := strings.Cut(h["Authorization"][0], " ")
	return strings.TrimSpace(token), strings.EqualFold(scheme, "Bearer")
}

// table is a parsed token file.
type table struct {
	readers   map[[sha256.Size]byte]identity // keyed by token hash, so that lookup timing does not help to guess a token
	anonymous rule
	signIn    *signIn // nil unless people can sign in
	trusts    []*trust
	people    []*trust // those of trusts that are for people
	issuers   []string // the distinct issuers in trusts
	lines     []entry
	warnings  []string
	unfilled  []error // for each line with a placeholder in place of a secret

	blocked         map[blockKey]bool
	blocksAddresses bool                       // blocked has an address
	blockedClaims   map[string]map[string]bool // the lowercase values of each claim
	absentClaims    sync.Map                   // the claims of blocks that a person was logged to lack

	placeholders sync.Map // see isPlaceholder

	// verified caches accepted OIDC tokens by hash. It is part of the table, so a reload empties it.
	verified lru.Cache[[sha256.Size]byte, identity]
}

// rule is a line of the token file. The zero rule grants nothing.
type rule struct {
	name          string
	holder        string // the issuer and subject of an OIDC token
	read, publish patterns.Set
	admin         bool
	expires       time.Time // zero for never

	// The limits explain a refusal that is due to a sign-in token, not to the file. Only the first rule of an identity has them.
	readLimit, publishLimit error
}

// allows reports whether s matches path or, if path is empty, includes any pattern at all.
func allows(s patterns.Set, path string) bool {
	if path == "" {
		return s.Include != ""
	}
	return s.Match(path)
}
