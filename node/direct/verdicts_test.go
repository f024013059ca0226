package direct_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// The messages come from the go command, git, ssh and code hosts. Each is classified for a public
// module whose repository page returns 404, and for a private module for which the node has
// credentials.
func TestErrorOutputIsClassifiedForPublicAndPrivateModules(t *testing.T) {
	t.Parallel()
	const (
		invalid, absent, denied  = cacheapi.NotFound, cacheapi.NotFound, cacheapi.Denied
		broken, slow, busy, gone = cacheapi.Broken, cacheapi.Slow, cacheapi.Busy, cacheapi.Gone
		git                      = inClone
		ssh                      = "\n\tfatal: Could not read from remote repository.\n\t\n\tPlease make sure you have the correct access rights\n\tand the repository exists."
		discovery                = "unrecognized import path \"git.example.com/team/x\": "
	)
	for _, test := range []struct {
		output          string
		public, private cacheapi.Reason
	}{
		{"invalid version: go.mod is missing module path at revision v1.0.0", invalid, invalid},
		{"invalid version: sub/go.mod has malformed module path \"503 Service Unavailable\" at revision sub/v1.0.0", invalid, invalid},
		{"invalid version: go.mod has post-v1 module path \"git.example.com/team/x/v2\" at revision v1.0.0", invalid, invalid},
		{"invalid version: git.example.com/team/x/v4/go.mod has non-.../v4 module path \"git.example.com/team/x/v5\" at revision v4.0.0", invalid, invalid},
		{"invalid version: git.example.com/team/x/go.mod and .../v2/go.mod both have .../v2 module paths at revision v2.0.0", invalid, invalid},
		{"invalid version: missing git.example.com/team/x/go.mod at revision 0123456789ab", invalid, invalid},
		{"invalid version: missing git.example.com/team/x/go.mod and .../v2/go.mod at revision v2.0.0", invalid, invalid},
		{"invalid version: module contains a go.mod file, so module path must match major version (\"git.example.com/team/x/v2\")", invalid, invalid},
		{"invalid version: +incompatible suffix not allowed: major version v1 is compatible", absent, absent},
		{"create zip: a:b.go: malformed file path \"a:b.go\": invalid char ':'", invalid, invalid},
		{"create zip: write DIR/mod/x.tmp: no space left on device", broken, broken},
		{"reading git.example.com/team/x/go.mod at revision v1.0.0: git fetch: fatal: early EOF", broken, broken},

		{"invalid version: unknown revision 429 Too Many Requests", absent, absent},
		{"no matching versions for query \"latest\"", absent, absent},
		{"invalid pseudo-version: does not match version-control timestamp (expected 20260101000000)", absent, absent},
		{"invalid pseudo-version: " + git + "fatal: unable to access 'https://git.example.com/': Could not resolve host: git.example.com", broken, broken},
		{"invalid github.com import path \"github.com\"", absent, absent},
		{"invalid version control suffix in github.com/ path", absent, absent},
		{discovery + "import path does not begin with hostname", absent, absent},
		{discovery + "reading https://git.example.com/team/x?go-get=1: 404 Not Found", absent, absent},
		{discovery + "parse https://git.example.com/login?return_to=%2Fteam%2Fx: no go-import meta tags ()", absent, absent},
		{discovery + "reading https://git.example.com/team/x?go-get=1: 410 Gone", gone, gone},
		{discovery + "reading https://git.example.com/team/x?go-get=1: 500 Internal Server Error", broken, broken},
		{git + "fatal: unable to access 'https://github.com/x/y/': The requested URL returned error: 451", absent, absent},

		// GitHub
		{git + "fatal: could not read Username for 'https://github.com': terminal prompts disabled\nConfirm the import path was entered correctly.", absent, denied},
		{git + "remote: Repository not found.\n\tfatal: repository 'https://github.com/x/y/' not found", absent, denied},
		{git + "ERROR: Repository not found." + ssh, absent, denied},
		{git + "remote: Invalid username or token. Password authentication is not supported for Git operations.\n\tfatal: Authentication failed for 'https://github.com/x/y/'", denied, denied},
		{git + "remote: The 'x' organization has enabled or enforced SAML SSO. To access\n\tfatal: unable to access 'https://github.com/x/y/': The requested URL returned error: 403", denied, denied},
		{git + "git@github.com: Permission denied (publickey)." + ssh, denied, denied},
		// GitLab
		{git + "remote: \n\tremote: ====\n\tremote: \n\tremote: ERROR: The project you were looking for could not be found or you don't have permission to view it.\n\tremote: " + ssh, absent, denied},
		{git + "remote: The project you were looking for could not be found or you don't have permission to view it.\n\tfatal: repository 'https://gitlab.com/x/y.git/' not found", absent, denied},
		{git + "remote: HTTP Basic: Access denied. The provided password or token is incorrect\n\tfatal: Authentication failed for 'https://gitlab.com/x/y.git/'", denied, denied},
		{git + "remote: ERROR: Internal API unreachable" + ssh, broken, broken},
		{git + "remote: ERROR: Internal API error (502)" + ssh, broken, broken},
		{git + "GitLab: API is not accessible" + ssh, broken, broken},
		{git + "remote: ERROR: Internal API error (429)" + ssh, busy, busy},
		{git + "remote: ERROR: This endpoint has been requested too many times. Try again later." + ssh, busy, busy},
		// Azure DevOps
		{git + "remote: TF401019: The Git repository with name or identifier y does not exist or you do not have permissions for the operation you are attempting." + ssh, absent, denied},
		{git + "remote: TF200016: The following project does not exist: x. Verify that the name of the project is correct." + ssh, absent, denied},
		// Bitbucket
		{git + "remote: App passwords are deprecated.\n\tfatal: unable to access 'https://bitbucket.org/x/y/': The requested URL returned error: 410", gone, denied},
		{git + "remote: You may not have access to this repository or it no longer exists in this workspace.\n\tfatal: Authentication failed for 'https://bitbucket.org/x/y'", absent, denied},
		{git + "remote: The requested repository either does not exist or you do not have access.\n\tfatal: unable to access 'https://bitbucket.org/x/y/': The requested URL returned error: 403", absent, denied},
		{git + "Repository not found\n\tThe requested repository does not exist, or you do not have permission to access it." + ssh, absent, denied},
		// Gitea, Forgejo, Gogs, gitolite, git daemon, a bare server with SSH
		{git + "Gitea: Cannot find repository: x/y" + ssh, absent, denied},
		{git + "Gitea: Unauthorized\n\tUser: 1:u with Key: 2:k is not authorized to read x/y." + ssh, denied, denied},
		{git + "Gogs: Repository does not exist or you do not have access" + ssh, absent, denied},
		{git + "FATAL: R any y u DENIED by fallthru\n\t(or you mis-spelled the reponame)" + ssh, absent, denied},
		{git + "fatal: remote error: access denied or repository not exported: /y.git", absent, denied},
		{git + "fatal: '/x/y.git' does not appear to be a git repository" + ssh, absent, denied},
		{git + "remote: Public key authentication failed." + ssh, denied, denied},
		{git + "repository access denied." + ssh, denied, denied},
		{git + "Gitea: Internal Server Connection Error" + ssh, broken, broken},
		{git + "Gogs: Internal error" + ssh, broken, broken},
		{git + ssh, broken, broken},

		// Problems on this node, such as missing programs, and similar messages from hosts
		{git + "No user exists for uid 123456" + ssh, broken, broken},
		{git + "error: cannot run ssh: No such file or directory\n\tfatal: unable to fork", broken, broken},
		{"exec: \"hg\": executable file not found in $PATH", broken, broken},
		{"sh: 1: ssh: not found", broken, broken},
		{git + "fatal: write error: No space left on device\n\tfatal: fetch-pack: invalid index-pack output", broken, broken},
		{git + "remote: fatal: write error: No space left on device\n\tfatal: the remote end hung up unexpectedly", broken, broken},
		{git + "error: cannot fork to run index-pack: Resource temporarily unavailable", broken, broken},
		{git + "fatal: unable to access 'https://x/': CONNECT tunnel failed, response 403", broken, broken},
		{git + "fatal: unable to access 'https://x/': Received HTTP code 407 from proxy after CONNECT", broken, broken},
		{git + "No ED25519 host key is known for x and you have requested strict checking.\n\tHost key verification failed." + ssh, denied, denied},
		{"GOVCS disallows using svn for public git.example.com/team/x; see 'go help vcs'", denied, denied},

		// Network and host failures
		{"unknown words", broken, broken},
		{"x509: certificate signed by unknown authority", broken, broken},
		{discovery + "https fetch: Get \"https://git.example.com/team/x?go-get=1\": dial tcp: lookup git.example.com: i/o timeout", slow, slow},
		{git + "fatal: unable to access 'https://x/': The requested URL returned error: 503", broken, broken},
		{git + "ssh: connect to host x port 22: Connection refused" + ssh, broken, broken},
		{git + "ssh: connect to host x port 22: Connection timed out" + ssh, slow, slow},
		{git + "kex_exchange_identification: Connection closed by remote host" + ssh, broken, broken},
		{git + "error: RPC failed; HTTP 500 curl 22 The requested URL returned error: 500", broken, broken},
		{git + "fatal: unable to access 'https://x/': SSL certificate problem: unable to get local issuer certificate", broken, broken},
		{git + "remote: You have exceeded a secondary rate limit.\n\tfatal: unable to access 'https://x/': The requested URL returned error: 403", busy, busy},
		{git + "fatal: unable to access 'https://x/': The requested URL returned error: 429", busy, busy},
		{discovery + "https fetch: Get \"https://git.example.com/team/x?go-get=1\": dial tcp 192.0.2.1:443: connect: connection refused", broken, broken},
		{discovery + "https fetch: Get \"https://git.example.com/team/x?go-get=1\": net/http: TLS handshake timeout", slow, slow},
	} {
		for private, want := range map[string]cacheapi.Reason{"": test.public, "git.example.com": test.private} {
			t.Run("", func(t *testing.T) {
				t.Parallel() // transient failures are repeated after pauses
				d := failingDirect(t, test.output, func(cfg *direct.Config) {
					cfg.Private, cfg.Credentials = private, token(t, private)
					cfg.Status = func(_ context.Context, url string) (int, error) {
						if url != "https://git.example.com/team/x" {
							t.Errorf("%q: unexpected request for the page %s", test.output, url)
						}
						return 404, nil
					}
				})
				_, err := d.Fetch(t.Context(), target.MustParse("git.example.com/team/x/@v/v1.0.0.mod"), cacheapi.Options{SkipThrottled: true})
				e, ok := errors.AsType[*cacheapi.Error](err)
				if needsCA := strings.Contains(test.output, "certificate"); ok && needsCA != strings.Contains(e.Text, "SSL_CERT_FILE") {
					t.Errorf("%q: got %v, want the variable only for a certificate error", test.output, err)
				}
				if strings.Contains(test.output, "remote: ") && ok && e.Source == "" {
					t.Errorf("%q: a host's failure is attributed to this node: %v", test.output, err)
				}
				if !ok || e.Reason != want || strings.Contains(e.Text, "\n") || strings.Contains(e.Text, "/mod/cache/vcs") {
					t.Errorf("private %q: %q: got %v (%v), want %v", private, test.output, err, cacheapi.ReasonOf(err), want)
				}
			})
		}
	}
}

