package direct

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/node/credentials"
)

// visit is the environment of one command: a temporary directory with one module's configuration
// and credentials. Credentials are passed in files, because other users can read a process's
// environment and command line.
type visit struct {
	dir       string
	env       []string
	config    string            // git's configuration
	helperEnv []string          // the operator's variables, which git passes on to credential helpers; env overrides them
	entry     credentials.Entry // the module's --credentials entry; may be zero
	hasLogin  bool              // the entry or the netrc file has a login for the host
	secrets   []string          // strings to remove from error messages
}

func (d *Direct) visitsDir() string { return filepath.Join(d.cfg.Dir, "visits") }

// startVisit prepares the environment of a command with the entry e and further git configuration. The caller must call endVisit.
func (r *request) startVisit(ctx context.Context, e credentials.Entry, config string, l logins) (*visit, error) {
	operatorConfig, err := r.operatorConfig(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(r.visitsDir(), "")
	if err != nil {
		return nil, err
	}
	v := &visit{dir: dir, entry: e, hasLogin: e.Password != "" || l.covers(r.target.Path)}
	auth := "netrc"
	if !r.private {
		auth = "off"
		operatorConfig += "[http]\n\temptyAuth = false\n" // Negotiate and NTLM can use the account of the process
	} else if operatorConfig != "" && !strings.ContainsAny(r.workDir(), unsafeInGOAUTH) {
		auth += "; git " + r.workDir()
	}
	v.env = []string{"GIT_CONFIG_GLOBAL=" + v.file("gitconfig"), "GOAUTH=" + auth}
	config += v.gitConfig(r.cfg.CAFile, operatorConfig)
	if e.HasSecret() {
		err = errors.Join(v.writePassword(), v.writeSSH())
	} else {
		err = v.decodeNetrc(r.netrc)
		if r.hasHelpers(ctx) {
			config += v.useHelpers(r.cfg.HelperEnv)
			err = errors.Join(err, v.write("operator", operatorConfig))
		}
	}
	v.config = config
	if err := errors.Join(err, v.writeNetrc(l), v.write("gitconfig", config)); err != nil {
		_ = os.RemoveAll(dir)
		return nil, err
	}
	return v, nil
}

// addConfig appends to git's configuration, which overrides the operator's settings.
func (v *visit) addConfig(text string) error {
	v.config += "\n" + text
	return v.write("gitconfig", v.config)
}

// useHelpers returns the git configuration that runs the operator's credential helpers with the environment
// env. Git itself has another home directory, so its only helper is a second git that has the operator's.
func (v *visit) useHelpers(env []string) string {
	exports := []string{"GIT_CONFIG_GLOBAL=" + quoteShell(v.file("operator"))}
	for _, variable := range env {
		switch name, _, _ := strings.Cut(variable, "="); {
		case name == "HOME", name == "XDG_CONFIG_HOME":
			exports = append(exports, quoteShell(variable))
		case !changesGit.MatchString(name):
			v.helperEnv = append(v.helperEnv, variable)
		}
	}
	restore := "unset XDG_CONFIG_HOME GIT_DIR; export " + strings.Join(exports, " ")
	script := "!f() { " + restore + "; case $1 in get) git credential fill && : >" + quoteShell(v.file("helped")) +
		";; store) git credential approve;; erase) git credential reject;; esac; }; f"
	return "\n[credential]\n\thelper =\n\tuseHttpPath = true\n\thelper = " + quoteGit(script) + "\n"
}

// changesGit matches the variables that redirect git's files, configuration, connections or logs. Helpers
// commonly read others with the same prefix, such as GIT_TOKEN.
var changesGit = regexp.MustCompile(`^(?i:all_proxy)$|^GIT_(\w*(DIR|DIRECTORY|DIRECTORIES)|(INDEX|SHALLOW|GRAFT)_FILE|WORK_TREE|NAMESPACE|QUARANTINE_PATH|(CONFIG|TRACE|CURL|SSL|PROXY)\w*)$`)

// hadLogin reports whether the command that has run had a login, possibly from a credential helper.
func (v *visit) hadLogin() bool {
	_, err := os.Stat(v.file("helped"))
	return v.hasLogin || err == nil
}

// writeNetrc writes the netrc file for the go command.
func (v *visit) writeNetrc(l logins) error {
	var text strings.Builder
	for _, m := range l.machines {
		if !strings.ContainsAny(m.Login+m.Password, " \t") { // the go command cannot parse values with whitespace
			fmt.Fprintf(&text, "machine %s login %s password %s\n", m.Name, m.Login, m.Password)
		}
		v.addSecret(m.Login, m.Password)
	}
	if text.Len() == 0 {
		return nil
	}
	v.env = append(v.env, "NETRC="+v.file("netrc"))
	return v.write("netrc", text.String())
}

// decodeNetrc gives git a plain copy of the netrc file if git cannot read the original, such as one
// with a byte-order mark or in UTF-16. On Windows it always makes a copy.
func (v *visit) decodeNetrc(file string) error {
	data, err := textfile.Netrc.ReadFile(file)
	if file == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	text := textfile.Decode(data)
	gitCanRead := bytes.Equal(text, data) && runtime.GOOS != "windows"
	if err != nil || gitCanRead {
		return err
	}
	v.env = append(v.env, "HOME="+v.dir)
	return v.write(".netrc", string(text))
}

// unsafeInGOAUTH lists the characters that the go command cannot parse in a path in GOAUTH.
const unsafeInGOAUTH = " \t\n;'\""

func (d *Direct) endVisit(ctx context.Context, v *visit) {
	if err := os.RemoveAll(v.dir); err != nil {
		d.log.ErrorContext(ctx, "failed to remove temporary credential files: secrets remain in direct/visits until the node restarts", "err", err)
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
	text := "[core]\n\tsshCommand = ssh -o BatchMode=yes -o ControlMaster=no\n[gc]\n\tautoDetach = false\n[maintenance]\n\tauto = false\n"
	if caFile != "" {
		text += "[http]\n\tsslCAInfo = " + quoteGit(caFile) + "\n"
	}
	text += operatorConfig
	e := v.entry
	if !e.HasSecret() {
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

// writePassword writes the entry's login to a credential store for git. It changes HOME to hide
// ~/.netrc from git, which would use it over HTTP and on any port.
func (v *visit) writePassword() error {
	e := v.entry
	if e.Password == "" {
		return nil
	}
	var store strings.Builder
	for _, host := range e.Hosts {
		u := url.URL{Scheme: "https", Host: host, User: url.UserPassword(e.Login, e.Password)}
		store.WriteString(u.String() + "\n")
	}
	v.env = append(v.env, "HOME="+v.dir)
	return v.write("store", store.String())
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
