// Package godefaults derives the defaults of --upstream, --private and --sumdb from the go command's settings.
//
// It saves the GOPROXY list, and uses the saved one once GOPROXY points to ringmod itself.
package godefaults

import (
	"context"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/privacy"
)

// current returns the go command's settings. If there is no working go command, it returns the
// environment variables instead, except GOPROXY.
func current(ctx context.Context) goenv.Settings {
	s, err := goenv.Current(ctx)
	if err != nil {
		delete(s, "GOPROXY")
	}
	return s
}

// Sumdb returns GOSUMDB, which may be empty, or "off" if the go command verifies nothing.
func Sumdb(ctx context.Context) string {
	s := current(ctx)
	if strings.EqualFold(s["GOSUMDB"], "off") || s.VerifiesNothing() {
		return "off"
	}
	return s["GOSUMDB"]
}

// Private returns the patterns of GOPRIVATE, plus those of GONOSUMDB that do not just turn verification off.
func Private(ctx context.Context) (list string, err error) {
	s := current(ctx)
	if s.VerifiesNothing() {
		// Private returns several spellings of each pattern, and only the normalized one is wanted.
		named := strings.Split(string(goenv.Settings{"GONOSUMDB": s["GONOSUMDB"]}.Private()), ",")
		s["GONOSUMDB"] = strings.Join(slices.DeleteFunc(named, func(pattern string) bool {
			parsed, err := patterns.Parse(pattern)
			return err != nil || parsed != pattern
		}), ",")
	}
	for _, name := range []string{"GOPRIVATE", "GONOSUMDB"} {
		if list, err = patterns.Parse(list + "," + withHost(s[name])); err != nil {
			return "", settings.Usagef("%s, a default of --private: %w", name, err)
		}
	}
	return list, nil
}

// withHost removes the patterns whose first element cannot be a host name. The go command accepts
// them for local modules, which no proxy can serve.
func withHost(list string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(list, ","), func(pattern string) bool {
		host, _, _ := strings.Cut(strings.TrimSpace(pattern), "/")
		return !strings.ContainsAny(host, ".*?[")
	}), ",")
}

// Matcher returns a function that reports whether list matches a module, when parsed either as the
// go command does or more leniently, as for --private.
func Matcher(list string) func(path string) bool {
	parsed, _ := patterns.Parse(withHost(list))
	return privacy.Patterns(list + "," + parsed).Match
}

// unproxied returns a function that reports whether a module must bypass the upstream proxies. env
// holds the go command's current settings, and origin those from when GOPROXY named the proxies. A
// module bypasses them if it matches GONOPROXY in env or origin, or GOPRIVATE in env only. A later
// GONOPROXY=none means "use this gateway", not "use the upstream proxies".
func unproxied(env goenv.Settings, origin mirror) func(path string) bool {
	direct, private, wasPrivate := Matcher(env["GONOPROXY"]+","+origin.GONOPROXY), Matcher(env["GOPRIVATE"]), Matcher(origin.GOPRIVATE)
	return func(path string) bool { return direct(path) || private(path) && !wasPrivate(path) }
}
