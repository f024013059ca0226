package credentials

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/config/yamlfile"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/node/credentials/internal/githubapp"
)

const (
	maxFileSize = 1 << 20 // size limit for each file, in bytes
	// tokenLogin is the default login for a token. Hosts either accept this login or ignore it.
	tokenLogin = "x-access-token"

	defaultSSHUser = "git"
)

// reader parses the pattern file. It is not safe for concurrent use.
type reader struct {
	file, private string
	log           *slog.Logger
	warned        map[string]bool // world-readable secret files and suspicious values that were already logged

	inline bool // the pattern file contains an inline secret
}

func (r *reader) parse(data []byte) ([]Entry, error) {
	r.inline = false
	nodes, err := yamlfile.Keys(data)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 && !isMapping(data) { // more likely a failed template run than the removal of every secret
		return nil, errors.New("the file is empty: write {} if it should have no entries")
	}
	var entries, aliases []Entry // aliases are entries for the equivalent spellings of a pattern; they come last, so that an explicitly written pattern wins
	seen := make(map[string]bool)
	for i := 0; i+1 < len(nodes); i += 2 {
		key := nodes[i]
		spellings, err := r.pattern(key)
		if err != nil {
			return nil, err
		}
		e := Entry{Pattern: spellings[0]}
		if seen[e.Pattern] {
			return nil, lineError(key, "duplicate pattern "+e.Pattern)
		}
		seen[e.Pattern] = true
		if err := r.entry(&e, key, nodes[i+1]); err != nil {
			return nil, err
		}
		entries = append(entries, e)
		for _, e.Pattern = range spellings[1:] {
			aliases = append(aliases, e)
		}
	}
	if r.inline && reload.ReadableByAll(r.file) {
		return nil, errors.New("contains secrets but is world-readable; run chmod o= " + r.file)
	}
	return append(entries, aliases...), nil
}

// isMapping distinguishes {} from a document without content.
func isMapping(data []byte) bool {
	var mapping map[string]any
	return yaml.Unmarshal(textfile.Decode(data), &mapping) == nil && mapping != nil
}

func lineError(node *yaml.Node, text string) error { return fmt.Errorf("line %d: %s", node.Line, text) }

// pattern validates a YAML key as a pattern, and returns it followed by its equivalent spellings.
func (r *reader) pattern(key *yaml.Node) ([]string, error) {
	spellings, err := patterns.ParseOne(key.Value)
	switch {
	case key.Kind != yaml.ScalarNode, err != nil && !strings.Contains(key.Value, "."): // keep the key out of the error, because it may be a misplaced secret
		return nil, lineError(key, "expected a single GOPRIVATE pattern, such as git.example.com/team")
	case err != nil:
		return nil, lineError(key, "expected a single GOPRIVATE pattern: "+err.Error())
	case !privacy.Patterns(r.private).Match(spellings[0]):
		return nil, lineError(key, "pattern "+spellings[0]+" is not private: add it to --private so that its module paths are not sent to proxies and checksum databases")
	}
	return spellings, nil
}

func (r *reader) entry(e *Entry, key, fields *yaml.Node) error {
	if fields.Kind != yaml.MappingNode {
		return lineError(fields, "expected login and password, token or ssh-key for "+e.Pattern)
	}
	token := ""
	secrets := map[string]*string{"password": &e.Password, "token": &token, "ssh-key": &e.SSHKey, "known-hosts": &e.KnownHosts, "github-app-key": &e.app.Key}
	plain := map[string]*string{
		"login": &e.Login, "ssh-user": &e.SSHUser, "ssh-host": &e.SSHHost, "repository": &e.repository,
		"github-app-id": &e.app.ID, "github-installation-id": &e.app.Installation, "github-api-url": &e.app.API,
	}
	seen := make(map[string]bool)
	for i := 0; i+1 < len(fields.Content); i += 2 {
		name, value := fields.Content[i], fields.Content[i+1]
		if seen[name.Value] {
			return lineError(name, "duplicate key")
		}
		seen[name.Value] = true
		var err error
		if field := secrets[name.Value]; field != nil {
			*field, err = r.secret(name.Value, value)
		} else if text := plain[name.Value]; text != nil {
			*text, err = r.text(value)
		} else if name.Value == "host" {
			e.Hosts, err = r.hosts(value)
		} else { // keep the key out of the error, because it may be a misplaced secret
			err = lineError(name, "unknown key; expected login, password, token, host, ssh-key, ssh-user, ssh-host, known-hosts, "+
				"repository, github-app-id, github-app-key, github-installation-id or github-api-url")
		}
		if err != nil {
			return err
		}
	}
	if seen["password"] && seen["token"] {
		return lineError(key, e.Pattern+" has both a password and a token")
	}
	if seen["token"] {
		e.Password = token
		e.Login = cmp.Or(e.Login, tokenLogin)
	}
	return r.complete(e, key)
}

