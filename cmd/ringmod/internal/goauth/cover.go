package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// checkTyped returns an error if another URL that the person typed is evidently not in the cluster of gateway.
func (l *Login) checkTyped(ctx context.Context, a *account, gateway string) error {
	for _, other := range without(a.typed(), gateway) {
		offer, err := requestClient(ctx, other, "")
		foreign := errors.Is(err, errNoSignIn) || (err == nil && !isSameClient(offer.Client, a.Client))
		if err == nil && !foreign {
			if _, err = requestClient(ctx, other, a.bearer()); isRefusal(err) {
				_, err = a.exchange(ctx, []string{other}, oidc.ExchangeRequest{}, gatewayTimeout)
				foreign = err == nil || isRefusal(err)
			}
		}
		switch {
		case foreign:
			return fmt.Errorf("%s does not accept the sign-in of %s: list only gateways of one cluster, and sign in to others separately", other, gateway)
		case err != nil && !wantsIDToken(err):
			fmt.Fprintf(l.Prompts, "The sign-in was not tested at every gateway: %v\n", err)
		}
	}
	return nil
}

// addListed makes a cover the URLs that the operator has set for the cluster.
func (l *Login) addListed(a *account, listed []string) {
	for _, text := range listed {
		gateway, err := gatewayURL(text)
		switch {
		case err != nil || !strings.HasPrefix(text, "https://"):
			fmt.Fprintf(l.Prompts, "Ignoring the cluster's gateway %q, which is not a valid https:// URL.\n", textfmt.Line(text, maxMessage))
		case !a.covers(gateway):
			a.Listed = append(a.Listed, gateway)
		}
	}
}

// store saves a in place of the cluster's earlier accounts, because some providers keep only a person's
// latest refresh token. Another cluster's account loses a URL only if the person has typed it.
func (l *Login) store(ctx context.Context, a *account) error {
	files, err := accountFiles(l.Dir)
	if err != nil {
		return err
	}
	var replaced, overlapping []accountFile
	for _, file := range files {
		old, err := file.read()
		switch {
		case err != nil: // a damaged account covers nothing
		case a.replaces(ctx, old):
			replaced = append(replaced, file)
			a.Setup = cmp.Or(a.Setup, old.Setup)
			if a.isSamePerson(old) {
				a.Typed = append(a.Typed, without(old.typed(), a.typed()...)...)
				a.Listed = without(a.Listed, a.Typed...)
			}
		case slices.ContainsFunc(a.urls(), old.covers):
			overlapping = append(overlapping, file)
		}
	}
	for _, file := range overlapping {
		if err := file.locked(ctx, func() error { return l.separate(a, file) }); err != nil {
			return err
		}
	}
	if err := l.save(ctx, a); err != nil {
		return err
	}
	for _, file := range without(replaced, fileFor(l.Dir, a.Gateway)) { // revoking an old refresh token could also end the new one
		err = errors.Join(err, file.locked(ctx, func() error { return os.Remove(string(file)) }))
	}
	return err
}

func (l *Login) save(ctx context.Context, a *account) error {
	own := fileFor(l.Dir, a.Gateway)
	return own.locked(ctx, func() error { return own.write(a) })
}

// replaces reports whether old is an account for the same cluster. The word of one side is not enough.
func (a *account) replaces(ctx context.Context, old *account) bool {
	isMutual := a.covers(old.Gateway) && old.covers(a.Gateway)
	if isMutual || slices.Contains(a.typed(), old.Gateway) {
		return true
	}
	if !a.isSamePerson(old) {
		return false
	}
	if slices.Contains(old.Typed, a.Gateway) {
		return true
	}
	if a.Token == "" {
		return false
	}
	// The token gives that gateway nothing new: it already receives this person's ID tokens for the same client.
	accepted, err := requestClient(ctx, old.Gateway, a.Token)
	return err == nil && accepted.Reader != ""
}

// separate leaves each URL that a shares with the account in file to one of them.
func (l *Login) separate(a *account, file accountFile) error {
	other, err := file.read()
	if err != nil {
		return err
	}
	for _, gateway := range other.urls() {
		switch {
		case slices.Contains(a.Listed, gateway):
			a.Listed = without(a.Listed, gateway)
			fmt.Fprintf(l.Prompts, "The cluster also lists %s, which keeps its own sign-in. To replace that, run 'ringmod logout %[1]s' and sign in again.\n", gateway)
		case a.covers(gateway):
			other.Typed, other.Listed = without(other.Typed, gateway), without(other.Listed, gateway)
			fmt.Fprintf(l.Prompts, "Your sign-in to %s no longer covers %s.\n", other.Gateway, gateway)
		}
	}
	return file.write(other)
}

func isSameClient(a, b oidc.Client) bool { return a.Issuer == b.Issuer && a.ID == b.ID }

func (a *account) isSamePerson(other *account) bool {
	if a.Kind == staticAccount {
		return a.Token == other.Token
	}
	own, err := oidc.ParseUnverified(a.IDToken)
	theirs, otherErr := oidc.ParseUnverified(other.IDToken)
	return err == nil && otherErr == nil && isSameClient(a.Client, other.Client) && own.Value("sub") == theirs.Value("sub")
}

// without returns a copy of list that lacks the given elements.
func without[T comparable](list []T, omitted ...T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(e T) bool { return slices.Contains(omitted, e) })
}
