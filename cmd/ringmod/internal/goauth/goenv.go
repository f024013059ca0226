package goauth

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// goSettings returns the settings that make the go command use a, and warns of anything that would override them.
// address is the argument of the command, and private has the cluster's private patterns.
func (l *Login) goSettings(a *account, address, private string) goenv.Settings {
	patterns := validPatterns(private)
	s := goenv.Settings{"GOPROXY": l.goProxy(a, address, len(patterns) > 0), "GONOSUMDB": withPatterns(l.GoEnv["GONOSUMDB"], slices.Concat(patterns, l.goPrivate()))}
	if len(patterns) == 0 {
		delete(s, "GONOSUMDB")
	}
	s["GONOPROXY"] = l.goNoProxy(a, s["GOPROXY"], patterns)
	if a.Kind != openAccount {
		s["GOAUTH"] = l.goAuth(a)
	}
	maps.DeleteFunc(s, func(_, value string) bool { return value == "" })
	for _, name := range settingNames {
		if current := l.Getenv(name); current != "" && s[name] != "" && current != s[name] {
			l.warn("the environment variable %s overrides 'go env -w'; run '%s', and remove it from your shell's profile", name, shell.Default().Unset(name))
		}
	}
	for _, name := range []string{"RINGMOD_TOKEN", "RINGMOD_TOKEN_FILE", "ACTIONS_ID_TOKEN_REQUEST_URL"} {
		if value := l.Getenv(name); value != "" && value != a.Token && a.Kind != openAccount {
			l.warn("the environment variable %s takes precedence over this sign-in; run '%s'", name, shell.Default().Unset(name))
		}
	}
	return s
}

// goPrivate returns the patterns of GOPRIVATE. Those that the user adds after a login have no effect, until the next one.
// It omits those that cover public modules, which an override may have narrowed on purpose.
func (l *Login) goPrivate() []string {
	return sliceutil.Filter(validPatterns(l.GoEnv["GOPRIVATE"]), func(pattern string) bool {
		return pattern != "none" && !privacy.Patterns(pattern).Match(privacy.PublicModule)
	})
}

// settingNames lists the settings that login may change, in the order in which it prints them.
var settingNames = []string{"GOPROXY", "GONOSUMDB", "GONOPROXY", "GOAUTH"}

func (l *Login) warn(format string, args ...any) {
	fmt.Fprintf(l.Prompts, "warning: "+format+"\n", args...)
}

// goProxy returns GOPROXY with the account's gateways at the position of the first one that it has, or else
// in front. It returns "" if the result would reveal a password. If the cluster has private modules, the result
// lacks the proxies without a login, because the go command would send them each private path that gets 404.
func (l *Login) goProxy(a *account, address string, hasPrivate bool) string {
	var before, after []goenv.Entry
	var current string
	if l.GoEnv["GOPROXY"] != l.DefaultProxy { // the public mirror would receive the private names that the gateway lacks
		current = l.GoEnv["GOPROXY"]
	}
	gateways, options := a.typed(), optionsOf(goenv.Split(address)[0].Text)
	found, separator := false, ","
	for _, e := range goenv.Split(current) {
		gateway, err := gatewayURL(e.Text)
		if err != nil || !a.covers(gateway) {
			if file, _ := findAccount(l.Dir, gateway); hasPrivate && isRemote(e) && file == "" {
				l.warn("the new GOPROXY omits %s, which would receive the names of private modules", cmp.Or(gateway, "a proxy"))
			} else {
				after = append(after, e)
			}
			continue
		}
		isReached := !slices.ContainsFunc(after, func(e goenv.Entry) bool { return !e.IsProxy() })
		if !found && isReached {
			before, after = after, nil
		}
		found, separator, options = true, e.Sep, cmp.Or(options, optionsOf(e.Text))
		if !slices.Contains(gateways, gateway) {
			gateways = append(gateways, gateway)
		}
		if strings.Contains(e.Text, "@") {
			l.warn("GOPROXY has credentials for %s, which the new value omits", gateway)
		}
	}
	if len(gateways) == 1 && len(a.Listed) > 0 { // only one, because the go command repeats each 404 at every fallback
		gateways = append(gateways, a.Listed[0])
	}
	own := goenv.Entry{Text: strings.Join(gateways, options+"|") + options, Sep: separator}
	list := goenv.Join(slices.Concat(before, []goenv.Entry{own}, after))
	if strings.Contains(list, "@") {
		l.warn("GOPROXY contains credentials, so it is not changed; make sure that it lists %s", own.Text)
		return ""
	}
	return list
}

