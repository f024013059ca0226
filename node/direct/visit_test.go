package direct_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
)

const (
	team   = "git.example.com/team/x"
	key    = "-----BEGIN OPENSSH PRIVATE KEY-----\naHVudGVyMg==\n-----END OPENSSH PRIVATE KEY-----\n"
	secret = "hunter2%/@:\"'" // contains characters that need escaping in URLs and shells
)

// directWithCredentials returns a Direct that runs goScript as its go command. It has credentials
// for two patterns, a netrc file, and a git credential helper that responds for every host.
func directWithCredentials(t *testing.T, goScript string, options ...func(*direct.Config)) (*direct.Direct, string) {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	write("password", secret+"\n")
	write("key", key)
	c, err := credentials.Open(credentials.Config{
		Private: "git.example.com",
		File: write("c.yaml", "git.example.com/team: {login: me, password: 'file:password', host: [git.example.com, 'src.example.com:8443']}\n"+
			"git.example.com/ssh: {ssh-key: 'file:key', ssh-host: 'ssh.example.com:2222', known-hosts: 'ssh.example.com ssh-ed25519 AAAA'}\n"),
		GitConfig: write("gitconfig", "[http]\n\tsslCAInfo = /operator\n[credential]\n\thelper = \"!f() { echo username=op; echo password=operators; }; f\"\n"),
	})
	if err != nil {
		t.Fatal(err)
	}
	netrc := write("netrc", "machine git.example.com login netrc password fromnetrc\n")
	return newDirect(t, nil, func(cfg *direct.Config) {
		cfg.Private, cfg.Credentials, cfg.Netrc, cfg.CAFile = "git.example.com", c, netrc, "/machine"
		script(t, goScript)(cfg)
		for _, option := range options {
			option(cfg)
		}
	})
}