// If a host demands credentials, the repository may exist, so the result is Denied, unless the
// module is public and its web page returns 404. If the host reports a missing repository, the
// result is NotFound.
func TestNodeWithoutCredentialsDistinguishesDeniedAccessFromAMissingRepository(t *testing.T) {
	t.Parallel()
	const login, absent = "fatal: could not read Username for 'https://git.example.com'", "fatal: repository 'https://git.example.com/team/x/' not found"
	for _, test := range []struct {
		output, private string
		page            int
		want            cacheapi.Reason
		text            string
	}{
		{login, "git.example.com", 404, cacheapi.Denied, "add credentials for git.example.com/team"},
		{login, "", 404, cacheapi.NotFound, "add git.example.com/team to --private"},
		{login, "", 200, cacheapi.Denied, "add git.example.com/team to --private"},
		{login, "", 0, cacheapi.Denied, "add git.example.com/team to --private"},
		{absent, "git.example.com", 404, cacheapi.NotFound, "check the spelling"},
	} {
		d := failingDirect(t, inClone+test.output, func(cfg *direct.Config) {
			cfg.Private = test.private
			cfg.Status = func(context.Context, string) (int, error) {
				if test.page == 0 {
					return 0, errors.New("no answer")
				}
				return test.page, nil
			}
		})
		_, err := fetch(t, d, "git.example.com/team/x/@v/list")
		if cacheapi.ReasonOf(err) != test.want || !strings.Contains(err.Error(), test.text) {
			t.Errorf("private %q, page %d: %q: got %v (%v), want %v with %q", test.private, test.page, test.output, err, cacheapi.ReasonOf(err), test.want, test.text)
		}
	}
}

