package operate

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
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var (
	errUntold  = errors.New("some members were not notified")
	errUnasked = errors.New("some upstream requests failed")
)

// Refresh has all nodes and gateways ask upstream again for what they remember of modules. Its
// error says which of them were not told, or that upstream had no answer.
func (c *Client) Refresh(ctx context.Context, names []modname.Name) error {
	for _, n := range names {
		if semver.IsValid(n.Version) && !n.IsCanonical() { // v1.2 is for go commands to choose by
			return settings.Usagef("%w", n.Canonical())
		}
	}
	var untold []string
	unasked := false
	for _, n := range names {
		r, err := ask(ctx, c, ringmodv1.AdminServiceClient.Refresh, refreshRequest(n))
		if err == nil {
			err = c.Print(r, func() { printRefresh(c.Out, n.String(), r) })
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
		untold = append(untold, wordsOf(r.GetUnconfirmed())...)
		unasked = unasked || slices.ContainsFunc(r.GetObjects(), func(o *ringmodv1.Refreshed) bool { return o.GetError() != nil })
	}
	switch {
	case len(untold) > 0:
		return fmt.Errorf("%w: %s", errUntold, listed(slices.Compact(slices.Sorted(slices.Values(untold)))))
	case unasked:
		return errUnasked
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

// printRefresh says what upstream has said, and which members look again.
func printRefresh(out io.Writer, subject string, resp *ringmodv1.RefreshResponse) {
	if len(resp.GetObjects()) == 0 {
		fmt.Fprintf(out, "%s: will be refetched on the next request.\n", subject)
	}
	var t Table
	for _, o := range resp.GetObjects() {
		t.Row(o.GetTarget(), refreshedAs(o))
	}
	t.Print(out, "")
	fmt.Fprintf(out, "Notified: %s.\n", listed(wordsOf(resp.GetConfirmed())))
	if ids := wordsOf(resp.GetUnconfirmed()); len(ids) > 0 {
		fmt.Fprintf(out, "NOT NOTIFIED: %s. Their cached responses expire within 60s.\n", listed(ids))
	}
}

func refreshedAs(o *ringmodv1.Refreshed) string {
	said := "unchanged"
	if t, err := target.Parse(o.GetTarget()); err == nil && t.Kind.Immutable() {
		said = "already cached"
	}
	switch {
	case o.GetError() != nil:
		e := o.GetError()
		said = cmp.Or(e.GetText(), strings.ToLower(strings.TrimPrefix(e.GetReason().String(), "REASON_")))
		if e.GetSource() != "" {
			said = e.GetSource() + ": " + said
		}
		return Words(said)
	case o.GetChanged():
		said = "updated"
	}
	if o.GetVersion() != "" {
		said += ", " + Words(o.GetVersion())
	}
	if o.Versions != nil {
		said += ", " + Number(int(o.GetVersions()), "version", "versions")
	}
	return said
}
