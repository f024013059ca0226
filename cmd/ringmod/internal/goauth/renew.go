package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
)

const (
	// shortTimeout limits the delay of a go command that may succeed with the stored token.
	shortTimeout = 2 * time.Second
	// retryEvery is how long such commands skip a provider that has timed out, or a gateway without sign-in tokens.
	retryEvery = time.Minute
)

// occasion is the reason for which a token is needed.
type occasion int

const (
	routine   occasion = iota // the stored token may do, even if it has expired
	rejection                 // a gateway has returned 401
	printing                  // the token should last as long as possible
)

func within(period time.Duration, t time.Time) bool { return time.Since(t).Abs() < period }

// needsRenewal is false just after an attempt, so that concurrent go commands share its result.
func (a *account) needsRenewal(why occasion) bool {
	recent := within(replaceEvery, a.Renewed)
	switch {
	case a.RefreshToken == "":
		return false
	case why == routine:
		paused := a.TimedOut && within(retryEvery, a.Renewed)
		return a.remaining() < renewBefore && !recent && !paused
	case why == rejection && within(replaceEvery, a.Rejected):
		return a.Failure != "" && !a.Refused // the provider may have recovered
	default: // a routine attempt may have given up too early
		return !recent || a.Failure != ""
	}
}

// needsExchange reports whether to exchange an ID token that was not just renewed.
func (a *account) needsExchange(why occasion) bool {
	switch {
	case a.idRemaining() <= 0:
		return false
	case why == rejection:
		return !within(replaceEvery, a.Rejected)
	case a.Token == "":
		return !within(retryEvery, a.Exchanged)
	default:
		return a.remaining() < renewBefore && a.idRemaining() > renewBefore && !within(replaceEvery, a.Exchanged)
	}
}

// current returns the account, after renewing its tokens if necessary. It tries gateway before the
// account's others. If the file cannot be updated, it returns both the account and an error.
func (f accountFile) current(ctx context.Context, gateway string, why occasion) (*account, error) {
	a, err := f.read()
	isDue := func() bool { return a.needsRenewal(why) || a.needsExchange(why) }
	if err != nil || !isDue() {
		return a, err
	}
	lastSeen := a.Renewed
	err = f.locked(ctx, func() (err error) {
		if a, err = f.read(); err != nil || !isDue() {
			return err
		}
		if !a.Renewed.Equal(lastSeen) && why == rejection && within(replaceEvery, a.Rejected) {
			return nil // a concurrent command has just tried
		}
		renewed := false
		if a.needsRenewal(why) {
			if err := f.renew(ctx, a, why); err != nil {
				return err
			}
			renewed = a.Failure == ""
		}
		if renewed || a.needsExchange(why) {
			a.replaceToken(ctx, gateway, why)
		}
		if why == rejection && (renewed || !within(replaceEvery, a.Rejected)) {
			a.Rejected = time.Now()
		}
		return f.write(a)
	})
	return a, err
}

// renew requests an ID token and stores the outcome. It returns only errors of the file.
func (f accountFile) renew(ctx context.Context, a *account, why occasion) error {
	if err := f.write(a); err != nil { // do not use up the refresh token if its successor cannot be stored
		return err
	}
	timeout := requestTimeout
	mayGetGrace := why == routine && a.Token != ""
	hasValidToken := why != printing && a.idRemaining() > 0
	isRetry := why == rejection && within(replaceEvery, a.Rejected)
	if mayGetGrace || hasValidToken || isRetry {
		timeout = shortTimeout
	}
	start := time.Now()
	discovering, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	provider, err := a.provider(discovering)
	if err == nil {
		// An interrupted request could use up the refresh token, and Ctrl-C in a go command also reaches this process.
		held := make(chan os.Signal, 1)
		signal.Notify(held, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		defer signal.Stop(held)
		var renewed oidc.Credentials
		renewed, err = provider.Renew(context.WithoutCancel(ctx), a.Credentials)
		a.RefreshToken = cmp.Or(renewed.RefreshToken, a.RefreshToken)
		if err == nil {
			a.Credentials = renewed
		}
	}
	a.Renewed, a.Failure, a.TimedOut = time.Now(), "", false
	a.Refused = errors.Is(err, oidc.ErrRefused)
	if err != nil {
		a.Failure, a.TimedOut = err.Error(), time.Since(start) >= shortTimeout
	}
	return f.write(a)
}

// replaceToken gets a new sign-in token. After a transient error it keeps the old one, because only that works in an outage of the provider.
func (a *account) replaceToken(ctx context.Context, gateway string, why occasion) {
	timeout := shortTimeout
	if why == rejection {
		timeout = requestTimeout
	}
	result, err := a.exchange(ctx, a.startingAt(gateway), oidc.ExchangeRequest{}, timeout)
	a.Exchanged = time.Now()
	isLastResort := why == rejection && a.Failure == ""
	unproven := why == rejection || a.Token == ""
	switch {
	case err == nil && unproven && someRefuse(ctx, gateway, result.Token):
		a.Token, a.Expiry = "", time.Time{}
	case err == nil:
		a.Token, a.Expiry = result.Token, result.Expiry
	case wantsIDToken(err), hasStatus(err, http.StatusForbidden), isLastResort:
		a.Token, a.Expiry = "", time.Time{} // the gateway accepts the ID token, or says why it does not
	}
}

// expiredError explains why the account has no valid token. cause may be nil.
func (a *account) expiredError(cause error) error {
	if cause == nil {
		cause = errors.New(cmp.Or(a.Failure, "the provider has issued no newer token"))
	}
	return fmt.Errorf("the sign-in has expired and was not renewed: %w; run 'ringmod login %s', or try again later if the provider is down", cause, a.Gateway)
}
