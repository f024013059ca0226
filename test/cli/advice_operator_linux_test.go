package cli

import (
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// These errors reach a developer, and most of them name what the operator must change.

func TestAdviceOnAWrongGatewayURLLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		return deploy(t, fake, nil).terminal
	}, []adviceCase{
		{
			name: "admin port", setup: "go env -w GOPROXY=http://$ADMIN", command: downloadModule, problem: "admin port",
			advice: `set (GOPROXY) to the gateway port \(--http-addr\)`, script: "go env -w $1=$$GW", changes: map[string]string{"GOPROXY": "$GW"},
		},
		{
			name: "invalid age", setup: "go env -w GOPROXY=$GW/-/age/week", command: downloadModule, problem: "invalid minimum age",
			advice: `set (GOPROXY=\S+)`, script: "go env -w $1", changes: map[string]string{"GOPROXY": "$GW/-/age/7d"},
		},
	})
}

func TestAdviceOnTheTokenFileGrantsWhatWasRefused(t *testing.T) {
	t.Parallel()
	const (
		request = "curl -sS --fail-with-body -u token:" + adviceToken
		list    = request + " $GW/example.com/m/@v/list"
		pack    = "mkdir -p corp.test/lib@v1.0.0; echo 'module corp.test/lib' >corp.test/lib@v1.0.0/go.mod; zip -qD lib.zip corp.test/lib@v1.0.0/go.mod; "
		target  = " $GW/-/publish/corp.test/lib/@v/v1.0.0.zip"
		fetch   = request + " $GW/corp.test/lib/@v/v1.0.0.mod"
	)
	grant := func(fields string) string { return `echo "developer ` + adviceToken + " " + fields + `" >$TOKENS; ` }
	followAll(t, func(t *testing.T) *terminal {
		t.Helper()
		tokens := adviceFile(t, "developer "+adviceToken+" other.test\n")
		u := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil,
			"--auth-file", tokens, "--archive", "file://"+t.TempDir(), "--private", "corp.test", "--private-upstream", "off").terminal
		u.must("export TOKENS=" + tokens)
		return u
	}, []adviceCase{
		{
			name: "no access", command: list, problem: "has no access", advice: "grant it in --auth-file",
			script: `sed -i s/other.test/other.test,example.com/ $$TOKENS`,
		},
		{
			name: "expired", setup: grant("* expires=2020-01-31"), command: list, problem: "expired at", advice: "renew it in --auth-file",
			script: `sed -i s/2020/2120/ $$TOKENS`,
		},
		{
			name: "publishing", setup: pack + grant("*"), command: request + " -T lib.zip" + target, problem: "may not publish",
			advice: `add (publish=\S+) to its line in --auth-file`, script: `sed -i 's|$$| $1|' $$TOKENS`, check: fetch,
		},
		{
			name: "publishing without a token", setup: pack + grant("* publish=corp.test"), command: "curl -sS --fail-with-body $OPTION -T lib.zip" + target,
			problem: "requires a token", advice: `'curl (--user token):TOKEN'`, script: "export OPTION='$1:" + adviceToken + "'", check: fetch,
		},
		{
			name: "publishing a form", setup: pack + grant("* publish=corp.test") + "export OPTION='-X PUT -F zip=@lib.zip'", command: request + " $OPTION" + target,
			problem: "not as a form", advice: `'curl (--upload-file) FILE'`, script: "export OPTION='$1 lib.zip'", check: fetch,
		},
	})
}

func TestAdviceOnAPrivateRepositoryLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	const root, download = "git.example.com/team/lib", "go mod download git.example.com/team/lib@v1.0.0"
	start := func(t *testing.T, credentials string, flags ...string) (d deployment, file string) {
		t.Helper()
		host := gitserver.New(t)
		host.Repo(root).Commit(map[string]string{"go.mod": "module " + root + "\n"}, "v1.0.0")
		host.Guard("git.example.com/team", "x-access-token", adviceToken)
		file = adviceFile(t, credentials)
		d = deploy(t, upstreamtest.New(t), host.Env(), append([]string{"--upstream", "direct", "--credentials", file}, flags...)...)
		d.must("go env -w GONOSUMDB=git.example.com; export CREDENTIALS=" + file)
		return d, file
	}
	entry := func(pattern, token string) string { return pattern + ":\n  token: " + token + "\n" }
	t.Run("not private", func(t *testing.T) {
		t.Parallel()
		d, file := start(t, "{}")
		d.follow(adviceCase{
			command: download, problem: "denied access", advice: `add (\S+) to (--private) and a token`,
			act: func(groups ...string) {
				if err := os.WriteFile(file, []byte(entry(groups[0], adviceToken)), 0o600); err != nil {
					t.Fatal(err)
				}
				d.restart(groups[1], groups[0])
			},
		})
	})
	t.Run("no credentials", func(t *testing.T) {
		t.Parallel()
		d, _ := start(t, "{}", "--private", "git.example.com")
		d.follow(adviceCase{
			command: download, problem: "no credentials", advice: `add (\S+) with a token, password or SSH key to the --credentials file`,
			script: "echo '" + entry("$1", adviceToken) + "' >$$CREDENTIALS",
		})
	})
	t.Run("rejected credentials", func(t *testing.T) {
		t.Parallel()
		d, _ := start(t, entry("git.example.com/team", "revoked"), "--private", "git.example.com")
		d.follow(adviceCase{
			command: download, problem: "rejected", advice: `the (?:token|credentials) for (\S+) in the --credentials file`,
			script: "echo '" + entry("$1", adviceToken) + "' >$$CREDENTIALS", check: "ringmod status",
		})
	})
}