// runScript fetches from a Mercurial repository at the given path with a shell script in place of the go command, and
// returns the script's output. It checks that no temporary files remain.
func runScript(t *testing.T, script, module string) string {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out")
	d, dir := directWithCredentials(t, "{ "+script+"\n} > "+out+" 2>&1; echo '{\"Version\":\"v1.0.0\"}'")
	mustFetch(t, d, module+".hg/@v/v1.0.0.info")
	data, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(filepath.Join(dir, "visits")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	return string(data)
}

// The test uses 'git credential fill', which looks up credentials as git does for a fetch.
func TestConfiguredLoginReachesGitOnlyForMatchingModulesAndHosts(t *testing.T) {
	t.Parallel()
	const own, operators, nothing = "username=me\npassword=" + secret + "\n", "password=operators\n", "terminal prompts disabled"
	for _, test := range []struct{ module, input, want string }{
		{team, "protocol=https\nhost=git.example.com\npath=team/x.git\n", own},
		{team, "protocol=https\nhost=src.example.com:8443\n", own},
		{team + "/sub/v2", "protocol=https\nhost=git.example.com\n", own},
		{team, "protocol=http\nhost=git.example.com\n", nothing},
		{team, "protocol=https\nhost=git.example.com:8443\n", nothing},
		{team, "protocol=https\nhost=src.example.com\n", nothing},
		{team, "protocol=https\nhost=evil.example.com\n", nothing},
		{"git.example.com/teamwork/x", "protocol=https\nhost=git.example.com\n", operators},
		{"git.example.com/ssh/x", "protocol=https\nhost=git.example.com\n", nothing},
		{"public.example.com/team/x", "protocol=https\nhost=git.example.com\n", nothing},
	} {
		got := runScript(t, "printf '%b\\n' '"+test.input+"' | git credential fill", test.module)
		if !strings.Contains(got, test.want) || test.want != own && strings.Contains(got, "hunter2") {
			t.Errorf("%s, input %q: got %q, want %q", test.module, test.input, got, test.want)
		}
	}
}

func TestSecretsArePassedInOwnerOnlyFilesAndNotInTheEnvironment(t *testing.T) {
	t.Parallel()
	environment := runScript(t, "env; ls -ld \"$HOME\"; ls -l \"$HOME\"; git config http.sslCAInfo; cat /proc/$$/cmdline", team)
	for _, want := range []string{"GOAUTH=netrc; git /", "drwx------", "/operator\n", "/netrc\n"} {
		if !strings.Contains(environment, want) {
			t.Errorf("%q is missing in\n%s", want, environment)
		}
	}
	if strings.Contains(environment, "hunter2") || strings.Contains(environment, "r--r--") {
		t.Errorf("a secret can be read by others:\n%s", environment)
	}
	for _, test := range []struct{ script, module, want string }{
		{"cat $NETRC", team, "machine git.example.com login me password " + secret + "\nmachine src.example.com:8443 login me password " + secret + "\n"},
		{"ls $HOME/.netrc", team, "No such file"},
		{"cat $NETRC", "git.example.com/other/x", "machine git.example.com login netrc password fromnetrc\n"},
		{"cat $HOME/.netrc", "git.example.com/other/x", "machine git.example.com login netrc password fromnetrc\n"},
		{"git ls-remote --get-url https://git.example.com/ssh/x.git", "git.example.com/ssh/x", "ssh://git@ssh.example.com:2222/ssh/x.git"},
		{"git ls-remote --get-url https://git.example.com/ssh/x.git", team, "https://git.example.com/ssh/x.git"},
		{
			"eval $GIT_SSH_COMMAND -G ssh.example.com | grep -E '^(identityfile|batchmode|identityagent)' | sort", "git.example.com/ssh/x",
			"batchmode yes\nidentityagent none\nidentityfile ",
		},
		{"eval $GIT_SSH_COMMAND -G other.example.com | grep identityfile", "git.example.com/ssh/x", "identityfile none\n"},
		{"eval $GIT_SSH_COMMAND -G other.example.com | grep stricthost", "git.example.com/ssh/x", "stricthostkeychecking true\n"},
	} {
		if got := runScript(t, test.script, test.module); !strings.HasPrefix(got, test.want) && !strings.Contains(got, test.want) {
			t.Errorf("%s for %s: got %q, want %q", test.script, test.module, got, test.want)
		}
	}
}

// Git reads the netrc file itself and does not handle the byte-order mark that some editors add.
func TestByteOrderMarkIsRemovedFromTheNetrcFileGivenToGit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, out := filepath.Join(dir, "netrc"), filepath.Join(dir, "out")
	if err := os.WriteFile(file, []byte("\ufeffmachine git.example.com login me password pw\r\ndefault login x password y\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	d, _ := newDirect(t, nil, func(cfg *direct.Config) {
		cfg.Private, cfg.Netrc = "git.example.com", file
		script(t, "cat $HOME/.netrc >"+out+"; echo '{\"Version\":\"v1.0.0\"}'")(cfg)
	})
	mustFetch(t, d, "git.example.com/other/x.hg/@v/v1.0.0.info")
	got, err := os.ReadFile(out)
	if want := "machine git.example.com login me password pw\ndefault login x password y\n"; err != nil || string(got) != want {
		t.Errorf("git reads %q, %v, want %q", got, err, want)
	}
}

