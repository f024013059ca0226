package doctor

import (
	"os"
	"runtime"
	"slices"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// refused explains an answer that wants a token, or another one.
func (x *exam) refused(g *gateway, a *answer) {
	line := x.Shell.Append(x.Netrc, "machine "+g.url.Host+" login token password TOKEN")
	shown := g.signedIn
	logins, _ := textfile.Netrc.ReadFile(x.Netrc)
	host := func(m netrc.Machine) bool { return m.Name == g.url.Hostname() }
	switch {
	case g.url.Scheme == "http":
		x.say(Fail, "token", "", "%s requires a token, but the go command sends credentials only over HTTPS; ask the operators for the https:// URL", g)
	case x.Go["GOAUTH"] == "off":
		x.say(Fail, "GOAUTH", x.unset("GOAUTH"), "set to off, so the go command sends no token to %s", g)
	case !shown && x.http.HasCommands():
		x.say(Fail, "GOAUTH", "", "%s requires a token, but GOAUTH provides none; to see why, run 'go mod download -x'", g)
	case shown && a.status == 401:
		x.say(Fail, "token", "", "%s rejected the token for %s in %s; ask its operators for a new one", g, g.url.Host, x.tokenSource())
	case shown:
		x.say(Fail, "token", "", "%s returned %d: %s", g, a.status, a.text())
	case slices.ContainsFunc(netrc.Parse(logins), host) && g.url.Port() != "":
		x.say(Fail, "netrc", x.Shell.Replace(x.Netrc, g.url.Hostname(), g.url.Host), "%s has an entry for %s, but the go command requires it to include the port", x.Netrc, g.url.Hostname())
	default:
		x.say(Fail, "token", line, "%s requires a token, but %s has none for %s", g, x.Netrc, g.url.Host)
	}
}

// netrc looks at the file of logins.
func (x *exam) netrc() {
	info, err := os.Stat(x.Netrc)
	switch {
	case err != nil:
		if x.Getenv("NETRC") != "" {
			x.say(Note, "NETRC", x.Shell.Unset("NETRC"), "cannot read the file: %v", err)
		}
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0:
		x.say(Note, "netrc", "chmod 600 "+x.Netrc, "other users of this machine can read the passwords in %s", x.Netrc)
	case slices.ContainsFunc(x.gateways, func(g *gateway) bool { return g.signedIn && g.usable }):
		x.say(OK, "token", "", "the gateway accepts the token in %s", x.tokenSource())
	}
}

func (x *exam) tokenSource() string {
	if x.http.HasCommands() {
		return "GOAUTH or " + x.Netrc
	}
	return x.Netrc
}
