package direct

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
)

// visit is the environment of one command: a temporary directory with one module's configuration
// and credentials. Credentials are passed in files, because other users can read a process's
// environment and command line.
type visit struct {
	dir      string
	env      []string
	modCache string
	entry    *credentials.Entry // the module's --credentials entry, or nil
	hasLogin bool               // the netrc file or a credential helper has a login for the host
	secrets  []string           // strings to remove from error messages
}

func (d *Direct) visitsDir() string { return filepath.Join(d.cfg.Dir, "visits") }

// startVisit prepares the environment of a command for t. The caller must call endVisit.
func (d *Direct) startVisit(ctx context.Context, t target.Target) (*visit, error) {
	dir, err := os.MkdirTemp(d.visitsDir(), "")
	if err != nil {
		return nil, err
	}
	v := &visit{dir: dir, modCache: d.publicCache()}
	v.env = append(v.env, "GIT_CONFIG_GLOBAL="+v.file("gitconfig"))
	operatorConfig := d.cfg.Credentials.GitConfig(ctx)
	auth := "netrc"
	if len(operatorConfig) > 0 && !strings.ContainsAny(d.workDir(), unsafeInGOAUTH) {
		auth += "; git " + d.workDir()
	}
	if e, ok := d.cfg.Credentials.For(ctx, t.Path); ok {
		v.entry, v.modCache = &e, d.cacheOf(&e)
		err = errors.Join(v.writePassword(), v.writeSSH())
	}
	proxyConfig := ""
	if w := d.replay; w != nil {
		v.env, proxyConfig = append(v.env, w.environ()...), w.gitConfig()
		v.modCache = cmp.Or(w.modCache, v.modCache)
	}
	err = errors.Join(err, v.write("gitconfig", proxyConfig+v.gitConfig(d.cfg.CAFile, string(operatorConfig))))
	if err == nil && v.entry == nil {
		err = errors.Join(v.decodeNetrc(d.cfg.Netrc), d.writeLogins(ctx, t, v, len(operatorConfig) > 0))
	}
	if d.cfg.Via != "" && !staticPath.MatchString(t.Path) && !strings.ContainsAny(v.dir, unsafeInGOAUTH) {
		err = errors.Join(err, v.writeVia(t, d.cfg.Via))
		auth = catCommand() + " " + v.file("via") + "; " + auth
	}
	v.env = append(v.env, "GOAUTH="+auth)
	if err != nil {
		_ = os.RemoveAll(dir)
		return nil, err
	}
	return v, nil
}

func catCommand() string {
	if runtime.GOOS == "windows" {
		return "cmd /c type"
	}
	return "cat"
}

// unsafeInGOAUTH lists the characters that the go command cannot parse in a path in GOAUTH.
const unsafeInGOAUTH = " \t\n;'\""

// writeVia writes the GOAUTH response that adds a Via header to the go command's requests to the
// module's host. It includes the host's login, because the response replaces the netrc entry.
func (v *visit) writeVia(t target.Target, via string) error {
	site, _, _ := strings.Cut(t.Path, "/")
	text := "https://" + site + "\n\nVia: " + via + "\n"
	data, _ := os.ReadFile(v.file("netrc")) // the file may be missing
	if m, ok := netrc.Parse(data).For(&url.URL{Scheme: "https", Host: site}); ok {
		text += "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(m.Login+":"+m.Password)) + "\n"
	}
	return v.write("via", text+"\n")
}

func (d *Direct) endVisit(ctx context.Context, v *visit) {
	if err := os.RemoveAll(v.dir); err != nil {
		d.log.ErrorContext(ctx, "failed to remove temporary credential files", "err", err)
	}
}

func (v *visit) file(name string) string { return filepath.Join(v.dir, name) }

func (v *visit) write(name, content string) error {
	return os.WriteFile(v.file(name), []byte(content), 0o600)
}

