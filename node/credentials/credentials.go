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
//	  ssh-host: git.example.com:2222     # default: the first "host", without its port
//	git.example.com/tools/*:             # {1} is the path element that the first wildcard matches
//	  repository: ssh://git@git.example.com:2222/tools/{1}.git
//	github.com/acme:
//	  github-app-id: 12345               # or the client ID
//	  github-app-key: file:app.pem
//	  github-installation-id: 678        # default: that of the repository's owner
//	  github-api-url: https://api.github.com # default: derived from "host"
//
// # Guarantees
//
//   - Only the most specific matching pattern applies to a module: the one with the most path
//     elements, then the most literal characters, then the first in the file.
//   - A pattern that Config.Private does not cover is rejected, so that paths that need credentials
//     are not sent to proxies. Public modules get no credentials.
//   - A login and password are sent only to the hosts in "host", by default that of "repository"
//     or else of the pattern.
//   - Both files, and those referenced by "file:", are checked on each use, so changes apply
//     immediately. An invalid change is logged once, and the last valid content stays in use.
//   - A world-readable pattern file with inline secrets is rejected. A world-readable "file:"
//     target only causes a warning, because some orchestrators mount secrets that way.
//   - Errors and logs never contain secrets from the file.
package credentials

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/node/credentials/internal/githubapp"
)

// Config names the files to load.
type Config struct {
	File      string // the pattern file; optional
	GitConfig string // the git configuration file; optional
	Private   string // GOPRIVATE patterns; other modules get no credentials
	Logger    *slog.Logger
}

// Entry holds the credentials for the modules that match a pattern.
type Entry struct {
	Pattern string
	// Login and Password are sent to Hosts over HTTPS. An SSH-only entry has neither, and that of
	// a GitHub App gets them from [Credentials.Authorize].
	Login, Password string
	Hosts           []string // host or host:port
	// SSHKey is an optional PEM private key. If set, repositories are fetched from SSHHost.
	SSHKey           string
	SSHUser, SSHHost string // SSHHost is host or host:port
	KnownHosts       string // content of a known_hosts file; if empty, the user's and the system's files apply

	repository string // a URL with placeholders; optional
	app        githubapp.App
}

// HasSecret reports whether e has a password, an SSH key or a GitHub App. Otherwise it only locates
// repositories, and the operator's own credentials apply.
func (e Entry) HasSecret() bool { return e.Password != "" || e.SSHKey != "" || e.isApp() }

// Fingerprint returns a hash of the configured secrets and the accounts that they belong to. It
// excludes installation tokens. Do not publish it: a weak password can be recovered from it.
func (e Entry) Fingerprint() [32]byte {
	if e.isApp() {
		e.Login, e.Password = "", ""
	}
	fields := []string{e.Login, e.Password, e.SSHUser, e.SSHKey, e.KnownHosts, e.app.ID, e.app.Key, e.app.Installation, e.app.API}
	return sha256.Sum256(fmt.Appendf(nil, "%q", fields))
}

// Credentials provides the current content of the files. It is safe for concurrent use. A nil
// *Credentials has no entries.
type Credentials struct {
	private string
	entries *reload.File[[]Entry] // nil if not configured
	git     *reload.File[[]byte]  // nil if not configured
	tokens  *githubapp.Tokens
}

// Open loads the files. Its errors name the file and, if possible, the line.
func Open(cfg Config) (_ *Credentials, err error) {
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Credentials{private: cfg.Private, tokens: githubapp.NewTokens(log)}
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

// AddTo makes m check the files.
func (c *Credentials) AddTo(m *reload.Monitor) {
	m.Add("--credentials", c.entries.Check)
	m.Add("--git-config", c.git.Check)
}

// For returns the most specific entry that matches the module path, if the module is private.
func (c *Credentials) For(ctx context.Context, path string) (Entry, bool) {
	if c == nil || !privacy.Patterns(c.private).Match(path) {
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

// GitConfig returns the content of the git configuration file, or nil if there is none.
func (c *Credentials) GitConfig(ctx context.Context) []byte {
	if c == nil {
		return nil
	}
	return c.git.Current(ctx)
}

func checkGit(file string, data []byte) error {
	git, err := exec.LookPath("git")
	if err != nil {
		return nil //nolint:nilerr // a missing git is reported when a module is fetched
	}
	cmd := exec.Command(git, "config", "--file", "-", "--list") //nolint:noctx // a short local command
	cmd.Stdin, cmd.Dir = bytes.NewReader(data), filepath.Dir(file)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1", "LC_ALL=C"}
	if cmd.Run() != nil { // do not report its output, which may contain a secret
		return errors.New("invalid git configuration; check it with 'git config --file " + file + " --list'")
	}
	return nil
}
