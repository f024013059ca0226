// Package goauth implements "ringmod auth", a GOAUTH command (see "go help goauth"), and the login and logout
// commands. It obtains, saves and renews the token of a person or a GitHub Actions job. Package access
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
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// Helper prints the credentials for one gateway.
type Helper struct {
	gatewayclient.Flags

	Audience   string
	PrintToken bool
	Getenv     func(string) string
	Accounts   string // see AccountsDir
}

// Run writes the credentials to out. After a 4xx response from any host, the go command passes the
// request's URL in args and the response's status line and headers in response.
func (h *Helper) Run(ctx context.Context, args []string, response io.Reader, out io.Writer) error {
	if h.Gateway == "" {
		return settings.Usagef("specify the gateway that receives the token: ringmod auth --gateway https://go.example.com")
	}
	gateway, err := h.URL()
	if err != nil {
		return err
	}
	if gateway.Scheme != "https" && !h.PrintToken {
		return settings.Usagef("--gateway must be an https:// URL, because the go command sends credentials only over HTTPS")
	}
	origin := gateway.Scheme + "://" + gateway.Host
	prefix := prefixOf(gateway)
	urls, rejected := prefix, false
	if len(args) > 0 {
		if !strings.HasPrefix(args[0]+"/", prefix+"/") {
			return nil // the go command keeps the credentials that it has
		}
		rejected = isUnauthorized(response)
		// Go 1.24 looks up only the exact URL and the bare host, which other services may share.
		if prefix != origin && isPlainURL(args[0]) {
			urls += "\n" + args[0]
		}
	}
	token, err := h.token(ctx, prefix, cmp.Or(h.Audience, origin), rejected)
	// The go command hides this command's errors, but shows the gateway's explanation of an expired token.
	if err != nil && (token == "" || h.PrintToken) {
		return err
	}
	if strings.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c == 0x7f }) {
		return errors.New("the token contains a space or a control character: provide one token and nothing else")
	}
	if h.PrintToken {
		_, err = fmt.Fprintln(out, token)
	} else {
		_, err = fmt.Fprintf(out, "%s\n\nAuthorization: Bearer %s\n\n", urls, token)
	}
	return err
}

func prefixOf(gateway *url.URL) string {
	return gateway.Scheme + "://" + gateway.Host + strings.TrimRight(gateway.EscapedPath(), "/")
}

func (h *Helper) token(ctx context.Context, gateway, audience string, rejected bool) (string, error) {
	if token, err := h.ReadToken(); token != "" || err != nil {
		return token, err
	}
	job := actionsJob{
		url: h.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL"), secret: h.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
		audience: audience, temp: h.Getenv("RUNNER_TEMP"),
	}
	if job.url != "" && job.secret != "" {
		return job.token(ctx, rejected)
	}
	if file := fileFor(h.Accounts, gateway); h.Accounts != "" && file.exists() {
		return file.token(ctx, rejected)
	}
	return "", errors.New("found no token: run 'ringmod login " + gateway + "'; in GitHub Actions, give the job the permission 'id-token: write'; " +
		"in GitLab CI, declare RINGMOD_TOKEN under id_tokens; elsewhere, set RINGMOD_TOKEN or --token-file")
}

func isUnauthorized(response io.Reader) bool {
	line, _ := bufio.NewReader(io.LimitReader(response, 256)).ReadString('\n')
	status := strings.Fields(line)
	return len(status) > 1 && status[1] == "401"
}

// isPlainURL reports whether text is one URL whose path has no elements such as "..".
func isPlainURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Fragment == "" && path.Clean(u.Path) == u.Path
}
