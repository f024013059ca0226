package doctor

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/privacy"
)

// sourceOf returns the setting that gives GONOPROXY or GONOSUMDB its value. Both default to GOPRIVATE.
func (c *checker) sourceOf(name string) string {
	if c.Getenv(name) == "" && c.GoEnv[name] == c.GoEnv["GOPRIVATE"] {
		return "GOPRIVATE"
	}
	return name
}

// reportBroadPatterns reports the patterns of GONOPROXY or GONOSUMDB that cover public modules, and
// whether there are any. It has no fix, because only the user knows which private modules they cover.
func (c *checker) reportBroadPatterns(name, effect string) bool {
	broad := slices.DeleteFunc(strings.Split(c.GoEnv[name], ","), func(pattern string) bool {
		return !module.MatchPrefixPatterns(pattern, privacy.PublicModule)
	})
	if len(broad) == 0 {
		return false
	}
	c.report(Note, c.sourceOf(name), "", "%s %s; replace it with narrower patterns that cover all your private modules", strings.Join(broad, ","), effect)
	return true
}

// checkPrivate reports the modules that bypass the gateway. Only checkModule can find out whether the
// gateway would keep their names private, so it has the fix.
func (c *checker) checkPrivate(moduleName string) {
	patterns := c.GoEnv["GONOPROXY"]
	hasRingmod := slices.ContainsFunc(c.gateways, func(g *gateway) bool { return g.isRingmod })
	if !hasRingmod || patterns == "" || patterns == "none" {
		return
	}
	if n, err := modname.Parse(moduleName); err == nil && module.MatchPrefixPatterns(patterns, n.Path) {
		return
	}
	if !c.reportBroadPatterns("GONOPROXY", "makes even public modules bypass the gateway") {
		c.report(Note, c.sourceOf("GONOPROXY"), "", "modules matching %s bypass the gateway; to find out whether one of them can use it, run 'ringmod doctor MODULE'", patterns)
	}
}

// checkOverrides reports the patterns that were added to GOPRIVATE after GONOSUMDB had been set, and so have no effect.
func (c *checker) checkOverrides() {
	lacking := privacy.Patterns(c.GoEnv["GOPRIVATE"]).Without(privacy.Patterns(c.GoEnv["GONOSUMDB"]) + ",none")
	if lacking == "" || lacking.Match(privacy.PublicModule) || c.GoEnv["GONOSUMDB"] == "" {
		return
	}
	var fixes []string
	for _, name := range []string{"GONOSUMDB", "GONOPROXY"} {
		if more := lacking.Without(privacy.Patterns(c.GoEnv[name])); more != "" {
			fixes = append(fixes, c.setCommand(name, strings.TrimPrefix(c.GoEnv[name]+","+string(more), "none,")))
		}
	}
	c.report(Note, "GOPRIVATE", strings.Join(fixes, "; "), "GONOSUMDB and GONOPROXY override it, so the names in %s can reach public hosts", lacking)
}

// database returns the name or key in GOSUMDB. The default, also for "off", is sum.golang.org.
func (c *checker) database() string {
	name, _, _ := strings.Cut(strings.TrimSpace(c.GoEnv["GOSUMDB"]), " ")
	if name == "off" || name == "sum.golang.google.cn" {
		name = ""
	}
	return cmp.Or(name, "sum.golang.org")
}

func (c *checker) checkSumdb() {
	if c.Getenv("GONOSUMCHECK") != "" {
		c.report(Note, "GONOSUMCHECK", c.Shell.Unset("GONOSUMCHECK"), "the go command ignores this variable; use GONOSUMDB with module patterns")
	}
	c.reportBroadPatterns("GONOSUMDB", "disables verification even for public modules")
	known := c.database() == "sum.golang.org" || strings.Count(c.database(), "+") > 1
	switch {
	case c.GoEnv["GOSUMDB"] == "off":
		c.report(Note, "GOSUMDB", c.unsetCommand("GOSUMDB"), "set to off, so new modules are not verified")
	case !known:
		c.report(Fail, "GOSUMDB", c.unsetCommand("GOSUMDB"), "%q is neither sum.golang.org nor the key of another database (NAME+HASH+KEY)", c.GoEnv["GOSUMDB"])
	case slices.ContainsFunc(c.gateways, func(g *gateway) bool { return g.servesSumdb && g.isRingmod }):
		c.report(OK, "GOSUMDB", "", "modules are verified through the gateway")
	case slices.ContainsFunc(c.gateways, func(g *gateway) bool { return g.servesSumdb }):
		c.report(Note, "GOSUMDB", "", "a proxy that is not a ringmod gateway offers %s; not checked", c.database())
	case slices.ContainsFunc(c.gateways, func(g *gateway) bool { return g.usable }):
		c.report(Note, "GOSUMDB", "", "the gateway does not serve %s, so the go command needs direct access to it", c.database())
	}
}

// takesValue reports whether flag is the bare name of a common flag of the go command that needs a value.
func takesValue(flag string) bool {
	return slices.Contains([]string{
		"asmflags", "buildmode", "count", "covermode", "coverpkg", "gcflags", "ldflags", "mod", "modfile", "overlay", "p", "parallel", "pgo", "tags", "timeout", "toolexec", "vet",
	}, strings.TrimLeft(flag, "-"))
}

func quoteFlag(flag string) string {
	if strings.Contains(flag, " ") {
		return `"` + flag + `"`
	}
	return flag
}

func (c *checker) checkGoFlags() {
	var rest []string
	all := goenv.Flags(c.GoEnv["GOFLAGS"]).Words()
	for i, flag := range all {
		switch strings.TrimPrefix(flag, "-") {
		case "-insecure", "insecure", "insecure=true":
			c.report(Fail, "GOFLAGS", "", "the go command no longer supports -insecure; use GOINSECURE with module patterns")
		case "-mod=vendor", "mod=vendor":
			c.report(Note, "GOFLAGS", "", "with -mod=vendor, builds use the vendor directory instead of the gateway")
		default:
			if strings.HasPrefix(flag, "-") {
				rest = append(rest, quoteFlag(flag))
				continue
			}
			c.report(Fail, "GOFLAGS", "", "%q does not start with a dash, so the go command rejects it", flag)
			if last := len(rest) - 1; i > 0 && last >= 0 && rest[last] == all[i-1] && takesValue(rest[last]) {
				rest[last] = quoteFlag(rest[last] + "=" + flag)
			}
		}
	}
	if last := len(c.findings) - 1; len(rest) < len(all) {
		c.findings[last].Fix = c.setCommand("GOFLAGS", strings.Join(rest, " "))
		if len(rest) == 0 {
			c.findings[last].Fix = c.unsetCommand("GOFLAGS")
		}
	}
}