// complete applies the defaults derived from the repository and the pattern, and validates e.
func (r *reader) complete(e *Entry, key *yaml.Node) error {
	if err := completeRepository(e); err != nil {
		return lineError(key, e.Pattern+": "+err.Error())
	}
	host, _, _ := strings.Cut(e.Pattern, "/")
	literal := !strings.ContainsAny(host, `*?[\`)
	if len(e.Hosts) == 0 && literal {
		e.Hosts = []string{host}
	}
	if e.SSHHost == "" && len(e.Hosts) > 0 {
		e.SSHHost, _, _ = strings.Cut(e.Hosts[0], ":")
	}
	e.SSHUser = cmp.Or(e.SSHUser, defaultSSHUser)
	if err := completeApp(e); err != nil {
		return lineError(key, e.Pattern+": "+err.Error())
	}
	switch {
	case !e.HasSecret() && e.repository == "":
		return lineError(key, e.Pattern+" needs a password, a token, an ssh-key, a GitHub App or a repository")
	case (e.Password == "") != (e.Login == ""):
		return lineError(key, e.Pattern+": login and password must be set together")
	case strings.ContainsFunc(e.Login, isInvalidChar):
		return lineError(key, e.Pattern+": login must not contain spaces or control characters")
	case len(e.Hosts) == 0:
		return lineError(key, "the host in "+e.Pattern+" contains a wildcard: set host to the hosts that may receive the credentials")
	case e.SSHKey != "" && !hostPort.MatchString(e.SSHHost):
		return lineError(key, e.Pattern+": ssh-host must be a host or host:port")
	case e.SSHKey != "" && !user.MatchString(e.SSHUser):
		return lineError(key, e.Pattern+": ssh-user is not a valid user name")
	}
	return nil
}

var (
	hostPort = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?$`)
	user     = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)
)

func (r *reader) hosts(value *yaml.Node) ([]string, error) {
	all := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		all = value.Content
	}
	var hosts []string
	for _, item := range all {
		if item.Kind != yaml.ScalarNode || !hostPort.MatchString(item.Value) {
			return nil, lineError(item, "expected a host or host:port, or a list of them")
		}
		hosts = append(hosts, strings.ToLower(item.Value))
	}
	return hosts, nil
}

func moreSpecific(pattern, other string) bool {
	return cmp.Or(strings.Count(pattern, "/")-strings.Count(other, "/"), literals(pattern)-literals(other)) > 0
}

// literals counts the characters of a pattern outside wildcards and character classes.
func literals(pattern string) (n int) {
	class := false
	for _, c := range pattern {
		switch {
		case c == '[':
			class = true
		case c == ']':
			class = false
		case !class && c != '*' && c != '?' && c != '\\':
			n++
		}
	}
	return n
}

// isInvalidChar reports whether c is invisible or is whitespace, which netrc values cannot contain.
func isInvalidChar(c rune) bool { return unicode.IsSpace(c) || !unicode.IsGraphic(c) }

func (r *reader) text(value *yaml.Node) (string, error) {
	if value.Kind != yaml.ScalarNode || value.Value == "" || value.Tag == "!!null" {
		return "", lineError(value, "expected a non-empty string; quote values that start with !, &, #, [ or {")
	}
	return value.Value, nil
}

