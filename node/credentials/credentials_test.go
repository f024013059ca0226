package credentials_test

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/node/credentials"
)

const (
	private = "git.example.com,*.corp.example.com,github.com/acme"
	key     = "-----BEGIN OPENSSH PRIVATE KEY-----\naHVudGVyMg==\n-----END OPENSSH PRIVATE KEY-----\n"
)

func write(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func open(t *testing.T, text string) (*credentials.Credentials, error) {
	t.Helper()
	return credentials.Open(credentials.Config{File: write(t, filepath.Join(t.TempDir(), "c.yaml"), text), Private: private})
}

func TestPrivateModuleGetsTheCredentialsOfTheMostSpecificPattern(t *testing.T) {
	t.Parallel()
	c, err := open(t, `
# a comment
git.example.com: {login: all, password: p}
git.example.com/t*: {login: glob, password: p}
git.example.com/team: {login: team, password: p}
git.example.com/te?m: {login: other, password: p}
git.example.com/[a-z]eam: {login: class, password: p}
git.example.com/*/deep: {token: t}
"*.corp.example.com/x": {login: corp, password: p, host: [Git.corp.example.com, "git2.corp.example.com:8443"]}
github.com/acme: {login: acme, password: p}
`)
	if err != nil {
		t.Fatal(err)
	}
	for path, login := range map[string]string{
		"git.example.com/x":          "all",
		"git.example.com/tools/x":    "glob",
		"git.example.com/team":       "team",
		"git.example.com/team/x":     "team",
		"git.example.com/teem/x":     "other",
		"git.example.com/beam/x":     "class",
		"git.example.com/team/deep":  "x-access-token",
		"git.example.com/a/deep/x":   "x-access-token",
		"go.corp.example.com/x/y":    "corp",
		"go.corp.example.com/y":      "",
		"corp.example.com/x":         "",
		"github.com/acme/x":          "acme",
		"github.com/acmecorp/x":      "",
		"git.example.com.evil.com/x": "",
	} {
		e, ok := c.For(t.Context(), path)
		if e.Login != login || ok != (login != "") {
			t.Errorf("%s: got the login %q, %v, want %q", path, e.Login, ok, login)
		}
	}
	e, _ := c.For(t.Context(), "go.corp.example.com/x")
	if want := []string{"git.corp.example.com", "git2.corp.example.com:8443"}; !reflect.DeepEqual(e.Hosts, want) {
		t.Errorf("got hosts %q, want %q", e.Hosts, want)
	}
	var none *credentials.Credentials
	if _, ok := none.For(t.Context(), "git.example.com/x"); ok || none.GitConfig(t.Context()) != nil {
		t.Error("a nil *Credentials returned data")
	}
}

func TestEntriesGetDefaultValuesAndReadTheirSecretsFromFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "key"), key)
	write(t, filepath.Join(dir, "token"), "hunter2\r\n")
	file := write(t, filepath.Join(dir, "c.yaml"), `
git.example.com/a: {token: "file:token"}
git.example.com/b: {token: "file:`+dir+`/token", login: me}
git.example.com/c: {ssh-key: "file:key", known-hosts: "git.example.com ssh-ed25519 AAAA"}
git.example.com/d: {ssh-key: "file:key", ssh-user: gogs, ssh-host: "src.example.com:2222", token: "123"}
`)
	c, err := credentials.Open(credentials.Config{File: file, Private: private})
	if err != nil {
		t.Fatal(err)
	}
	host := []string{"git.example.com"}
	for _, want := range []credentials.Entry{
		{Pattern: "git.example.com/a", Login: "x-access-token", Password: "hunter2", Hosts: host, SSHUser: "git", SSHHost: host[0]},
		{Pattern: "git.example.com/b", Login: "me", Password: "hunter2", Hosts: host, SSHUser: "git", SSHHost: host[0]},
		{Pattern: "git.example.com/c", Hosts: host, SSHKey: key, SSHUser: "git", SSHHost: host[0], KnownHosts: "git.example.com ssh-ed25519 AAAA"},
		{Pattern: "git.example.com/d", Login: "x-access-token", Password: "123", Hosts: host, SSHKey: key, SSHUser: "gogs", SSHHost: "src.example.com:2222"},
	} {
		if got, _ := c.For(t.Context(), want.Pattern+"/x"); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// The error must be a single line that names the file.
func TestInvalidFileIsRejectedWithoutRevealingSecrets(t *testing.T) {
	t.Parallel()
	app := appFields("7", appKey())
	for _, test := range []struct{ text, want string }{
		{"hunter2", "line 1: expected KEY: VALUE"},
		{"git.example.com: hunter2", "line 1: expected login and password, token or ssh-key"},
		{"git.example.com:\n  hunter2: x", "line 2: unknown key"},
		{"git.example.com: {token: [hunter2]}", "expected a non-empty string"},
		{"git.example.com: {token: ''}", "expected a non-empty string"},
		{"git.example.com: {token: ~}", "expected a non-empty string"},
		{"git.example.com:\n  login: a\n  password: !hunter2\n", "quote"},
		{"git.example.com:\n  login: a\n  password: &hunter2\n", "quote"},
		{"git.example.com:\n  token: #hunter2\n", "quote"},
		{"", "{}"},
		{"# nothing yet\n", "{}"},
		{"---\nnull\n", "{}"},
		{"git.example.com: {token: a, token: hunter2}", "duplicate key"},
		{"git.example.com: {token: a, login: x, password: hunter2}", "both"},
		{"git.example.com: {password: hunter2}", "set together"},
		{"git.example.com: {login: x}", "needs a password"},
		{"git.example.com: {}", "needs a password"},
		{"git.example.com: {login: x, password: 'hunter2 is long'}", "space"},
		{"git.example.com: {login: x, password: \"hunter2\\nmachine other\"}", "space"},
		{"git.example.com: {ssh-key: hunter2}", "file:PATH"},
		{"git.example.com: {token: 'file:/does/not/exist'}", "no such file"},
		{"other.example.com: {token: hunter2}", "other.example.com is not private: add it to --private"},
		{"'*': {token: hunter2}", "is not private"},
		{"'*.corp.example.com': {token: hunter2}", "set host"},
		{"git.example.com: {token: hunter2, host: 'https://git.example.com'}", "host:port"},
		{"git.example.com: {token: hunter2, host: 'a b'}", "host:port"},
		{"git.example.com: {token: hunter2, host: '-oProxyCommand=x'}", "host:port"},
		{"git.example.com,github.com/acme: {token: hunter2}", "single GOPRIVATE pattern"},
		{"https://git.example.com: {token: hunter2}", "single GOPRIVATE pattern"},
		{"git.example.com/[: {token: hunter2}", "single GOPRIVATE pattern"},
		{"https://git.example.com/team/: {token: hunter2}", "write git.example.com/team"},
		{"git.example.com/lib@v1.2.3: {token: hunter2}", "write git.example.com/lib"},
		{"hunter2: {token: t}", "line 1: expected a single GOPRIVATE pattern"},
		{"git.example.com/team/...: {token: a}\nGit.example.com/team: {token: hunter2}", "line 2: duplicate pattern git.example.com/team"},
		{"git.example.com:\n  token: /run/hunter2", "line 2: a token that starts with /, ~/ or $"},
		{"git.example.com: {token: ~/hunter2}", "file:PATH"},
		{"git.example.com: {token: $hunter2}", "file:PATH"},
		{"git.example.com: {login: x, password: /run/secrets/hunter2}", "file:PATH"},
		{"git.example.com: {login: x, password: '${hunter2}'}", "file:PATH"},
		{"git.example.com: {token: \"hunter2\\u200b\"}", "whitespace or a control character"},
		{"git.example.com: {login: 'a hunter2', password: x}", "login must not contain spaces"},
		{"git.example.com: {ssh-key: \"-----BEGIN PUBLIC KEY-----\\naHVudGVyMg==\\n-----END PUBLIC KEY-----\"}", "not a PEM private key"},
		{"git.example.com: {repository: 'https://me:hunter2@src/a'}", "repository must be"},
		{"git.example.com: {repository: 'https://hunter2@src/a'}", "remove the user"},
		{"git.example.com: {repository: 'http://src/a'}", "repository must be"},
		{"git.example.com: {repository: 'file:///a'}", "repository must be"},
		{"git.example.com: {repository: 'file:a'}", "repository must be"},
		{"git.example.com: {repository: 'ext::a'}", "repository must be"},
		{"git.example.com: {repository: 'ssh://-o/a'}", "repository must be"},
		{"git.example.com: {repository: 'ssh://git@src:team/a'}", "repository must be"},
		{"git.example.com: {repository: 'https://src/a?token=hunter2'}", "repository must be"},
		{"git.example.com: {repository: 'git@src:2222/a'}", "port"},
		{"git.example.com/*: {repository: 'https://{1}.example.com/a'}", "repository must be"},
		{"git.example.com/*: {repository: 'src:{1}/{2}'}", "no matching wildcard"},
		{"git.example.com/*: {repository: 'src:a'}", "lacks {1}"},
		{"github.com/acme/*: {repository: 'src:{1}'}", "no effect"},
		{"git.example.com/*.git: {repository: 'src:{1}'}", "no effect"},
		{"git.example.com: {repository: 'src:a', token: hunter2}", "only over HTTPS"},
		{"git.example.com: {repository: 'src:a', known-hosts: x}", "needs an ssh-key"},
		{"git.example.com: {repository: 'src:a', ssh-host: other}", "differs"},
		{"git.example.com: {repository: 'me@src:a', ssh-user: other}", "differs"},
		{"git.example.com: {repository: 'https://src/a', token: hunter2, host: other}", "must include"},
		{"git.example.com: {github-app-id: 7}", "needs github-app-id and github-app-key"},
		{"git.example.com: {github-app-id: 7, github-app-key: hunter2}", "not an RSA private key"},
		{"git.example.com: {" + appFields("'hunter2 x'", appKey()) + "}", "app ID or client ID"},
		{"git.example.com: {" + app + ", token: hunter2}", "cannot have a login"},
		{"git.example.com: {" + app + ", github-installation-id: hunter2}", "must be a number"},
		{"git.example.com: {" + app + ", github-api-url: 'http://src'}", "https://"},
		{"git.example.com: {" + app + ", github-api-url: 'https://hunter2@src'}", "https://"},
		{"git.example.com: {" + app + ", host: [a, b]}", "one host"},
	} {
		_, err := open(t, test.text)
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.ContainsAny(err.Error(), "\n") {
			t.Errorf("%q: got %v, want one line with %q", test.text, err, test.want)
		} else if strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "c.yaml") {
			t.Errorf("%q: %v", test.text, err)
		}
	}
	for _, empty := range []string{"{}", "# nothing yet\n---\n{ }\n", "\ufeff{}\r\n"} {
		if _, err := open(t, empty); err != nil {
			t.Errorf("%q: %v", empty, err)
		}
	}
	if _, err := credentials.Open(credentials.Config{File: filepath.Join(t.TempDir(), "none")}); err == nil {
		t.Error("a missing file was accepted")
	}
}

