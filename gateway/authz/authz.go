// Package authz decides whether a gateway may serve, publish or prefetch an object.
//
// Authorize checks a request against tokens, purges and the rules for zips. It runs before the
// memory cache is read, so a check added here also applies to memory hits.
//
// It only combines the checks. Package access decides what a token grants, package purge what is purged, and
// package policy what the rules deny.
package authz

import (
	"context"
	"errors"
	"net/http"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/viewer"
)

// ErrDeniedByRule means that a rule refuses a zip.
var ErrDeniedByRule = errors.New("denied by a rule")

// Action is what a request does.
type Action uint8

const (
	// Read reads an object, or reveals that a module exists.
	Read Action = iota
	// Enumerate starts a listing, whose entries the caller must then check with Read. An unknown
	// token is rejected, so that a revoked one does not silently get anonymous access.
	Enumerate
	// Publish creates a version. It always requires a token.
	Publish
	// Prefetch is a read by the gateway itself, which needs no token.
	Prefetch
)

// Client is the sender of a request.
type Client struct {
	// Header carries the client's credentials.
	Header http.Header
	// Local is set for a client on the gateway's machine, which needs no grant while there is no token file.
	Local bool
}

// Request is an action on an object or on a whole module.
type Request struct {
	Action Action
	Client Client
	// Object is a GOPROXY path without its leading slash. It is parsed only if
	// necessary, which keeps memory hits cheap.
	Object string
	// Module is the module path if Object is empty. Purges are not checked in that case.
	Module string
	// CachedOnly keeps the rules from causing upstream requests, such as for a version's age.
	CachedOnly bool
}

// Decision is the result of Authorize.
type Decision struct {
	// Reader is the name of the client's token, or empty without a known token.
	Reader string
	// Publisher is access.Verdict.Publisher.
	Publisher string
	// Restricted is set if shared caches must not store the response.
	Restricted bool
	// Err is nil if the request is allowed. Otherwise it is one of this package's errors, a
	// *target.Error, or an error from Authorizer.Tokens, Purged or Policy.
	Err error
	// Verdict is set if the zip violates a rule. The read may still be allowed, as in a dry run.
	Verdict *engine.Verdict
}

// Authorizer holds the inputs of a decision. It is safe for concurrent use.
type Authorizer struct {
	// Tokens is the token file. While it is nil or not enabled, nobody may publish, and only local clients may
	// read private modules.
	Tokens *access.List
	// Private is required, except for Publish and Prefetch.
	Private Private
	// Purged returns an error if an object has been purged. It is required.
	Purged func(object string) error
	// Policy holds the rules for zips. It may be nil.
	Policy *engine.Engine
	// Memory identifies the zips that would be served from memory. It may be nil.
	Memory engine.Memory
}

// Authorize checks the token, then purges, then rules, so that a client without access to a
// module learns nothing about it.
func (a *Authorizer) Authorize(ctx context.Context, req *Request) (d Decision) {
	switch {
	case req.Action == Prefetch:
	case a.Tokens.Enabled(ctx):
		d = a.checkToken(ctx, req)
	case req.Action == Publish:
		d.Err = ErrNoTokenFile
	case !req.Client.Local:
		d = a.checkPublic(req)
	}
	if d.Err != nil || req.Object == "" {
		return d
	}
	if d.Err = a.Purged(req.Object); d.Err != nil {
		// Report a rule's denial rather than the purge, as a 410 makes the go command try the next
		// proxy. Ignore a denial due to an unknown age or license, which the purge may have caused.
		if req.Action == Read {
			v, _ := a.Policy.CheckZip(ctx, req.Object, true, a.Memory)
			denied := v != nil && v.Denied
			if denied && !v.Undated && !v.LicensesUnknown() {
				d.Verdict, d.Err = v, ErrDeniedByRule
			}
		}
		return d
	}
	if req.Action == Read {
		d.Verdict, d.Err = a.Policy.CheckZip(ctx, req.Object, req.CachedOnly, a.Memory)
	}
	readDenied := d.Verdict != nil && d.Verdict.Denied
	if readDenied || (req.Action == Prefetch && !a.Policy.MayPrefetch(ctx, req.Object)) {
		d.Err = ErrDeniedByRule
	}
	return d
}

// Viewer returns the permissions by which a handler filters its results. Without a token file, a local
// client is an admin. A token that is not accepted gets the anonymous permissions and an error, which
// is a *cacheapi.Error with the reason Busy if the token could not be verified.
func (a *Authorizer) Viewer(ctx context.Context, c Client) (viewer.Viewer, error) {
	if !a.Tokens.Enabled(ctx) {
		if c.Local {
			return viewer.Unrestricted(), nil
		}
		return a.publicViewer(), nil
	}
	v, verdict := a.Tokens.Identify(ctx, c.Header)
	return v, rejection(verdict)
}
