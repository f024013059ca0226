package proxy

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// codeHost starts a Git server with privateLib in a private repository. It also returns a Git
// configuration file whose credential helper grants access to that repository.
func codeHost(t *testing.T, manner gitserver.Manner) (s *gitserver.Server, gitConfig string) {
	t.Helper()
	s = gitserver.New(t)
	s.Manner = manner
	s.Repo(privateLib).Commit(map[string]string{"go.mod": "module " + privateLib + "\n", "lib.go": "package lib\n"}, "v1.0.0")
	s.Guard("git.example.com/", "bot", "hunter2")
	gitConfig = filepath.Join(t.TempDir(), "gitconfig")
	helper := "[credential \"https://git.example.com\"]\n\thelper = \"!f() { echo username=bot; echo password=hunter2; }; f\"\n"
	if err := os.WriteFile(gitConfig, []byte(helper), 0o600); err != nil {
		t.Fatal(err)
	}
	return s, gitConfig
}

const privateLib = "git.example.com/group/sub/lib"

// Code hosts hide private repositories from anonymous clients. Reporting such a repository as "not
// found" would let a go command with "direct" in GOPROXY bypass ringmod.
func TestPrivateRepositoryWithoutCredentialsReturns403Not404(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		manner  gitserver.Manner
		private string
		login   bool
		path    string
		status  int
		text    string
	}{
		{"GitLab's subgroup with a login", gitserver.GitLab, "git.example.com", true, privateLib, http.StatusOK, ""},
		{"GitLab's subgroup without one", gitserver.GitLab, "git.example.com", false, privateLib, http.StatusForbidden, "add credentials for git.example.com"},
		{"GitHub's private repository with a login", gitserver.GitHub, "git.example.com", true, privateLib, http.StatusOK, ""},
		{"GitHub's private repository without one", gitserver.GitHub, "git.example.com", false, privateLib + ".git", http.StatusForbidden, "add credentials for git.example.com"},
		{"GitHub without the repository", gitserver.GitHub, "", false, "git.example.com/group/typo.git", http.StatusNotFound, "if it is private"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s, gitConfig := codeHost(t, test.manner)
			env := slices.Concat(s.Env(), []string{"HOME=" + t.TempDir(), "NETRC=", "GIT_CONFIG_GLOBAL=", "SSH_AUTH_SOCK=", "GIT_SSH_COMMAND=false"})
			flags := []string{"--data-dir", t.TempDir(), "--upstream", "direct", "--private", test.private, "--sumdb", "off", "--log-level", "error"}
			if test.login {
				flags = append(flags, "--git-config", gitConfig)
			}
			p := harness.ServeEnv(t, env, flags...)
			for _, file := range []string{"v1.0.0.zip", "list"} {
				got, err := systest.Fetch(t, p.URL()+"/"+test.path+"/@v/"+file)
				if err != nil || got.Status != test.status || !strings.Contains(got.Body, test.text) {
					t.Errorf("%s: got %d %.600q, %v, want %d with %q", file, got.Status, got.Body, err, test.status, test.text)
				}
			}
			if refused := s.Refused(); len(refused) > 0 {
				t.Error(fmt.Sprint("unexpected requests to other hosts: ", refused))
			}
		})
	}
}

// After a private module has been cloned, other module paths claim to be in the same repository.
// The node has no valid credentials for those paths, so it must not serve them from the clone.
func TestPrivateCloneIsNotUsedForModulePathsWithoutValidCredentials(t *testing.T) {
	t.Parallel()
	s, _ := codeHost(t, gitserver.Plain)
	file := filepath.Join(t.TempDir(), "credentials.yaml")
	entries := "git.example.com: {login: bot, password: hunter2}\nteam.example.com: {login: other, password: other}\n"
	if err := os.WriteFile(file, []byte(entries), 0o600); err != nil {
		t.Fatal(err)
	}
	env := slices.Concat(s.Env(), []string{"HOME=" + t.TempDir(), "NETRC=", "GIT_CONFIG_GLOBAL=", "SSH_AUTH_SOCK=", "GIT_SSH_COMMAND=false"})
	p := harness.ServeEnv(t, env, "--data-dir", t.TempDir(), "--upstream", "direct", "--private", "git.example.com,team.example.com", "--sumdb", "off",
		"--log-level", "error", "--credentials", file)
	if got, err := systest.Fetch(t, p.URL()+"/"+privateLib+"/@v/v1.0.0.zip"); err != nil || got.Status != http.StatusOK {
		t.Fatalf("got %d %.600q, %v", got.Status, got.Body, err)
	}
	for module, want := range map[string]int{"vanity.example.com/lib": http.StatusNotFound, "team.example.com/lib": http.StatusForbidden} {
		s.Name(module, privateLib)
		for _, file := range []string{"v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip"} {
			if got, err := systest.Fetch(t, p.URL()+"/"+module+"/@v/"+file); err != nil || got.Status != want {
				t.Errorf("%s/@v/%s: got %d %.600q, %v, want %d", module, file, got.Status, got.Body, err, want)
			}
		}
	}
}