func TestEquivalentPatternSpellingsMatchTheSameModule(t *testing.T) {
	t.Parallel()
	for _, key := range []string{
		"git.example.com/team", "git.example.com/team/...", "Git.Example.com/team", `"git.example.com/team"`, "git.example.com/team/*",
	} {
		c, err := open(t, "\ufeff"+key+": {token: t, host: git.example.com}\r\n")
		if err != nil {
			t.Errorf("%s: %v", key, err)
			continue
		}
		if e, ok := c.For(t.Context(), "git.example.com/team/lib"); !ok || e.Password != "t" {
			t.Errorf("%s: got %+v", key, e)
		}
	}
}

func TestDotGitPatternAlsoMatchesThePlainPathUnlessThatPathHasItsOwnEntry(t *testing.T) {
	t.Parallel()
	c, err := open(t, "git.example.com/a.git: {token: a}\ngit.example.com/b.git: {token: b.git}\ngit.example.com/b: {token: b}\n---\n")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"git.example.com/a": "a", "git.example.com/a.git": "a", "git.example.com/b": "b", "git.example.com/b.git": "b.git", "git.example.com/c": "",
	} {
		if e, _ := c.For(t.Context(), path); e.Password != want {
			t.Errorf("%s: got the token %q, want %q", path, e.Password, want)
		}
	}
}