// Only a nonexistent host yields ErrNoHost. The errors must not reveal credentials or local paths.
func TestNonexistentHostIsDistinguishedFromAnUnreachableOne(t *testing.T) {
	t.Parallel()
	for output, unknown := range map[string]bool{
		"unrecognized import path: https fetch: Get \"https://git.example.com/x?go-get=1\": dial tcp: lookup git.example.com: no such host":   true,
		"git ls-remote in DIR/mod/cache/vcs/0a:\n\tfatal: unable to access 'https://u:hunter2@git.example.com/': Could not resolve host: git": true,
		"unrecognized import path: https fetch: Get \"https://git.example.com/x?go-get=1\": dial tcp: lookup git.example.com: i/o timeout":    false,
	} {
		d := failingDirect(t, output, func(*direct.Config) {})
		_, err := fetch(t, d, "git.example.com/team/x/@v/v1.0.0.mod")
		if errors.Is(err, upstream.ErrNoHost) != unknown || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), os.TempDir()) {
			t.Errorf("%q: got %v, want ErrNoHost = %v", output, err, unknown)
		}
	}
}

// inClone is the text that the go command prints before an error from git. failingDirect replaces
// DIR and KEY.
const inClone = "invalid version: git ls-remote -q --end-of-options origin in DIR/mod/cache/vcs/KEY: exit status 128:\n\t"

