package direct

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sys/command"
)

// publicConfig is the part of the operator's git configuration that gives no access.
type publicConfig struct {
	digest   [sha256.Size]byte // of the whole configuration
	settings string            // in git's syntax, without the rewrites
	rewrites []rewrite
	hasLogin bool     // a setting that can give access was left out
	proxied  []string // patterns of the hosts for which the settings name a forward proxy
}

// rewrite is a url.BASE.insteadOf setting.
type rewrite struct{ prefix, base string }

// harmlessSetting matches the settings that apply to public names, without their subsections. Git has too many
// ways to authenticate to list those instead.
var harmlessSetting = regexp.MustCompile(`^(` + strings.Join([]string{
	`http\.(ssl(cainfo|capath|verify|backend|version|cipherlist)|schannel(checkrevoke|usesslcainfo)|pinnedpubkey)`,
	`http\.(proxy\w*|curloptresolve|version|postbuffer|lowspeed\w+|maxrequests|useragent)`,
	`core\.(compression|packedgit\w+|deltabasecachelimit|bigfilethreshold|fsync\w*|longpaths)`,
	`(fetch|transfer)\.(fsckobjects|negotiationalgorithm)`, `protocol\.(version|allow)`, `pack\.\w+`, `safe\.directory`,
}, "|") + `)$`)

// loginSetting matches the common ways to authenticate, for GitConfigHasLogin.
var loginSetting = regexp.MustCompile(`^(credential\.helper|url\.insteadof|http\.(extraheader|cookiefile|sslcert|emptyauth)|core\.(sshcommand|askpass))$`)

var mayInclude = regexp.MustCompile(`(?i)\[\s*include`)

// publicGitConfig returns the current configuration for public names.
func (d *Direct) publicGitConfig(ctx context.Context) (publicConfig, error) {
	text := d.cfg.Credentials.GitConfig(ctx)
	if len(text) == 0 {
		return publicConfig{}, nil
	}
	digest := sha256.Sum256(text)
	if last := d.lastPublicConfig.Load(); last != nil && last.digest == digest && !mayInclude.Match(text) {
		return *last, nil
	}
	config, err := readPublicConfig(ctx, text, d.environ(d.publicAccess), d.run)
	if err == nil {
		config.digest = digest
		d.lastPublicConfig.Store(&config)
	}
	return config, err
}

// GitConfigHasLogin reports whether a git configuration has a login or a rewrite that public names do not get.
func GitConfigHasLogin(ctx context.Context, text []byte) (bool, error) {
	env := append(Environ(), "HOME="+os.DevNull, "GIT_CONFIG_NOSYSTEM=1")
	config, err := readPublicConfig(ctx, text, env, func(ctx context.Context, c command.Command) error { return c.Run(ctx) })
	return config.hasLogin, err
}

func readPublicConfig(ctx context.Context, text []byte, env []string, run func(context.Context, command.Command) error) (publicConfig, error) {
	var list strings.Builder
	err := run(ctx, command.Command{
		Program: "git", Args: []string{"config", "--file", "-", "--includes", "--list", "--null"}, Env: env,
		Stdin: bytes.NewReader(text), Stdout: &list, MaxOutput: maxOutput, MaxSilence: helperTimeout,
	})
	if exit, ok := errors.AsType[*command.ExitError](err); ok { // its output may contain a secret
		err = exit.Err
	}
	switch {
	case errors.Is(err, exec.ErrNotFound): // other version control systems need no git
		return publicConfig{}, nil
	case err != nil:
		return publicConfig{}, fmt.Errorf("reading --git-config and the files that it includes: %w", err)
	}
	return parsePublicConfig(list.String()), nil
}

// parsePublicConfig filters the output of 'git config --list --null'.
func parsePublicConfig(list string) (c publicConfig) {
	for entry := range strings.SplitSeq(list, "\x00") {
		key, value, hasValue := strings.Cut(entry, "\n")
		first, last := strings.IndexByte(key, '.'), strings.LastIndexByte(key, '.')
		if first < 0 || strings.Contains(value, "\n") {
			continue
		}
		section, subsection, name := key[:first], key[min(first+1, last):last], key[last+1:]
		if !hasValue {
			value = "true"
		}
		switch setting := section + "." + name; {
		case setting == "url.insteadof" && isAnonymousURL(subsection):
			c.rewrites = append(c.rewrites, rewrite{prefix: value, base: subsection})
		case harmlessSetting.MatchString(setting):
			if subsection != "" {
				section += " " + quoteGit(subsection)
			}
			c.settings += "[" + section + "]\n\t" + name + " = " + quoteGit(value) + "\n"
			if setting == "http.proxy" && value != "" {
				c.proxied = append(c.proxied, hostPatternOf(subsection))
			}
		case loginSetting.MatchString(setting):
			c.hasLogin = true
		}
	}
	return c
}

// hostPatternOf returns the hosts to which a subsection of [http] applies.
func hostPatternOf(subsection string) string {
	if u, err := url.Parse(subsection); err == nil && u.Host != "" {
		return strings.ToLower(u.Hostname())
	}
	return "*"
}

// anonymousSchemes are the protocols that authenticate only with a login that they are given.
var anonymousSchemes = []string{"https", "http", "git", "svn", "bzr"}

// isAnonymousURL reports whether the base of a rewrite has no secret and needs no login. A user name or a query can be a token.
func isAnonymousURL(base string) bool {
	if isLocal(base) {
		return true
	}
	u, err := url.Parse(base)
	return err == nil && strings.Contains(base, "://") && slices.Contains(anonymousSchemes, u.Scheme) && u.User == nil && !strings.Contains(base, "?")
}

func isLocal(remote string) bool {
	return strings.HasPrefix(remote, "file://") || filepath.IsAbs(remote)
}

func (c publicConfig) isProxied(host string) bool {
	return slices.ContainsFunc(c.proxied, func(pattern string) bool {
		matches, _ := path.Match(pattern, strings.ToLower(host))
		return matches
	})
}

// route is the URL that a command contacts for a public name.
type route struct {
	url         string
	local       bool   // the operator's rewrite has led to a directory
	trustedHost string // the host and port that the operator's rewrite names, if any
}

// rewrite applies the rewrite with the longest prefix, as git does.
func (c publicConfig) rewrite(remote string) route {
	var best rewrite
	for _, r := range c.rewrites {
		if strings.HasPrefix(remote, r.prefix) && len(r.prefix) > len(best.prefix) {
			best = r
		}
	}
	rest := remote[len(best.prefix):]
	if hasParentElement(rest) {
		return route{url: remote}
	}
	to := route{url: best.base + rest, local: isLocal(best.base)}
	if base, err := url.Parse(best.base); err == nil {
		to.trustedHost = base.Host
	}
	return to
}

// rewriteSettings returns the rewrites in git's syntax.
func (c publicConfig) rewriteSettings() (text string) {
	for _, r := range c.rewrites {
		text += "[url " + quoteGit(r.base) + "]\n\tinsteadOf = " + quoteGit(r.prefix) + "\n"
	}
	return text
}
