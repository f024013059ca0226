package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// Login implements "ringmod login" and "ringmod logout".
type Login struct {
	Dir     string // see AccountsDir
	Program string // the name under which the go command finds ringmod
	Device  bool   // use a device code even if there is a browser
	// Browser opens a page. It is nil on a machine without a browser.
	Browser func(url string) error
	// Out gets the result, and Prompts the instructions and warnings.
	Out, Prompts io.Writer

	// These describe the settings that SignIn preserves or warns about.
	GoEnv        goenv.Settings
	DefaultProxy string // the go command's default GOPROXY
	Getenv       func(string) string
	Netrc        string // the file need not exist
}

var errNoHome = errors.New("there is no directory for credentials: set HOME")

// gatewayURL returns the form of a URL that names an account.
func gatewayURL(text string) (string, error) {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := gatewayclient.Flags{Gateway: text}.URL()
	if err != nil || !oidc.IsSecure(u) || strings.ContainsFunc(gatewayclient.Address(u), isUnsafe) {
		return "", settings.Usagef("specify the gateway's https:// URL, or several as 'NEAR|FAR'; the go command sends credentials only over HTTPS")
	}
	return gatewayclient.Address(u), nil
}

// isUnsafe reports whether c could end a word of GOAUTH or of a shell command. PowerShell also accepts typographic quotes.
func isUnsafe(c rune) bool {
	return c == ';' || !unicode.IsPrint(c) || unicode.Is(unicode.Quotation_Mark, c)
}