// secret returns the value of the named secret field, reading it from a file if it is file:PATH.
func (r *reader) secret(name string, value *yaml.Node) (string, error) {
	text, err := r.text(value)
	if err != nil {
		return "", err
	}
	subject, keyAdvice := "the "+name, "to read it from a file, use file:PATH"
	if file, ok := strings.CutPrefix(text, "file:"); ok {
		if text, file, err = r.secretFile(name, file, value); err != nil {
			return "", err
		}
		subject += " in " + file
		keyAdvice = "copy the unencrypted key again, from its BEGIN line to its END line"
	} else if secret.LooksLikeReference(name, text) {
		return "", lineError(value, "a "+name+" that starts with /, ~/ or $ looks like a path or variable: use file:PATH; if this is the actual "+name+", store it in a file")
	} else {
		r.inline = r.inline || name != "known-hosts"
		r.warnIfMistaken(name, value)
	}
	text, problem := normalizeSecret(name, text, keyAdvice)
	if problem != "" {
		return "", lineError(value, subject+problem)
	}
	if name == "ssh-key" && pemfile.IsEncrypted([]byte(text)) && !r.warned[text] { // not an error, because the other entries work
		r.warned[text] = true
		r.log.Warn("SSH key is unusable", "file", r.file, "err", fmt.Errorf("line %d: %s %w", value.Line, subject, secret.ErrPassphrase))
	}
	return text, nil
}

// warnIfMistaken logs once if an inline value seems to lack "file:", or to be a placeholder. That is not an error, because it may be the real secret.
func (r *reader) warnIfMistaken(name string, value *yaml.Node) {
	isPath, isPlaceholder := false, false
	switch name {
	case "known-hosts":
		isPath = len(strings.Fields(value.Value)) == 1
	case "password", "token":
		info, err := os.Stat(filepath.Join(filepath.Dir(r.file), value.Value))
		isFile := err == nil && info.Mode().IsRegular()
		isPath = isFile || secret.MayBePath(value.Value)
		isPlaceholder = secret.IsPlaceholder(value.Value)
	}
	key := name + ": " + value.Value
	switch {
	case r.warned[key]:
	case isPath:
		r.warned[key] = true
		r.log.Warn("value looks like a path, but is used literally: to read the file, use file:PATH", "file", r.file, "line", value.Line, "key", name)
	case isPlaceholder:
		r.warned[key] = true
		r.log.Warn("value looks like a placeholder, but is used literally: replace it with the secret", "file", r.file, "line", value.Line, "key", name)
	}
}

// normalizeSecret returns a secret in the form that git and ssh accept, or why it is invalid.
func normalizeSecret(name, text, keyAdvice string) (normalized, problem string) {
	switch name {
	case "password", "token":
		if strings.ContainsFunc(text, isInvalidChar) {
			return "", " contains whitespace or a control character: it must be the " + name + " alone, without comments or extra lines"
		}
	case "github-app-key":
		if _, err := githubapp.ParseKey(text); err != nil {
			text = string(pemfile.PrivateKey([]byte(text)))
			if _, err := githubapp.ParseKey(text); err != nil {
				return "", " is not an RSA private key in PEM format; " + keyAdvice
			}
		}
	case "ssh-key":
		for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
			if strings.HasSuffix(block.Type, "PRIVATE KEY") {
				return string(pem.EncodeToMemory(block)), ""
			}
		}
		if key := pemfile.PrivateKey([]byte(text)); key != nil {
			return string(key), ""
		}
		return "", " is not a PEM private key; " + keyAdvice
	}
	return text, ""
}

func (r *reader) secretFile(name, file string, value *yaml.Node) (text, path string, err error) {
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(file, "~/") {
		file = home + file[1:]
	}
	if !filepath.IsAbs(file) {
		file = filepath.Join(filepath.Dir(r.file), file)
	}
	data, err := reload.Read(file, maxFileSize)
	if err != nil {
		return "", "", lineError(value, err.Error())
	}
	if name != "known-hosts" && reload.ReadableByAll(file) && !r.warned[file] {
		r.warned[file] = true
		r.log.Warn("secret file is world-readable", "file", file)
	}
	text = string(data)
	if name == "password" || name == "token" {
		text = strings.TrimRight(text, "\n")
	}
	if text == "" {
		return "", "", lineError(value, file+" is empty")
	}
	return text, file, nil
}
