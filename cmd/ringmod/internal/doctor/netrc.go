package doctor

import (
	"os"
	"runtime"
	"slices"

	"github.com/ringmod/ringmod/internal/config/netrc"
)

// refused explains an answer that wants a token, or another one.
func (x *exam) refused(g *gateway, a *answer) {
	line := x.Shell.Append(x.Netrc, "machine "+g.url.Host+" login token password TOKEN")
	_, shown := x.login(g)
	host := func(m netrc.Machine) bool { return m.Name == g.url.Hostname() }
	switch {
	case g.url.Scheme == "http":
		x.say(Fail, "token", "", "%s wants one, and the go command sends it by HTTPS alone: ask the operators for its https:// URL", g)
	case x.Go["GOAUTH"] == "off":
		x.say(Fail, "GOAUTH", x.unset("GOAUTH"), "it is off, so that the go command sends no token to %s", g)
	case shown && a.status == 401:
		x.say(Fail, "token", "", "%s does not know the one for %s in %s: ask its operators for a new one", g, g.url.Host, x.Netrc)
	case shown:
		x.say(Fail, "token", "", "%s answers %d: %s", g, a.status, a.text())
	case slices.ContainsFunc(x.logins(), host) && g.url.Port() != "":
		x.say(Fail, "netrc", x.Shell.Replace(x.Netrc, g.url.Hostname(), g.url.Host), "%s has a line for %s, and the go command wants the port with it", x.Netrc, g.url.Hostname())
	default:
		x.say(Fail, "token", line, "%s wants one, and %s has none for %s", g, x.Netrc, g.url.Host)
	}
}

// netrc looks at the file of logins.
func (x *exam) netrc() {
	info, err := os.Stat(x.Netrc)
	switch {
	case err != nil:
		if x.Getenv("NETRC") != "" {
			x.say(Note, "NETRC", x.Shell.Unset("NETRC"), "it names a file that cannot be read: %v", err)
		}
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0:
		x.say(Note, "netrc", "chmod 600 "+x.Netrc, "other users of this machine can read the passwords in %s", x.Netrc)
	case slices.ContainsFunc(x.gateways, func(g *gateway) bool { _, ok := x.login(g); return ok && g.usable }):
		x.say(OK, "token", "", "the gateway takes the one in %s", x.Netrc)
	}
}
