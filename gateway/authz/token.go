package authz

import (
	"context"
	"errors"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// The errors of a failed token check.
var (
	ErrNoToken      = errors.New("authentication required")
	ErrUnknownToken = errors.New("unknown token")
	ErrForbidden    = errors.New("permission denied")
	ErrNoTokenFile  = errors.New("no token file is configured")
)

// InvalidTokenError wraps ErrUnknownToken with the reason for the rejection, such as expiry.
type InvalidTokenError struct{ Cause error }

func (e *InvalidTokenError) Error() string { return e.Cause.Error() }

func (e *InvalidTokenError) Unwrap() []error { return []error{ErrUnknownToken, e.Cause} }

// modulePath returns the module that req is about, or "" if it names none.
func (req *Request) modulePath() (string, error) {
	if req.Object == "" {
		return req.Module, nil
	}
	before, _, ok := strings.Cut(req.Object, "/@")
	isPlainPath := ok && !strings.Contains(before, "!") && !strings.HasPrefix(before, "sumdb/")
	if req.Action == Read && isPlainPath {
		// Skip parsing: the path has no escapes, and an invalid name is rejected before it is
		// served.
		return before, nil
	}
	t, err := target.Parse(req.Object)
	return t.Path, err
}

func (a *Authorizer) checkToken(ctx context.Context, req *Request) Decision {
	path, err := req.modulePath()
	if err != nil {
		return Decision{Err: err}
	}
	var v access.Verdict
	if req.Action == Publish {
		v = a.Tokens.MayPublish(ctx, req.Client.Header, path)
	} else {
		v = a.Tokens.Judge(ctx, req.Client.Header, path)
	}
	d := Decision{Reader: v.Name, Publisher: v.Publisher, Restricted: !v.Open || req.Action == Enumerate}
	switch {
	case v.Err != nil && !v.Allowed, v.Unknown && req.Action == Enumerate:
		d.Err = rejection(v)
	case v.Allowed:
	case v.Name != "":
		d.Err = ErrForbidden
	case v.Shown:
		d.Err = ErrUnknownToken
	default:
		d.Err = ErrNoToken
	}
	return d
}

// rejection returns the error for a token that was not accepted, or nil.
func rejection(v access.Verdict) error {
	switch _, isStatus := errors.AsType[*cacheapi.Error](v.Err); {
	case isStatus: // becomes 403 or 503
		return v.Err
	case v.Err != nil:
		return &InvalidTokenError{v.Err}
	case v.Unknown:
		return ErrUnknownToken
	}
	return nil
}
