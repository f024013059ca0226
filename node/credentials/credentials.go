// Package credentials knows what opens the repositories of private modules: a file of
// patterns (--credentials) and a configuration for git (--git-config).
//
// The file is YAML, patterns as in GOPRIVATE with what is to be shown for them:
//
//	git.example.com/team/*:              # the host may hold no *, ? or [ unless "host" is given
//	  login: bot                         # with a password, sent over https and nothing else
//	  password: file:/run/secrets/bot    # inline, or file: and a path, relative to this file's folder
//	git.example.com/ops:
//	  token: glpat-…                     # a password whose login hardly any host looks at
//	  host: [git.example.com, src.example.com:8443]
//	git.example.com/infra:
//	  ssh-key: file:id_ed25519           # the repositories are reached by SSH then
//	  known-hosts: file:known_hosts
//	  ssh-user: git                      # the default
//	  ssh-host: git.example.com:2222     # default: the host of the pattern
//
// What it promises:
//
//   - The most specific pattern that matches a module decides alone: the one of most
//     path elements, of these the one with most characters that stand for themselves, of
//     these the first in the file. Nothing of another pattern is used for the module.
//   - A pattern must be private, too (Config.Private), or it is refused: what needs
//     credentials is not for proxies to know. A module that is not private gets none.
//   - Login and password are for the hosts of "host" alone, by default for the one the
//     pattern begins with.
//   - Both files, and those that "file:" names, are read at each use, so a change
//     counts at once. What has become unusable is logged, once, and what was good last
//     stays in use.
//   - A file that holds a secret itself and that everybody on the machine may read is
//     refused; one that "file:" names is warned of only, as some orchestrators mount
//     secrets like that.
//   - No error and no log line holds a value of the file.
package credentials

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/reload"
)

// Config says where to look.
type Config struct {
	File      string // the file of patterns; "" = none
	GitConfig string // what git is configured by; "" = nothing
	Private   string // GOPRIVATE: for what else there are no credentials
	Logger    *slog.Logger
}

// Entry is what is to be shown for the modules of a pattern.
type Entry struct {
	Pattern string
	// Login and Password are for Hosts, over https; Password "" = none.
	Login, Password string
	Hosts           []string // host or host:port
	// SSHKey is a private key in PEM, by which to reach SSHHost in place of Hosts; "" = none.
	SSHKey           string
	SSHUser, SSHHost string // SSHHost is host or host:port
	KnownHosts       string // content of a known_hosts file; "" = those of the account and the machine
}

// Credentials are what the files say now. Methods may be called at any time from any
// goroutine, also on nil, which knows nothing.
type Credentials struct {
	private string
	entries *reload.File[[]Entry] // nil: there is none
	git     *reload.File[[]byte]  // likewise
}

// Open reads the files. Its errors name the file, and a line where they can.
func Open(cfg Config) (_ *Credentials, err error) {
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Credentials{private: cfg.Private}
	if cfg.File != "" {
		r := &reader{file: cfg.File, private: cfg.Private, log: log, warned: make(map[string]bool)}
		c.entries, err = reload.Open(reload.Config[[]Entry]{File: cfg.File, Max: maxFile, Parse: r.parse, Logger: log, Always: true})
	}
	if cfg.GitConfig != "" && err == nil {
		check := func(data []byte) ([]byte, error) { return data, checkGit(cfg.GitConfig, data) }
		c.git, err = reload.Open(reload.Config[[]byte]{File: cfg.GitConfig, Max: maxFile, Parse: check, Logger: log})
	}
	return c, err
}

// For returns what is to be shown for a module.
func (c *Credentials) For(ctx context.Context, path string) (Entry, bool) {
	if c == nil || !module.MatchPrefixPatterns(c.private, path) {
		return Entry{}, false
	}
	var best Entry
	for _, e := range c.entries.Now(ctx) {
		if module.MatchPrefixPatterns(e.Pattern, path) && (best.Pattern == "" || moreSpecific(e.Pattern, best.Pattern)) {
			best = e
		}
	}
	return best, best.Pattern != ""
}

// GitConfig returns the text of a git configuration, empty where there is none.
func (c *Credentials) GitConfig(ctx context.Context) []byte {
	if c == nil {
		return nil
	}
	return c.git.Now(ctx)
}

// checkGit has git read a configuration.
func checkGit(file string, data []byte) error {
	git, err := exec.LookPath("git")
	if err != nil {
		return nil //nolint:nilerr // the go command says what is missing
	}
	cmd := exec.Command(git, "config", "--file", "-", "--list") //nolint:noctx // local and instant
	cmd.Stdin, cmd.Dir = bytes.NewReader(data), filepath.Dir(file)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1", "LC_ALL=C"}
	if cmd.Run() != nil { // what it prints may hold a secret
		return errors.New("'git config --file " + file + " --list' does not understand it")
	}
	return nil
}