// optionsOf returns the end of a GOPROXY entry, such as /-/age/7d, which a fallback needs too.
func optionsOf(entry string) string {
	u, err := url.Parse(goenv.WithScheme(entry))
	if err != nil {
		return ""
	}
	return strings.TrimRight(strings.TrimPrefix(u.Path, gatewayclient.BaseURL(u).Path), "/")
}

var modulePattern = regexp.MustCompile(`^[\w.~/*?^\[\]\\-]+$`)

func validPatterns(list string) []string {
	return sliceutil.Filter(strings.Split(list, ","), modulePattern.MatchString)
}

// withPatterns returns a list of patterns, which may be "none", with more added.
func withPatterns(list string, more []string) string {
	return strings.Join(sliceutil.Unique(append(without(strings.Split(list, ","), "", "none"), more...)), ",")
}

// isRemote reports whether an entry of GOPROXY sends module names to a proxy.
func isRemote(e goenv.Entry) bool { return e.IsProxy() && !strings.HasPrefix(e.Text, "file:") }

// isOwn reports whether an entry of GOPROXY is one of the account's gateways.
func (a *account) isOwn(e goenv.Entry) bool {
	gateway, err := gatewayURL(e.Text)
	return err == nil && a.covers(gateway)
}

// receivesAll reports whether the account's gateways are the only proxies in a GOPROXY list.
func (a *account) receivesAll(list string) bool {
	remote := sliceutil.Filter(goenv.Split(list), isRemote)
	return len(remote) > 0 && sliceutil.Count(remote, a.isOwn) == len(remote)
}

// goNoProxy returns GONOPROXY for the new value of GOPROXY, or "" if it need not change. The cluster's
// private modules then use the gateway, and the user's others do not, because it would request them from a public proxy.
func (l *Login) goNoProxy(a *account, proxy string, private []string) string {
	current, served := l.GoEnv["GONOPROXY"], privacy.Patterns(strings.Join(private, ","))
	direct := withPatterns(current, validPatterns(string(privacy.Patterns(strings.Join(l.goPrivate(), ",")).Without(served))))
	usedOtherProxy := l.GoEnv["GOPROXY"] != l.DefaultProxy && !slices.ContainsFunc(goenv.Split(l.GoEnv["GOPROXY"]), a.isOwn)
	if usedOtherProxy { // it may have served the user's private modules
		direct = withPatterns(direct, validPatterns(string(l.GoEnv.Private().Without(served))))
	}
	const bypasses = "because of GONOPROXY or GOPRIVATE, %s bypasses the gateway; to change that, "
	rest := privacy.Patterns(direct).Without(served)
	isSafe := a.receivesAll(proxy) && a.receivesAll(cmp.Or(l.Getenv("GOPROXY"), proxy))
	for _, pattern := range private {
		switch {
		case rest.Match(pattern):
			l.warn(bypasses+"list only your other private modules in GONOPROXY, instead of %s", pattern, rest.Matching(pattern))
		case !isSafe && privacy.Patterns(direct).Match(pattern):
			l.warn(bypasses+"remove the other proxies from GOPROXY, and run this command again", pattern)
		}
	}
	if isSafe {
		direct = string(rest)
	}
	if direct == withPatterns(current, nil) {
		return ""
	}
	return cmp.Or(direct, "none")
}

// goAuth returns GOAUTH with one command for the account in front.
func (l *Login) goAuth(a *account) string {
	netrc := "netrc"
	for _, gateway := range a.urls() {
		if m, ok := netrcEntry(l.Netrc, gateway); ok {
			netrc = l.Program + " auth " + netrcOnceFlag
			l.warn("the netrc file %s has an entry for %s; with the new settings, the go command uses it only if the sign-in has expired", l.Netrc, m.Name)
		}
	}
	commands := []string{l.Program + " auth --gateway " + a.Gateway}
	for command := range strings.SplitSeq(cmp.Or(l.GoEnv["GOAUTH"], "netrc"), ";") {
		if command = strings.TrimSpace(command); command == "netrc" {
			command = netrc
		}
		isReplaced := command == "" || command == "off" || a.covers(helperGateway(command))
		if !isReplaced && !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return strings.Join(commands, "; ")
}

// helperGateway returns the gateway of a GOAUTH command that runs 'ringmod auth', or "".
func helperGateway(command string) string {
	commands, _ := authcmd.Split(strings.Replace(command, "--gateway=", "--gateway ", 1))
	if len(commands) != 1 {
		return ""
	}
	words := commands[0]
	i := slices.Index(words, "--gateway")
	if i < 2 || words[1] != "auth" || i == len(words)-1 {
		return ""
	}
	first, _, _ := strings.Cut(words[i+1], "|")
	gateway, _ := gatewayURL(first)
	return gateway
}