// A host may give an unauthenticated client a different go-import tag, so the go command must
// authenticate on its first request, even if the login comes from a credential helper.
func TestGoCommandGetsTheLoginFromACredentialHelper(t *testing.T) {
	t.Parallel()
	r := &repository{t: t, home: t.TempDir()}
	if err := os.WriteFile(r.config(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	helper := r.withGitConfig("[credential \"https://git.example.com\"]\n\thelper = \"!f() { echo username=op; echo password=operators; }; f\"\n")
	for _, test := range []struct{ module, netrc, want string }{
		{"git.example.com/group/sub/x", "", "machine git.example.com login op password operators\n"},
		{"git.example.com/group/sub/x", "machine other.example.com login a password b\n", "machine other.example.com login a password b\nmachine git.example.com login op password operators\n"},
		{"git.example.com/group/sub/x", "\ufeffmachine git.example.com login a password \"b\"\r\n", "machine git.example.com login a password b\n"},
		{"other.example.com/x", "", "none\n"},
		{"public.example.org/x", "", "none\n"},
	} {
		out, file := filepath.Join(t.TempDir(), "out"), filepath.Join(t.TempDir(), "netrc")
		if err := os.WriteFile(file, []byte(test.netrc), 0o600); err != nil {
			t.Fatal(err)
		}
		d, _ := newDirect(t, nil, func(cfg *direct.Config) {
			cfg.Private, cfg.Netrc = "*.example.com", file
			helper(cfg)
			script(t, "{ [ -s $NETRC ] && cat $NETRC || echo none; } > "+out+"; echo '{\"Version\":\"v1.0.0\"}'")(cfg)
		})
		mustFetch(t, d, test.module+".hg/@v/v1.0.0.info")
		if got, err := os.ReadFile(out); err != nil || string(got) != test.want {
			t.Errorf("%s with netrc %q: got %q, %v, want %q", test.module, test.netrc, got, err, test.want)
		}
	}
}

func TestAuthenticationErrorsGiveAdviceWithoutSecrets(t *testing.T) {
	t.Parallel()
	const refused = "fatal: could not read Username for 'https://git.example.com': terminal prompts disabled"
	for _, test := range []struct {
		module, output, want string
		mayBeTypo            bool // so that the advice is only logged
	}{
		{team, refused, "credentials for git.example.com/team in the --credentials file", true},
		{"git.example.com/other/x/y", refused, "add git.example.com/other with a token, password or SSH key to the --credentials file", true},
		{"public.example.com/x", refused, "if the module is private, ask the proxy operator to add public.example.com/x.hg to --private", false},
		{"git.example.com/ssh/x", "reading https://git.example.com/ssh/x?go-get=1: 401 Unauthorized", "git.example.com/ssh has an SSH key", false},
		{"git.example.com/ssh/x", "Host key verification failed.", "'ssh-keyscan HOST'", false},
		{"git.example.com/other/x", "fatal: repository 'https://git.example.com/other/x/' not found", "not visible to this node's account", true},
		{team, "fatal: unable to access 'https://me:$(cat $NETRC)@git.example.com': The requested URL returned error: 403", "credentials for git.example.com/team", false},
	} {
		log := filepath.Join(t.TempDir(), "log")
		d, dir := directWithCredentials(t, "echo \"example.com: "+test.output+" $(cat $HOME/store $HOME/netrc 2>/dev/null)\" >&2; exit 1", logTo(t, log))
		_, err := fetch(t, d, test.module+".hg/@v/v1.0.0.info")
		e, ok := errors.AsType[*cacheapi.Error](err)
		if !ok {
			t.Fatalf("%s: got %v", test.module, err)
		}
		logged, _ := os.ReadFile(log)
		advice := e.Text
		if test.mayBeTypo {
			advice = string(logged)
		}
		if strings.HasPrefix(e.Text, "no such repository") != test.mayBeTypo || !strings.Contains(advice, test.want) || len(e.Text) > 560 {
			t.Errorf("%s: got %v, want %q in at most 560 bytes", test.module, err, test.want)
		}
		if strings.Contains(err.Error()+string(logged), "hunter2") || strings.Contains(err.Error(), dir) {
			t.Errorf("%s: the error reveals a secret or local path: %v", test.module, err)
		}
	}
}

func TestClonesOfOlderReleasesAndCredentialsOfAKilledProcessAreRemoved(t *testing.T) {
	t.Parallel()
	dir, left := t.TempDir(), []string{"visits/killed", "mod/cache/vcs/0a", "private/0b/cache/vcs/0a"}
	for _, name := range left {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	newDirect(t, nil, func(cfg *direct.Config) { cfg.Dir = dir })
	for _, name := range left {
		eventually(t, name+" is removed", func() bool {
			_, err := os.Stat(filepath.Join(dir, name))
			return errors.Is(err, os.ErrNotExist)
		})
	}
}

func logTo(t *testing.T, name string) func(*direct.Config) {
	t.Helper()
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return func(cfg *direct.Config) { cfg.Logger = slog.New(slog.NewTextHandler(f, nil)) }
}