// A secret file may use any common encoding and line ending. A token file must contain only the
// token.
func TestSecretFilesAreNormalizedOrRejected(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ key, text, want string }{ // an empty want means that the file is rejected
		{"token", "hunter2", "hunter2"},
		{"token", "\ufeffhunter2\r\n", "hunter2"},
		{"token", "\xff\xfeh\x00u\x00n\x00t\x00e\x00r\x002\x00\r\x00\n\x00", "hunter2"},
		{"token", "/begins+with/a=slash\n", "/begins+with/a=slash"},
		{"token", "hunter2 # of the bot\n", ""},
		{"token", "hunter2\nhunter3\n", ""},
		{"token", "\ufeff\r\n", ""},
		{"ssh-key", key, key},
		{"ssh-key", "\ufeff" + strings.ReplaceAll(key, "\n", "\r\n"), key},
		{"ssh-key", "of the bot\n" + strings.TrimSpace(key), key},
		{"ssh-key", "-----BEGIN EC PARAMETERS-----\nBggq\n-----END EC PARAMETERS-----\n" + key, key},
		{"ssh-key", "ssh-ed25519 AAAA hunter2\n", ""},
	} {
		dir := t.TempDir()
		write(t, filepath.Join(dir, "secret"), tt.text)
		file := write(t, filepath.Join(dir, "c.yaml"), "# of the team\ngit.example.com: {"+tt.key+": 'file:secret'}")
		c, err := credentials.Open(credentials.Config{File: file, Private: private})
		if err != nil {
			if tt.want != "" || !strings.Contains(err.Error(), file+": line 2: ") || !strings.Contains(err.Error(), filepath.Join(dir, "secret")) || strings.Contains(err.Error(), "hunter") {
				t.Errorf("%q: %v", tt.text, err)
			}
			continue
		}
		if e, _ := c.For(t.Context(), "git.example.com/x"); e.Password+e.SSHKey != tt.want {
			t.Errorf("%q: got %q, want %q", tt.text, e.Password+e.SSHKey, tt.want)
		}
	}
}

