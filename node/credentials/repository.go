package credentials

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

var (
	// namesRepository matches the paths that the go command locates without a go-import tag.
	namesRepository = regexp.MustCompile(`^(github\.com|bitbucket\.org)(/|$)|/.*\.(bzr|fossil|git|hg|svn)(/|$)`)

	urlForm     = regexp.MustCompile(`^(https|ssh)://(?:([^/@]+)@)?([^/]+)/(.+)$`)
	scpForm     = regexp.MustCompile(`^([^/:]+):/?([^/].*)$`)
	scpWithPort = regexp.MustCompile(`^[^/:]+:[0-9]+/`)
	urlPath     = regexp.MustCompile(`^([\w./~+@-]|%[[:xdigit:]]{2}|\{[0-9]+\})+$`)

	errRepositoryForm = errors.New("repository must be https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH, " +
		"without a password, and with placeholders such as {1} only in PATH")
)

// Locate returns the https:// or ssh:// URL of the repository of a module path, and the prefix of
// the path that corresponds to the repository's root. It returns false if e has no repository, does
// not match the path, or the path names its repository itself.
func (e Entry) Locate(path string) (root, url string, ok bool) {
	if e.repository == "" || !module.MatchPrefixPatterns(e.Pattern, path) {
		return "", "", false
	}
	if namesRepository.MatchString(path) || module.CheckImportPath(path) != nil {
		return "", "", false
	}
	elements := strings.Split(path, "/")
	url = e.repository
	for _, p := range placeholders(e.Pattern) {
		url = strings.ReplaceAll(url, p.name, elements[p.element])
	}
	depth := strings.Count(e.Pattern, "/") + 1
	return strings.Join(elements[:depth], "/"), url, true
}

// Repositories returns patterns, in GOPRIVATE syntax, for the hosts and paths of the repositories that entries
// name. The patterns have no port and no ".git".
func (c *Credentials) Repositories(ctx context.Context) (patterns []string) {
	if c == nil {
		return nil
	}
	for _, e := range c.entries.Current(ctx) {
		if r, err := parseRemote(e.repository); err == nil {
			path, _ := url.PathUnescape(r.path) // parseRemote has checked the escapes
			patterns = append(patterns, withoutPort(r.host)+"/"+anyPlaceholder.ReplaceAllString(strings.TrimSuffix(path, ".git"), "*"))
		}
	}
	return patterns
}

var anyPlaceholder = regexp.MustCompile(`\{[0-9]+\}`)

// placeholder stands for the path element that a wildcard matches.
type placeholder struct {
	name    string // such as {1}
	element int    // 0 is the host
}

func placeholders(pattern string) []placeholder {
	var all []placeholder
	for i, element := range strings.Split(pattern, "/") {
		if strings.ContainsAny(element, "*?[") {
			all = append(all, placeholder{name: fmt.Sprintf("{%d}", len(all)+1), element: i})
		}
	}
	return all
}

func checkPlaceholders(pattern, path string) error {
	for _, p := range placeholders(pattern) {
		if p.element > 0 && !strings.Contains(path, p.name) {
			return fmt.Errorf("repository lacks %s; for a single repository, use its root path as the pattern", p.name)
		}
		path = strings.ReplaceAll(path, p.name, "")
	}
	if strings.Contains(path, "{") {
		return errors.New("a placeholder in repository has no matching wildcard in the pattern; the first is {1}")
	}
	return nil
}

// remote is a repository URL. Unlike url.URL, it does not escape placeholders.
type remote struct{ scheme, user, host, path string }

func parseRemote(text string) (remote, error) {
	if scpWithPort.MatchString(text) {
		return remote{}, errors.New("repository cannot have a port in this form: write ssh://USER@HOST:PORT/PATH")
	}
	if m := scpForm.FindStringSubmatch(text); m != nil && m[1] != "file" {
		text = "ssh://" + m[1] + "/" + m[2]
	}
	m := urlForm.FindStringSubmatch(strings.TrimRight(text, "/"))
	if m == nil {
		return remote{}, errRepositoryForm
	}
	r := remote{scheme: m[1], user: m[2], host: strings.ToLower(m[3]), path: m[4]}
	invalidUser := r.user != "" && !user.MatchString(r.user)
	if !hostPort.MatchString(r.host) || !urlPath.MatchString(r.path) || invalidUser {
		return remote{}, errRepositoryForm
	}
	return r, nil
}

func (r remote) String() string {
	if r.user == "" {
		return r.scheme + "://" + r.host + "/" + r.path
	}
	return r.scheme + "://" + r.user + "@" + r.host + "/" + r.path
}

// completeRepository validates and normalizes e.repository, and applies the defaults derived from it.
func completeRepository(e *Entry) error {
	if e.repository == "" {
		return nil
	}
	if namesRepository.MatchString(e.Pattern) {
		return errors.New("repository has no effect on paths that name their repository (github.com, bitbucket.org, .git): remove it")
	}
	if e.KnownHosts != "" && e.SSHKey == "" {
		return errors.New("known-hosts needs an ssh-key")
	}
	r, err := parseRemote(e.repository)
	if err != nil {
		return err
	}
	if err := checkPlaceholders(e.Pattern, r.path); err != nil {
		return err
	}
	if r.scheme == "ssh" {
		return useSSH(e, r)
	}
	return useHTTPS(e, r)
}

func useHTTPS(e *Entry, r remote) error {
	if r.user != "" {
		return errors.New("remove the user from the repository URL, and set login instead")
	}
	if len(e.Hosts) == 0 {
		e.Hosts = []string{r.host}
	}
	if !slices.Contains(e.Hosts, r.host) {
		return errors.New("host must include the host of repository")
	}
	e.repository = r.String()
	return nil
}

func useSSH(e *Entry, r remote) error {
	r.user = cmp.Or(r.user, e.SSHUser)
	switch {
	case e.HasSecret() && e.SSHKey == "":
		return errors.New("passwords and tokens are sent only over HTTPS: use an https:// repository or an ssh-key")
	case e.SSHHost != "" && !strings.EqualFold(e.SSHHost, r.host):
		return errors.New("ssh-host differs from the host in repository: remove it")
	case e.SSHUser != "" && e.SSHUser != r.user:
		return errors.New("ssh-user differs from the user in repository: remove it")
	case e.SSHUser != "" && !user.MatchString(e.SSHUser):
		return errors.New("ssh-user is not a valid user name")
	}
	if e.SSHKey != "" { // otherwise the operator's SSH configuration may select the user
		r.user = cmp.Or(r.user, defaultSSHUser)
	}
	if len(e.Hosts) == 0 {
		e.Hosts = []string{withoutPort(r.host)}
	}
	e.SSHUser, e.SSHHost = r.user, r.host
	e.repository = r.String()
	return nil
}

func withoutPort(host string) string {
	name, _, _ := strings.Cut(host, ":")
	return name
}
