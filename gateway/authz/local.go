package authz

import (
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
)

// ErrNoGrant means that a gateway without a token file refuses a private module to a client that is not local.
var ErrNoGrant = errors.New("the private module needs a grant")

// Private returns the comma-separated patterns of the private modules: the gateway's own, and those of the nodes.
type Private func() (own, nodes string)

// PublicOnly reports whether c is limited to public modules because there is no token file. It then has the
// permissions of the line "anyone - *,!PRIVATE".
func (a *Authorizer) PublicOnly(ctx context.Context, c Client) bool {
	return !c.Local && !a.Tokens.Enabled(ctx)
}

// checkPublic is checkToken for a client that is PublicOnly.
func (a *Authorizer) checkPublic(req *Request) Decision {
	own, nodes := a.Private()
	if req.Action == Enumerate || (own == "" && nodes == "") {
		return Decision{}
	}
	path, err := req.modulePath()
	if err == nil && (patterns.Set{Exclude: own}.Excludes(path) || patterns.Set{Exclude: nodes}.Excludes(path)) {
		err = ErrNoGrant
	}
	return Decision{Err: err}
}

func (a *Authorizer) publicViewer() viewer.Viewer {
	return viewer.Viewer{Read: []patterns.Set{{Include: "*", Exclude: patterns.Join(a.Private())}}}
}
