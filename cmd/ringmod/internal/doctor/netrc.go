package doctor

import (
	"context"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/goauth"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// reportAuthFailure diagnoses a 401 or 403 response.
func (c *checker) reportAuthFailure(ctx context.Context, g *gateway, resp *response) {
	sentLogin := g.tokenSource != ""
	logins, _ := textfile.Netrc.ReadFile(c.Netrc)
	hasEntry := func(name string) bool {
		return slices.ContainsFunc(netrc.ParseWithPaths(logins), func(m netrc.Machine) bool { return m.Name == name })
	}
	switch {
	case g.url.Scheme == "http":
		c.report(Fail, "token", "", "%s requires a token, but the go command sends credentials only over HTTPS; ask the operators for the https:// URL", g)
	case !sentLogin && c.GoEnv["GOAUTH"] == "off":
		c.report(Fail, "GOAUTH", c.unsetCommand("GOAUTH"), "set to off, so the go command sends no token to %s", g)
	case !sentLogin && c.http.HasCommands() && hasEntry(g.url.Host):
		c.report(Fail, "GOAUTH", "", "%s requires a token, but GOAUTH provides none; to use the entry in %s, append '; netrc' to GOAUTH", g, c.Netrc)
	case !sentLogin && !hasEntry(g.url.Hostname()) && c.offersSignIn(ctx, g):
		c.report(Fail, "token", "ringmod login "+g.base().String(), "%s requires you to sign in", g)
	case !sentLogin && c.http.HasCommands():
		c.report(Fail, "GOAUTH", "", "%s requires a token, but GOAUTH provides none; to see why, run 'go mod download -x'", g)
	case sentLogin && resp.status == 401 && c.Getenv("RINGMOD_TOKEN") != "" && c.http.HasCommands():
		c.report(Fail, "token", c.Shell.Unset("RINGMOD_TOKEN"), "%s returned 401, and RINGMOD_TOKEN takes precedence over 'ringmod login': %s", g, resp.text())
	case sentLogin && resp.status == 401 && (hasEntry(g.url.Host) || !c.http.HasCommands()): // otherwise the response says how to renew the token
		c.report(Fail, "token", "", "%s rejected the token for %s in %s; replace it with a new one from its operators", g, g.url.Host, g.tokenSource)
	case sentLogin:
		c.report(Fail, "token", "", "%s returned %d: %s", g, resp.status, resp.text())
	case hasEntry(g.url.Hostname()) && g.url.Port() != "":
		c.report(Fail, "netrc", c.Shell.ReplaceMachine(c.Netrc, g.url.Hostname(), g.url.Host), "%s has an entry for %s, but the go command requires it to include the port", c.Netrc, g.url.Hostname())
	default:
		unterminated := len(logins) > 0 && logins[len(logins)-1] != '\n'
		addLogin := c.Shell.Append(c.Netrc, "machine "+g.url.Host+" login token password TOKEN", unterminated)
		c.createsNetrc = true
		c.report(Fail, "token", addLogin, "%s requires a token, but %s has none for %s", g, c.Netrc, g.url.Host)
	}
}

func (c *checker) offersSignIn(ctx context.Context, g *gateway) bool {
	resp, err := c.get(ctx, g.base(), strings.TrimPrefix(oidc.ClientPath, "/"))
	return err == nil && resp.status == http.StatusOK
}

func (c *checker) checkNetrc() {
	info, err := os.Stat(c.Netrc)
	switch {
	case err != nil:
		if c.Getenv("NETRC") != "" && !c.createsNetrc {
			c.report(Note, "NETRC", c.Shell.Unset("NETRC"), "cannot read the file: %v", err)
		}
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0:
		c.report(Note, "netrc", "chmod 600 "+c.Shell.Quote(c.Netrc), "other users of this machine can read the passwords in %s", c.Netrc)
	}
}

func (c *checker) reportTokens() {
	for _, g := range c.gateways {
		if base := g.base().String(); goauth.NetrcDisplaces(c.GoEnv["GOAUTH"], c.Netrc, base) {
			c.report(Note, "netrc", "ringmod login "+base,
				"for some requests to %s, the go command uses the entry in %s instead of 'ringmod auth'; remove the entry, or sign in again", g, c.Netrc)
		}
		if g.usable && g.tokenSource != "" {
			c.report(OK, "token", "", "%s accepts the token in %s", g, g.tokenSource)
		}
	}
}
