// Package goauth implements "ringmod auth", a GOAUTH command (see "go help goauth"), and the login and logout
// commands. It obtains, saves and renews the token of a person or a GitHub Actions job, and saves and restores
// the settings of the go command. Package access
// decides what the token grants.
package goauth

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Helper prints the credentials for some gateways or, after a login, for their cluster.
type Helper struct {
	gatewayclient.Flags

	Audience   string
	PrintToken bool
	// Lifetime and ReadOnly apply to a person's printed token.
	Lifetime  time.Duration
	ReadOnly  bool
	NetrcOnce bool // see netrcOnceFlag

	Getenv   func(string) string
	Accounts string    // see AccountsDir
	Netrc    string    // the file need not exist
	Notes    io.Writer // gets the lifetime of a printed token
}

// Run writes the credentials to out. After a 4xx response from any host, the go command passes the
// request's URL in args and the response's status line and headers in response.
func (h *Helper) Run(ctx context.Context, args []string, response io.Reader, out io.Writer) error {
	switch {
	case h.Lifetime < 0:
		return settings.Usagef("--lifetime must be positive, got %v", h.Lifetime)
	case h.ReadOnly && !h.PrintToken:
		return settings.Usagef("--read-only requires --print-token")
	case h.NetrcOnce && len(args) > 0:
		return nil
	case h.NetrcOnce:
		return printNetrc(out, h.Netrc)
	case h.Gateway == "":
		return settings.Usagef("specify the gateway that receives the token: ringmod auth --gateway https://go.example.com")
	}
	gateways, err := h.gateways()
	if err != nil {
		return err
	}
	var failed failedRequest
	if len(args) > 0 {
		failed = failedRequest{args[0], response}
	}
	gateway, prefixes := gateways[0], sliceutil.Map(gateways, gatewayclient.Address)
	concerned := slices.IndexFunc(prefixes, failed.concerns)
	job := actionsJob{
		url: h.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL"), secret: h.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
		audience: cmp.Or(h.Audience, gateway.Scheme+"://"+gateway.Host), temp: h.Getenv("RUNNER_TEMP"),
	}
	token, err := h.ReadToken()
	hasToken, isJob := token != "" || err != nil, job.url != "" && job.secret != ""
	switch {
	case !hasToken && !isJob:
		return h.runAccount(ctx, prefixes[0], failed, out)
	case h.ReadOnly:
		return settings.Usagef("--read-only applies only to 'ringmod login', but the token comes from --token-file, RINGMOD_TOKEN or GitHub Actions")
	case concerned < 0:
		return nil // the go command keeps the credentials that it has
	case !hasToken:
		token, err = job.token(ctx, failed.isUnauthorized())
	}
	if err != nil {
		return err
	}
	return h.print(out, append(prefixes, failed.exactURL(prefixes[concerned])...), token)
}

// gateways parses --gateway, which is a list as in GOPROXY.
func (h *Helper) gateways() (all []*url.URL, _ error) {
	for text := range strings.SplitSeq(h.Gateway, "|") {
		gateway, err := gatewayclient.Flags{Gateway: strings.TrimSpace(text)}.URL()
		if err != nil {
			return nil, settings.Usagef("--gateway must be a URL, or several as 'https://NEAR|https://FAR'") // the value may contain a password
		}
		if gateway.Scheme != "https" && !h.PrintToken {
			return nil, settings.Usagef("--gateway must be an https:// URL, because the go command sends credentials only over HTTPS")
		}
		all = append(all, gateway)
	}
	return all, nil
}

// runAccount is Run for the credentials that 'ringmod login' has stored.
func (h *Helper) runAccount(ctx context.Context, gateway string, failed failedRequest, out io.Writer) error {
	file, err := findAccount(h.Accounts, gateway)
	switch {
	case file == "" && !failed.concerns(gateway):
		return nil
	case file == "":
		return cmp.Or(err, errors.New("found no token: run 'ringmod login "+gateway+"'; in GitHub Actions, give the job the permission 'id-token: write'; "+
			"in GitLab CI, declare RINGMOD_TOKEN under id_tokens; elsewhere, set RINGMOD_TOKEN or --token-file"))
	}
	a, err := file.read()
	if err != nil {
		return err
	}
	gateways := a.startingAt(gateway)
	i := slices.IndexFunc(gateways, failed.concerns)
	if i < 0 {
		return nil
	}
	urls := slices.DeleteFunc(a.urls(), func(u string) bool { return !strings.HasPrefix(u, "https://") })
	switch {
	case a.Kind == openAccount:
		return errors.New("found no token: you signed in without one; run 'ringmod login " + gateway + "' again")
	case a.Kind == staticAccount && h.ReadOnly:
		return settings.Usagef("--read-only applies only to a company account, but you signed in with a static token")
	case a.Kind == staticAccount:
		return h.print(out, append(urls, failed.exactURL(gateways[i])...), a.Token)
	case h.PrintToken:
		return h.printPersonal(ctx, file, gateway, out)
	}
	why := routine
	if failed.isUnauthorized() {
		why = rejection
	}
	// An expired token is sent too. The gateway accepts it while the provider is down, and otherwise
	// explains it, whereas the go command hides this command's errors.
	if a, err = file.current(ctx, gateways[i], why); a == nil {
		return err
	}
	if a.remaining() <= 0 && isPlainURL(failed.url) {
		// The failed request may have had either credential, so its status does not show which one works.
		if m, ok := netrcEntry(h.Netrc, failed.url); ok && rejects(ctx, failed.url, a.bearer()) {
			return errors.Join(h.print(out, urls, a.bearer()), printEntry(out, failed.url, m))
		}
	}
	return h.print(out, append(urls, failed.exactURL(gateways[i])...), a.bearer())
}

func (h *Helper) print(out io.Writer, urls []string, token string) (err error) {
	switch {
	case !isWord(token):
		err = errors.New("the token contains a space or a control character: provide one token and nothing else")
	case h.PrintToken:
		_, err = fmt.Fprintln(out, token)
	default:
		_, err = fmt.Fprintf(out, "%s\n\nAuthorization: Bearer %s\n\n", strings.Join(urls, "\n"), token)
	}
	return err
}

func isWord(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c == 0x7f })
}

func isBelow(address, prefix string) bool { return strings.HasPrefix(address+"/", prefix+"/") }

// failedRequest is the reason for which the go command runs the helper again. It is zero in the first run.
type failedRequest struct {
	url      string
	response io.Reader
}

func (r failedRequest) concerns(gateway string) bool {
	return r == failedRequest{} || isBelow(r.url, gateway)
}

// exactURL returns the request's URL if gateway has a path. Go 1.24 looks up only the exact URL and
// the bare host, which other services may share.
func (r failedRequest) exactURL(gateway string) []string {
	if hasPath := strings.Count(gateway, "/") > 2; hasPath && isPlainURL(r.url) {
		return []string{r.url}
	}
	return nil
}

// isUnauthorized consumes the response.
func (r failedRequest) isUnauthorized() bool {
	if r.response == nil {
		return false
	}
	line, _ := bufio.NewReader(io.LimitReader(r.response, 256)).ReadString('\n')
	status := strings.Fields(line)
	return len(status) > 1 && status[1] == "401"
}

// isPlainURL reports whether text is one URL whose path has no elements such as "..".
func isPlainURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Fragment == "" && path.Clean(u.Path) == u.Path
}