// gitConfig returns the git configuration: defaults, then the operator's configuration, then the
// settings for the credentials entry. An entry with an SSH key rewrites HTTPS URLs to its SSH host.
// Any entry disables the operator's credential helpers, which would store its password.
func (v *visit) gitConfig(caFile, operatorConfig string) string {
	text := "[core]\n\tsshCommand = ssh -o BatchMode=yes -o ControlMaster=no\n"
	if caFile != "" {
		text += "[http]\n\tsslCAInfo = " + quoteGit(caFile) + "\n"
	}
	text += operatorConfig
	e := v.entry
	if e == nil {
		return text
	}
	if e.SSHKey != "" {
		text += fmt.Sprintf("\n[url \"ssh://%s@%s/\"]\n", e.SSHUser, e.SSHHost)
		for _, host := range e.Hosts {
			text += "\tinsteadOf = https://" + host + "/\n"
		}
	}
	text += "\n[credential]\n\thelper =\n\tuseHttpPath = false\n"
	if e.Password != "" {
		text += "\thelper = store --file " + quoteGit(quoteShell(v.file("store"))) + "\n"
	}
	return text
}

// writePassword writes the entry's login to a netrc file for the go command and to a credential
// store for git. It changes HOME to hide ~/.netrc from git, which would use it over HTTP and on any
// port.
func (v *visit) writePassword() error {
	e := v.entry
	if e.Password == "" {
		return nil
	}
	v.addSecret(e.Login, e.Password)
	var netrc, store strings.Builder
	for _, host := range e.Hosts {
		fmt.Fprintf(&netrc, "machine %s login %s password %s\n", host, e.Login, e.Password)
		u := url.URL{Scheme: "https", Host: host, User: url.UserPassword(e.Login, e.Password)}
		store.WriteString(u.String() + "\n")
	}
	v.env = append(v.env, "HOME="+v.dir, "NETRC="+v.file("netrc"))
	return errors.Join(v.write("netrc", netrc.String()), v.write("store", store.String()))
}

// addSecret makes v.scrub remove a password in its plain, URL-escaped and Basic auth forms.
func (v *visit) addSecret(login, password string) {
	_, escaped, _ := strings.Cut(url.UserPassword(login, password).String(), ":")
	v.secrets = append(v.secrets, password, escaped, url.QueryEscape(password), base64.StdEncoding.EncodeToString([]byte(login+":"+password)))
}

// writeSSH writes the entry's SSH key, and a configuration that offers it only to its host.
func (v *visit) writeSSH() error {
	e := v.entry
	if e.SSHKey == "" {
		return nil
	}
	host := e.SSHHost
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	config := "Host " + host + "\n\tIdentityFile " + quoteSSH(v.file("key")) + "\nHost *\n\tIdentityFile none\n" +
		"\tIdentitiesOnly yes\n\tIdentityAgent none\n\tPasswordAuthentication no\n\tBatchMode yes\n\tControlMaster no\n" +
		"\tClearAllForwardings yes\n\tStrictHostKeyChecking yes\n\tUpdateHostKeys no\n\tConnectTimeout 20\n\tServerAliveInterval 20\n"
	if e.KnownHosts != "" {
		config += "\tGlobalKnownHostsFile none\n\tUserKnownHostsFile " + quoteSSH(v.file("known_hosts")) + "\n"
	}
	v.env = append(v.env, "SSH_AUTH_SOCK=", "GIT_SSH_VARIANT=ssh", "GIT_SSH_COMMAND=ssh -F "+quoteShell(v.file("ssh_config")))
	return errors.Join(
		v.write("key", strings.TrimRight(e.SSHKey, "\n")+"\n"), v.write("known_hosts", strings.TrimRight(e.KnownHosts, "\n")+"\n"),
		v.write("ssh_config", config))
}

func (v *visit) scrub(text string) string {
	for _, secret := range v.secrets {
		text = strings.ReplaceAll(text, secret, "…")
	}
	return text
}

func quoteShell(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

func quoteGit(text string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text) + `"`
}

func quoteSSH(text string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, `%`, `%%`).Replace(text) + `"`
}
