package goauth

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// longestLifetime is more than any gateway grants.
const longestLifetime = 365 * 24 * time.Hour

// printPersonal prints a new token for tools that cannot run a GOAUTH command.
func (h *Helper) printPersonal(ctx context.Context, file accountFile, gateway string, out io.Writer) error {
	a, err := file.current(ctx, gateway, printing)
	switch {
	case a != nil && a.idRemaining() <= 0:
		return a.expiredError(err)
	case err != nil:
		return err
	case a.Failure != "":
		fmt.Fprintf(h.Notes, "warning: the sign-in was not renewed: %s\n", a.Failure)
	}
	wanted := min(cmp.Or(h.Lifetime, longestLifetime), longestLifetime)
	request := oidc.ExchangeRequest{ReadOnly: h.ReadOnly, LifetimeSeconds: int(math.Ceil(wanted.Seconds()))}
	result, err := a.exchange(ctx, a.startingAt(gateway), request, requestTimeout)
	kind := "This token has all your grants"
	switch {
	case wantsIDToken(err) && h.ReadOnly:
		return fmt.Errorf("the cluster cannot issue read-only tokens until it is upgraded: %w", err)
	case wantsIDToken(err), err == nil && !h.ReadOnly && someRefuse(ctx, gateway, result.Token):
		result = oidc.ExchangeResponse{Token: a.IDToken, Expiry: time.Now().Add(a.idRemaining())}
		kind = "Not all gateways accept sign-in tokens, so this is your ID token. It has all your grants"
	case err != nil:
		return err
	case h.ReadOnly:
		kind = "This token is read-only"
	}
	lifetime := time.Until(result.Expiry)
	fmt.Fprintf(h.Notes, "%s, and expires in %s (%s).\n", kind, textfmt.Duration(lifetime), result.Expiry.UTC().Format(time.RFC3339))
	if h.Lifetime > lifetime+time.Minute {
		fmt.Fprintln(h.Notes, "warning: the gateway allows less than --lifetime; only a --read-only token can outlast the ID token, if the operator allows it")
	}
	return h.print(out, nil, result.Token)
}