// A world-readable credentials file with an inline secret is rejected. A world-readable file that
// is referenced with file:PATH causes one warning.
func TestWorldReadableSecretsCauseAnErrorOrAWarning(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	inline := write(t, filepath.Join(dir, "inline"), "git.example.com: {token: hunter2}")
	token := write(t, filepath.Join(dir, "token"), "hunter2")
	names := write(t, filepath.Join(dir, "names"), "git.example.com: {token: 'file:token'}")
	for _, name := range []string{inline, token, names} {
		if err := os.Chmod(name, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := credentials.Open(credentials.Config{File: inline, Private: private}); err == nil || !strings.Contains(err.Error(), "chmod o= "+inline) {
		t.Errorf("got %v, want an error about a world-readable file", err)
	}
	var out strings.Builder
	c, err := credentials.Open(credentials.Config{File: names, Private: private, Logger: slog.New(slog.NewTextHandler(&out, nil))})
	if err != nil {
		t.Fatal(err)
	}
	c.For(t.Context(), "git.example.com/x")
	if got := strings.Count(out.String(), "secret file is world-readable"); got != 1 || strings.Count(out.String(), "hunter2") > 0 {
		t.Errorf("warned %d times, want once:\n%s", got, &out)
	}
}

// Each invalid change is logged once.
func TestValidFileChangesApplyImmediatelyAndInvalidOnesAreIgnored(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is missing")
	}
	var out strings.Builder
	dir := t.TempDir()
	file, token, git := filepath.Join(dir, "c.yaml"), filepath.Join(dir, "token"), filepath.Join(dir, "gitconfig")
	write(t, file, "git.example.com: {token: 'file:token'}")
	write(t, token, "first")
	write(t, git, "[http]\n\tproxy = first\n")
	c, err := credentials.Open(credentials.Config{File: file, GitConfig: git, Private: private, Logger: slog.New(slog.NewTextHandler(&out, nil))})
	if err != nil {
		t.Fatal(err)
	}
	now := func() (string, string) {
		e, _ := c.For(t.Context(), "git.example.com/x")
		return e.Password, string(c.GitConfig(t.Context()))
	}
	check := func(when, password, config string) {
		t.Helper()
		if p, g := now(); p != password || !strings.Contains(g, config) {
			t.Errorf("%s: got %q and %q, want %q and %q", when, p, g, password, config)
		}
	}
	check("at first", "first", "first")
	write(t, token, "second")
	write(t, git, "[http]\n\tproxy = second\n")
	check("changed", "second", "second")
	write(t, file, "git.example.com: {token")
	write(t, git, "[http\nproxy = hunter2")
	check("broken", "second", "second")
	check("still broken", "second", "second")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	check("file removed", "second", "second")
	if got := strings.Count(out.String(), "level=ERROR"); got != 3 || strings.Count(out.String(), "hunter2") > 0 {
		t.Errorf("logged %d errors, want 3:\n%s", got, &out)
	}
	write(t, file, "git.example.com/x: {token: third}")
	check("fixed", "third", "second")
}

func TestExamplesInTheGuideAreValid(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../docs/guides/private-modules.md")
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(guide), -1)
	if len(blocks) == 0 {
		t.Fatalf("found no examples: %v", err)
	}
	dir := t.TempDir()
	write(t, filepath.Join(dir, "text"), "hunter2")
	write(t, filepath.Join(dir, "key"), encodeKey(appKey()))
	for _, block := range blocks {
		text := regexp.MustCompile(`file:\S+`).ReplaceAllString(block[1], "file:text")
		text = strings.ReplaceAll(text, "-key: file:text", "-key: file:key")
		if _, err := credentials.Open(credentials.Config{File: write(t, filepath.Join(dir, "c.yaml"), text), Private: "*"}); err != nil {
			t.Errorf("%v\n%s", err, block[1])
		}
	}
}

func TestPublicModuleGetsNoCredentialsEvenIfAPatternMatches(t *testing.T) {
	t.Parallel()
	file := write(t, filepath.Join(t.TempDir(), "c.yaml"), "git.example.com/team*: {token: t}\n")
	c, err := credentials.Open(credentials.Config{File: file, Private: "git.example.com/team?"})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{"git.example.com/team1/m": true, "git.example.com/teamwork/m": false} {
		if e, ok := c.For(t.Context(), path); ok != want || e.HasSecret() != want {
			t.Errorf("%s: got %+v, %v", path, e, ok)
		}
	}
}
