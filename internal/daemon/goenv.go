package daemon

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/node/sumdb"
)

// goSettings are the settings of the go command that are defaults for ours.
type goSettings struct {
	GOENV, GOPROXY, GOSUMDB         string
	GOPRIVATE, GONOPROXY, GONOSUMDB string // the first is the default of the others
}

// runGoEnv runs 'go env', with env on top of our own environment.
func runGoEnv(env []string, args ...string) ([]byte, error) {
	cmd := exec.Command("go", append([]string{"env"}, args...)...) //nolint:noctx // local and instant
	// Another toolchain would be downloaded through this gateway, which is not serving yet.
	cmd.Env = append(append(os.Environ(), "GOTOOLCHAIN=local"), env...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		line, _, _ := bytes.Cut(bytes.TrimSpace(exit.Stderr), []byte("\n"))
		return nil, fmt.Errorf("%s", line)
	}
	return out, err
}

func readGoSettings(env ...string) (s goSettings, err error) {
	out, err := runGoEnv(env, "-json", "GOENV", "GOPROXY", "GOSUMDB", "GOPRIVATE", "GONOPROXY", "GONOSUMDB")
	if err == nil {
		err = json.Unmarshal(out, &s)
	}
	return s, err
}

// currentGoSettings is readGoSettings for a machine that may have no go command. There, the
// environment variables still apply.
func currentGoSettings() goSettings {
	s, err := readGoSettings()
	if err != nil {
		s = goSettings{GOSUMDB: os.Getenv("GOSUMDB"), GOPRIVATE: os.Getenv("GOPRIVATE")}
		s.GONOPROXY, s.GONOSUMDB = cmp.Or(os.Getenv("GONOPROXY"), s.GOPRIVATE), cmp.Or(os.Getenv("GONOSUMDB"), s.GOPRIVATE)
	}
	return s
}

// goEnv returns one setting of the go command.
func goEnv(name string) (string, error) {
	out, err := runGoEnv(nil, name)
	return strings.TrimSpace(string(out)), err
}

// verifiesNothing reports whether GONOSUMDB matches all modules, which turns verification off
// and does not say which modules are private.
func (s goSettings) verifiesNothing() bool {
	return module.MatchPrefixPatterns(s.GONOSUMDB, "example.com") && module.MatchPrefixPatterns(s.GONOSUMDB, "golang.org")
}

// UseGoSumdb takes the checksum database from the go command's settings, for a process
// that was given no --sumdb. Call it before Resolve.
func (o *Options) UseGoSumdb() error {
	s := currentGoSettings()
	switch {
	case strings.EqualFold(s.GOSUMDB, "off") || s.verifiesNothing():
		// Only a process that stands in for this machine's GOPROXY stops verifying: on a server with its
		// own --upstream, a stray variable must not. Offline mode contacts no database anyway.
		if o.Upstream == "" && !o.Offline {
			o.Sumdbs = []string{"off"}
		}
	case s.GOSUMDB != "":
		if _, err := sumdb.ParseSpec(s.GOSUMDB); err != nil {
			return settings.Usagef("GOSUMDB, the default of --sumdb: %w", err)
		}
		o.Sumdbs = []string{s.GOSUMDB}
	}
	return nil
}

// readPrivate reads --private, or else GOPRIVATE and GONOSUMDB.
func (o *Options) readPrivate() (err error) {
	if o.Private != "" {
		if o.Private, err = patterns.Parse(o.Private); err != nil {
			return settings.Usagef("--private: %w", err)
		}
		return nil
	}
	s := currentGoSettings()
	if s.verifiesNothing() {
		s.GONOSUMDB = ""
	}
	for _, each := range [][2]string{{"GOPRIVATE", s.GOPRIVATE}, {"GONOSUMDB", s.GONOSUMDB}} {
		if o.Private, err = patterns.Parse(o.Private + "," + withHost(each[1])); err != nil {
			return settings.Usagef("%s, a default of --private: %w", each[0], err)
		}
	}
	o.privateOfGo = true
	return nil
}

// withHost leaves out of a GOPRIVATE list the names without a dot in front. The go command
// has a use for them, as it builds modules that no proxy can have.
func withHost(list string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(list, ","), func(pattern string) bool {
		host, _, _ := strings.Cut(strings.TrimSpace(pattern), "/")
		return !strings.ContainsAny(host, ".*?[")
	}), ",")
}

// matches reports whether a list of the go command matches a module, as it is written or as
// --private would read it.
func matches(list string) func(path string) bool {
	parsed, _ := patterns.Parse(withHost(list))
	return func(path string) bool { return module.MatchPrefixPatterns(list+","+parsed, path) }
}

// unproxied returns which modules must not be requested from the upstream list. now are the go
// command's settings, and origin those under which the go command used that list itself.
// GONOPROXY=none lets the list see GOPRIVATE modules only if it was set for that list: once
// GOPROXY names this gateway, it refers to the gateway.
func unproxied(now goSettings, origin mirror) func(path string) bool {
	direct, private, wasPrivate := matches(now.GONOPROXY+","+origin.GONOPROXY), matches(now.GOPRIVATE), matches(origin.GOPRIVATE)
	return func(path string) bool { return direct(path) || private(path) && !wasPrivate(path) }
}