func TestAdviceOnAModuleWithoutAChecksumRecordLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	fake.Fault("/lookup/", upstreamtest.Fault{Status: 404})
	d := deploy(t, fake, nil)
	d.follow(adviceCase{
		setup: "go env -w GONOSUMDB=example.com", command: downloadModule, problem: "has no record", advice: `list it with (--private)`,
		act: func(groups ...string) { d.restart(groups[0], "example.com", "--private-upstream", fake.URL) },
	})
}

func TestAdviceOnADisabledFeatureEnablesIt(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	t.Run("web UI", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, fake, nil, "--web-ui", "off")
		d.follow(adviceCase{command: "curl -sSL --fail-with-body $GW/-/cluster", problem: "is disabled", advice: `with (--web-ui) (on)`, act: d.restart})
	})
	t.Run("webhooks", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, fake, nil)
		d.follow(adviceCase{
			command: "curl -sS --fail-with-body -u hook:" + adviceToken + ` --json '{"eventType": "git.push"}' "$GW/-/hooks/push?module=example.com/m"`,
			problem: "webhooks are disabled", advice: `with (--hook-secret-file)`,
			act: func(groups ...string) { d.restart(groups[0], adviceFile(t, adviceToken)) },
		})
	})
	t.Run("publishing", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, fake, nil, "--auth-file", systest.TokenFile(t), "--private", "example.com", "--private-upstream", "off")
		d.follow(adviceCase{
			setup: "export RINGMOD_TOKEN=" + systest.PublishToken, command: "ringmod publish --gateway $GW . example.com/work@v1.0.0",
			problem: "publishing is disabled", advice: `no archive \((--archive)\)`,
			act: func(groups ...string) { d.restart(groups[0], "file://"+filepath.ToSlash(t.TempDir())) },
		})
	})
}

func TestAdviceOnAProxyLoopLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	dir, addr := t.TempDir(), reserve.Address(t)
	serve := func(upstream string) *harness.Process {
		return harness.Serve(t, "--data-dir", dir, "--http-addr", addr, "--sumdb", fake.SumdbKey(), "--upstream", upstream)
	}
	front := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr}))
	t.Cleanup(front.Close)
	p := serve(front.URL + "," + fake.URL)
	newTerminal(t, fake, p.URL()).follow(adviceCase{
		command: downloadModule, problem: "proxy loop", advice: "remove that entry",
		act: func(...string) {
			p.Stop()
			serve(fake.URL)
		},
	})
}

func TestAdviceOnAModuleThatIsPrivateOnlyOnTheClientLetsItBePublished(t *testing.T) {
	t.Parallel()
	d := deploy(t, upstreamtest.New(t), nil, "--auth-file", systest.TokenFile(t), "--archive", "file://"+t.TempDir())
	d.follow(adviceCase{
		setup: "export RINGMOD_TOKEN=" + systest.PublishToken + "; go env -w GOPRIVATE=example.com", command: "ringmod publish --gateway $GW . example.com/work@v1.0.0",
		problem: "but not the cluster's", advice: `add it to (--private) on the nodes`,
		act: func(groups ...string) { d.restart(groups[0], "example.com", "--private-upstream", "off") },
	})
}

func TestAdviceOnAKeyWithAPassphraseLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	const root, download = "git.example.com/team/lib", "go mod download git.example.com/team/lib@v1.0.0"
	for name, command := range map[string]string{"403": download, "status": download + " >download.log 2>&1 || { " + showStatus + "; exit 1; }"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := gitserver.New(t)
			host.Repo(root).Commit(map[string]string{"go.mod": "module " + root + "\n"}, "v1.0.0")
			ssh := host.SSH(t)
			if out, err := exec.CommandContext(t.Context(), "ssh-keygen", "-p", "-N", "locked", "-f", ssh.Key).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			entry := fmt.Sprintf("git.example.com/team/*: {repository: 'ssh://%s@%s/team/{1}.git', ssh-key: 'file:%s', known-hosts: %q}", ssh.User, ssh.Addr, ssh.Key, ssh.KnownHosts)
			d := deploy(t, upstreamtest.New(t), host.Env(), "--private", "git.example.com", "--credentials", adviceFile(t, entry))
			d.follow(adviceCase{
				setup: "go env -w GONOSUMDB=git.example.com", command: command, problem: "has a passphrase",
				advice: `'(ssh-keygen -p -f) FILE'`, script: "$1 " + ssh.Key + " -P locked -N ''", check: showStatus,
			})
		})
	}
}
