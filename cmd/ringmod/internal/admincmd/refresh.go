package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var (
	errNotNotified    = errors.New("some members were not notified")
	errUpstreamFailed = errors.New("some upstream requests failed")
)

// Refresh invalidates the cached documents and 404s for the given names on all members, and queries
// upstream again. It fails if a member was not notified or an upstream request failed.
func (c *Client) Refresh(ctx context.Context, names []modname.Name) error {
	for _, n := range names {
		if semver.IsValid(n.Version) && !n.IsCanonical() { // reject a prefix such as v1.2, because the go command resolves that query itself
			return settings.Usagef("%w", n.Canonical())
		}
	}
	var notNotified []string
	upstreamFailed, guard := false, c.PrivateGuard(ctx)
	for _, n := range names {
		if !n.Below {
			if err := guard(n.Path); errors.Is(err, privacy.ErrOnlyOnClient) {
				c.Warn("%s is only marked as outdated: %v", n, err)
				n = modname.Name{Path: n.Path, Below: true} // for a prefix, the node sends no upstream request
			} else if err != nil {
				return err
			}
		}
		r, err := invoke(ctx, c, ringmodv1.AdminServiceClient.Refresh, refreshRequest(n))
		if err == nil {
			err = c.Print(r, func() { printRefresh(c.Out, n.String(), r) })
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
		notNotified = append(notNotified, sliceutil.Map(r.GetUnconfirmed(), Sanitize)...)
		upstreamFailed = upstreamFailed || slices.ContainsFunc(r.GetObjects(), func(o *ringmodv1.Refreshed) bool { return o.GetError() != nil })
	}
	switch {
	case len(notNotified) > 0:
		return fmt.Errorf("%w: %s", errNotNotified, textfmt.List(slices.Compact(slices.Sorted(slices.Values(notNotified)))))
	case upstreamFailed:
		return errUpstreamFailed
	default:
		return nil
	}
}

func refreshRequest(n modname.Name) *ringmodv1.RefreshRequest {
	switch {
	case n.Below:
		return &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: n.Path}}
	case n.Target != "":
		return &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Target{Target: n.Target}}
	default:
		return &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Module{Module: versionOf(n)}}
	}
}

func printRefresh(out io.Writer, subject string, resp *ringmodv1.RefreshResponse) {
	if len(resp.GetObjects()) == 0 {
		fmt.Fprintf(out, "%s: will be refetched on the next request.\n", subject)
	}
	var t Table
	for _, o := range resp.GetObjects() {
		t.Row(o.GetTarget(), describeRefreshed(o))
	}
	t.Print(out, "")
	fmt.Fprintf(out, "Notified: %s.\n", JoinSanitized(resp.GetConfirmed()))
	if ids := sliceutil.Map(resp.GetUnconfirmed(), Sanitize); len(ids) > 0 {
		fmt.Fprintf(out, "NOT NOTIFIED: %s. Their cached responses expire within 60s.\n", textfmt.List(ids))
	}
}

func describeRefreshed(o *ringmodv1.Refreshed) string {
	text := "unchanged"
	if t, err := target.Parse(o.GetTarget()); err == nil && t.Kind.Immutable() {
		text = "already cached"
	}
	switch {
	case o.GetError() != nil:
		e := o.GetError()
		text = cmp.Or(e.GetText(), strings.ToLower(strings.TrimPrefix(e.GetReason().String(), "REASON_")))
		if e.GetSource() != "" {
			text = e.GetSource() + ": " + text
		}
		return Sanitize(text)
	case o.GetChanged():
		text = "updated"
	}
	if o.GetVersion() != "" {
		text += ", " + Sanitize(o.GetVersion())
	}
	if o.Versions != nil {
		text += ", " + textfmt.Number(int(o.GetVersions()), "version", "versions")
	}
	return text
}
