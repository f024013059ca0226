package doctor

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// private tells which modules go past the gateway.
func (x *exam) private() {
	patterns := x.Go["GONOPROXY"] // GOPRIVATE is its default
	if len(x.gateways) == 0 || patterns == "" || patterns == "none" {
		return
	}
	from := "GONOPROXY"
	if x.Getenv(from) == "" && patterns == x.Go["GOPRIVATE"] {
		from = "GOPRIVATE"
	}
	if module.MatchPrefixPatterns(patterns, "github.com/user/repository") {
		x.say(Note, from, x.unset(from), "%s makes even public modules bypass the gateway", patterns)
		return
	}
	x.say(Note, from, x.set("GONOPROXY", "none"), "modules matching %s bypass the gateway; if the gateway serves them, run the command below", patterns)
}

// database returns the name or key of the checksum database.
func (x *exam) database() string {
	name, _, _ := strings.Cut(strings.TrimSpace(x.Go["GOSUMDB"]), " ")
	if name == "off" || name == "sum.golang.google.cn" {
		name = ""
	}
	return cmp.Or(name, "sum.golang.org")
}

// checksums tells whether modules are verified.
func (x *exam) checksums() {
	if x.Getenv("GONOSUMCHECK") != "" {
		x.say(Note, "GONOSUMCHECK", x.Shell.Unset("GONOSUMCHECK"), "the go command ignores this variable; use GONOSUMDB with module patterns")
	}
	if patterns := x.Go["GONOSUMDB"]; module.MatchPrefixPatterns(patterns, "github.com/user/repository") {
		x.say(Note, "GONOSUMDB", x.unset("GONOSUMDB"), "%s disables verification even for public modules", patterns)
	}
	known := x.database() == "sum.golang.org" || strings.Count(x.database(), "+") > 1
	switch {
	case x.Go["GOSUMDB"] == "off":
		x.say(Note, "GOSUMDB", x.unset("GOSUMDB"), "set to off, so new modules are not verified")
	case !known:
		x.say(Fail, "GOSUMDB", x.unset("GOSUMDB"), "%q is neither sum.golang.org nor the key of another database (NAME+HASH+KEY)", x.Go["GOSUMDB"])
	case slices.ContainsFunc(x.gateways, func(g *gateway) bool { return g.serves }):
		x.say(OK, "GOSUMDB", "", "modules are verified through the gateway")
	case slices.ContainsFunc(x.gateways, func(g *gateway) bool { return g.usable }):
		x.say(Note, "GOSUMDB", "", "the gateway does not serve %s, so the go command needs direct access to it", x.database())
	}
}

// flags looks for switches in GOFLAGS that change where modules come from.
func (x *exam) flags() {
	var rest []string
	all := strings.Fields(x.Go["GOFLAGS"])
	for _, flag := range all {
		switch strings.TrimPrefix(flag, "-") {
		case "-insecure", "insecure", "insecure=true":
			x.say(Fail, "GOFLAGS", "", "the go command no longer supports -insecure; use GOINSECURE with module patterns")
		case "-mod=vendor", "mod=vendor":
			x.say(Note, "GOFLAGS", "", "with -mod=vendor, builds use the vendor directory instead of the gateway")
		default:
			if strings.HasPrefix(flag, "-") {
				rest = append(rest, flag)
				continue
			}
			x.say(Fail, "GOFLAGS", "", "%q does not start with a dash, so the go command rejects it", flag)
		}
	}
	if last := len(x.found) - 1; len(rest) < len(all) {
		x.found[last].Paste = x.set("GOFLAGS", strings.Join(rest, " "))
		if len(rest) == 0 {
			x.found[last].Paste = x.unset("GOFLAGS")
		}
	}
}
