// Package credentials loads the credentials for private module repositories from a pattern file
// (--credentials) and a git configuration file (--git-config).
//
// The pattern file is YAML that maps GOPRIVATE patterns to credentials:
//
//	git.example.com/team/*:              # a wildcard in the host name requires "host"
//	  login: bot                         # with a password, sent only over HTTPS
//	  password: file:/run/secrets/bot    # inline, or file:PATH relative to this file
//	git.example.com/ops:
//	  token: glpat-…                     # a password for hosts that ignore the login
//	  host: [git.example.com, src.example.com:8443]
//	git.example.com/infra:
//	  ssh-key: file:id_ed25519           # fetch these repositories over SSH
//	  known-hosts: file:known_hosts
//	  ssh-user: git                      # the default
//	  ssh-host: git.example.com:2222     # default: the pattern's host
//
// # Guarantees
//
//   - Only the most specific matching pattern applies to a module: the one with the most path
//     elements, then the most literal characters, then the first in the file.
//   - A pattern that Config.Private does not cover is rejected, so that paths that need credentials
//     are not sent to proxies. Public modules get no credentials.
//   - A login and password are sent only to the hosts in "host", by default the pattern's host.
//   - Both files, and those referenced by "file:", are read on each use, so changes apply
//     immediately. An invalid change is logged once, and the last valid content stays in use.
//   - A world-readable file with inline secrets is rejected. A world-readable "file:" target only
//     causes a warning, because some orchestrators mount secrets that way.
//   - Errors and logs never contain secrets from the file.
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
		c.entries, err = reload.Open(reload.Config[[]Entry]{File: cfg.File, Max: maxFileSize, Parse: r.parse, Logger: log, Always: true})
	}
	if cfg.GitConfig != "" && err == nil {
		check := func(data []byte) ([]byte, error) { return data, checkGit(cfg.GitConfig, data) }
		c.git, err = reload.Open(reload.Config[[]byte]{File: cfg.GitConfig, Max: maxFileSize, Parse: check, Logger: log})
	}
	return c, err
}

// For returns what is to be shown for a module.
func (c *Credentials) For(ctx context.Context, path string) (Entry, bool) {
	if c == nil || !module.MatchPrefixPatterns(c.private, path) {
		return Entry{}, false
	}
	var best Entry
	for _, e := range c.entries.Current(ctx) {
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
	return c.git.Current(ctx)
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
		return errors.New("invalid git configuration; check it with 'git config --file " + file + " --list'")
	}
	return nil
}
