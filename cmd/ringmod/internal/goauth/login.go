package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// Login implements "ringmod login" and "ringmod logout".
type Login struct {
	Dir       string // see AccountsDir
	Program   string // the name under which the go command finds ringmod
	Device    bool   // use a device code even if there is a browser
	Print     bool   // print the go command's settings instead of saving them
	TokenFile string // has a static token to use, even if the gateway has a sign-in
	// AskToken reads a static token from the user.
	AskToken func() (string, error)
	// Browser opens a page. It is nil on a machine without a browser.
	Browser func(url string) error
	// Out gets the result, and Prompts the instructions and warnings.
	Out, Prompts io.Writer

	// These describe the settings that the commands preserve or warn about.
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
	if err != nil || strings.ContainsFunc(gatewayclient.Address(u), isUnsafe) {
		return "", settings.Usagef("specify the gateway's URL, or several as 'NEAR|FAR'")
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

// checkSecure fails unless all gateways may receive credentials.
func checkSecure(gateways []string) error {
	for _, gateway := range gateways {
		if u, err := url.Parse(gateway); err != nil || !oidc.IsSecure(u) {
			return settings.Usagef("specify the https:// URL of %s: it needs credentials, which the go command sends only over HTTPS", gateway)
		}
	}
	return nil
}

// SignIn gets and stores the credentials for a cluster, and configures the go command for it. address is the URL
// of a gateway, or several separated by "|". saved reports whether the go command now has the settings.
func (l *Login) SignIn(ctx context.Context, address string) (saved bool, _ error) {
	typed, err := gatewayURLs(address)
	if err != nil || l.Dir == "" {
		return false, cmp.Or(err, errNoHome)
	}
	a := &account{Gateway: typed[0], Typed: typed[1:]}
	var accepted oidc.ClientResponse
	gateway, client, err := firstOffer(ctx, typed)
	switch {
	case gateway == "":
	case err != nil || l.TokenFile != "":
		accepted, err = l.signInWithToken(ctx, a, gateway)
	default:
		accepted, err = l.signInAtProvider(ctx, a, gateway, client)
	}
	if err != nil {
		return false, err
	}
	l.addListed(a, accepted.Gateways)
	if err := l.store(ctx, a); err != nil {
		return false, fmt.Errorf("storing the credentials: %w", err)
	}
	if a.Kind == openAccount {
		fmt.Fprintf(l.Out, "Using %s without a token.\n", strings.Join(a.urls(), ", "))
	} else {
		fmt.Fprintf(l.Out, "Signed in as %s at %s.\n", textfmt.Line(accepted.Reader, maxMessage), strings.Join(a.urls(), ", "))
	}
	return l.configure(ctx, a, l.goSettings(a, address, accepted.Private), accepted.Private), nil
}

// signInAtProvider gives a the credentials of a company account, and returns gateway's response to them.
func (l *Login) signInAtProvider(ctx context.Context, a *account, gateway string, client oidc.Client) (accepted oidc.ClientResponse, _ error) {
	if err := checkSecure(a.typed()); err != nil {
		return accepted, err
	}
	a.Client = client
	provider, err := a.provider(ctx)
	if err != nil {
		return accepted, err
	}
	fmt.Fprintf(l.Prompts, "Signing in to the application %q at %s.\n", textfmt.Line(client.ID, maxMessage), client.Issuer)
	if a.Credentials, err = l.authenticate(ctx, provider); errors.Is(err, oidc.ErrScope) {
		fmt.Fprintln(l.Prompts, "The provider refused a scope. Trying again with fewer scopes.")
		a.Credentials, err = l.authenticate(ctx, provider.WithoutOptionalScopes())
	}
	if err != nil {
		return accepted, fmt.Errorf("sign-in failed: %w", err)
	}
	if accepted, err = a.present(ctx, gateway); err != nil {
		return accepted, cmp.Or(clockError(a.IDToken, err), err)
	}
	if a.RefreshToken == "" {
		fmt.Fprintf(l.Prompts, "The provider issued no refresh token, so this sign-in lasts only %s. Ask its operator to allow offline access.\n", textfmt.Duration(a.remaining()))
	}
	return accepted, l.checkTyped(ctx, a, gateway)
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

// firstOffer returns the first of the gateways that offers a sign-in, and its client. If none does, it fails, but
// still returns the first that has responded.
func firstOffer(ctx context.Context, gateways []string) (responding string, _ oidc.Client, first error) {
	for _, gateway := range gateways {
		offer, err := requestClient(ctx, gateway, "")
		if err == nil {
			return gateway, offer.Client, nil
		}
		if errors.Is(err, errNoSignIn) {
			responding = cmp.Or(responding, gateway)
		}
		first = cmp.Or(first, err)
	}
	return responding, oidc.Client{}, first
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