// gatewayURLs parses a list such as "near|far". Its result is not empty and has no duplicates.
func gatewayURLs(list string) (gateways []string, _ error) {
	for text := range strings.SplitSeq(list, "|") {
		text = strings.TrimSpace(text)
		if !(goenv.Entry{Text: text}).IsProxy() {
			return nil, settings.Usagef("specify only gateways, without %q", text)
		}
		gateway, err := gatewayURL(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(gateways, gateway) {
			gateways = append(gateways, gateway)
		}
	}
	return gateways, nil
}

// SignIn gets and stores the credentials for a cluster. address is the URL of a gateway, or several separated by "|".
func (l *Login) SignIn(ctx context.Context, address string) error {
	typed, err := gatewayURLs(address)
	if err != nil || l.Dir == "" {
		return cmp.Or(err, errNoHome)
	}
	gateway, client, err := firstOffer(ctx, typed)
	if err != nil {
		return err
	}
	a := &account{Client: client, Gateway: typed[0], Typed: typed[1:]}
	provider, err := a.provider(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(l.Prompts, "Signing in to the application %q at %s.\n", textfmt.Line(client.ID, maxMessage), client.Issuer)
	if a.Credentials, err = l.authenticate(ctx, provider); errors.Is(err, oidc.ErrScope) {
		fmt.Fprintln(l.Prompts, "The provider refused a scope. Trying again with fewer scopes.")
		a.Credentials, err = l.authenticate(ctx, provider.WithoutOptionalScopes())
	}
	if err != nil {
		return fmt.Errorf("sign-in failed: %w", err)
	}
	accepted, err := a.present(ctx, gateway)
	if err != nil {
		return cmp.Or(clockError(a.IDToken, err), err)
	}
	if err := l.checkTyped(ctx, a, gateway); err != nil {
		return err
	}
	l.addListed(a, accepted.Gateways)
	if err := l.store(ctx, a); err != nil {
		return fmt.Errorf("storing the credentials: %w", err)
	}
	if a.RefreshToken == "" {
		fmt.Fprintf(l.Prompts, "The provider issued no refresh token, so this sign-in lasts only %s. Ask its operator to allow offline access.\n", textfmt.Duration(a.remaining()))
	}
	command := shell.Default().GoEnv(l.goSettings(a, address, accepted.Private)...)
	_, err = fmt.Fprintf(l.Out, "Signed in as %s at %s.\nTo use this account with the go command, run:\n\n  %s\n",
		textfmt.Line(accepted.Reader, maxMessage), strings.Join(a.urls(), ", "), command)
	return err
}

// clockError returns an error if a gateway has refused a new ID token that has expired by its clock.
// The gateway would advise signing in again.
func clockError(idToken string, refusal error) error {
	e, ok := errors.AsType[*statusError](refusal)
	token, err := oidc.ParseUnverified(idToken)
	isRefused := ok && e.status == http.StatusUnauthorized
	hasExpiredThere := isRefused && err == nil && e.date.After(token.Expiry)
	if !hasExpiredThere {
		return nil
	}
	return fmt.Errorf("the clock of %s shows %s, but the provider's new token expires at %s: ask the operator to correct the clock of the gateway or the provider",
		e.gateway, e.date.UTC().Format(time.RFC3339), token.Expiry.UTC().Format(time.RFC3339))
}

// firstOffer returns the first of the gateways that offers a sign-in, and its client.
func firstOffer(ctx context.Context, gateways []string) (_ string, _ oidc.Client, first error) {
	for _, gateway := range gateways {
		offer, err := requestClient(ctx, gateway, "")
		if err == nil {
			return gateway, offer.Client, nil
		}
		first = cmp.Or(first, err)
	}
	return "", oidc.Client{}, first
}

// present gets the account's first sign-in token, and fails unless gateway accepts that or the ID token.
func (a *account) present(ctx context.Context, gateway string) (oidc.ClientResponse, error) {
	result, exchangeErr := a.exchange(ctx, []string{gateway}, oidc.ExchangeRequest{}, gatewayTimeout)
	a.Token, a.Expiry, a.Exchanged = result.Token, result.Expiry, time.Now()
	if a.Token != "" && someRefuse(ctx, gateway, a.Token) {
		a.Token, a.Expiry = "", time.Time{}
	}
	accepted, err := requestClient(ctx, gateway, a.bearer())
	if err != nil && !wantsIDToken(exchangeErr) {
		err = cmp.Or(exchangeErr, err)
	}
	return accepted, err
}

func (l *Login) authenticate(ctx context.Context, p *oidc.Provider) (oidc.Credentials, error) {
	if l.Device && !p.HasDeviceFlow() {
		return oidc.Credentials{}, errors.New("the provider offers no device codes: omit --device")
	}
	if !l.Device && (l.Browser != nil || !p.HasDeviceFlow()) {
		return l.withBrowser(ctx, p)
	}
	prompted := false
	credentials, err := p.SignInOnDevice(ctx, func(page, code string) {
		prompted = true
		fmt.Fprintf(l.Prompts, "Open %s on any device, and enter the code %s\n", page, code)
	})
	if err != nil && !prompted && !l.Device && !errors.Is(err, oidc.ErrScope) { // the client may lack the grant
		fmt.Fprintf(l.Prompts, "Cannot use a device code: %v.\n", err)
		return l.withBrowser(ctx, p)
	}
	return credentials, err
}

// SignOut deletes and revokes the credentials for the given gateways, or for all if there are none.
func (l *Login) SignOut(ctx context.Context, addresses []string) error {
	files, err := l.accountsOf(addresses)
	if err == nil && len(files) == 0 {
		_, err = fmt.Fprintln(l.Out, "Not signed in.")
	}
	for _, file := range files {
		err = errors.Join(err, file.locked(ctx, func() error { return l.remove(ctx, file) }))
	}
	return err
}

func (l *Login) accountsOf(addresses []string) (files []accountFile, _ error) {
	if l.Dir == "" {
		return nil, errNoHome
	}
	if len(addresses) == 0 {
		return accountFiles(l.Dir)
	}
	gateways, err := gatewayURLs(strings.Join(addresses, "|"))
	if err != nil {
		return nil, err
	}
	for _, gateway := range gateways {
		file, err := findAccount(l.Dir, gateway)
		if err != nil {
			return nil, err
		}
		if file != "" && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files, nil
}

func (l *Login) remove(ctx context.Context, file accountFile) error {
	a, err := file.read()
	if err := os.Remove(string(file)); err != nil {
		return err
	}
	if err == nil {
		fmt.Fprintf(l.Out, "Signed out of %s.\n", strings.Join(a.urls(), ", "))
		err = a.revoke(ctx)
	}
	if err != nil {
		fmt.Fprintf(l.Prompts, "The credentials are deleted, but were not revoked: %v\n", err)
	}
	return nil
}

func (a *account) revoke(ctx context.Context) error {
	if a.RefreshToken == "" {
		return nil
	}
	provider, err := a.provider(ctx)
	if err != nil {
		return err
	}
	return provider.Revoke(ctx, a.RefreshToken)
}