// failingGit returns an option that makes git fail with the given output for every HTTPS URL.
func failingGit(t *testing.T, output string) func(*direct.Config) {
	t.Helper()
	dir := t.TempDir()
	gitserver.WriteProgram(t, filepath.Join(dir, "git-remote-https"), "#!/bin/sh\n"+failWith(output))
	return func(cfg *direct.Config) { cfg.Env = append(cfg.Env, "GIT_EXEC_PATH="+dir) }
}

// failWith returns a shell script that prints an error.
func failWith(output string) string { return "cat >&2 <<'END'\n" + output + "\nEND\nexit 1\n" }

// failingDirect returns a Direct that fails with the given output for git.example.com/team/x. If the output
// starts with inClone, the rest is that of git. Otherwise it is that of the go command, for a Mercurial repository.
func failingDirect(t *testing.T, output string, change func(*direct.Config)) *direct.Direct {
	t.Helper()
	s := gitserver.New(t)
	d, _ := newDirect(t, nil, withServer(s, func(cfg *direct.Config) {
		change(cfg)
		if rest, ok := strings.CutPrefix(output, inClone); ok {
			s.Answer(team, metaTag(team+" git https://"+team))
			failingGit(t, rest)(cfg)
			return
		}
		s.Answer(team, metaTag(team+" hg https://"+team))
		script(t, failWith("go: "+team+"@v1.0.0: "+strings.NewReplacer("DIR", cfg.Dir, "KEY", strings.Repeat("0a", 32)).Replace(output)))(cfg)
	}))
	return d
}

// token returns credentials with a token for pattern, or nil if pattern is empty.
func token(t *testing.T, pattern string) *credentials.Credentials {
	t.Helper()
	if pattern == "" {
		return nil
	}
	name := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(name, []byte(pattern+": {token: hunter2}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := credentials.Open(credentials.Config{File: name, Private: pattern})
	if err != nil {
		t.Fatal(err)
	}
	return c
}
