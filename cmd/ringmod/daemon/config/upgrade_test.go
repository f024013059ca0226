package config

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUpgradeStepIsGivenOnlyIfPublicModulesCouldUseTheNodesAccess(t *testing.T) { //nolint:paralleltest // sets variables
	const login, helper = "machine git.example.com login me password pw\n", "[credential]\nhelper = store\n"
	for _, name := range []string{"SSH_AUTH_SOCK", "GIT_SSH", "GIT_SSH_COMMAND", "HGRCPATH"} {
		t.Setenv(name, "")
	}
	for name, tt := range map[string]struct {
		upstream, private, netrc, gitConfig string
		verifies, affected                  bool
	}{
		"no logins":                             {upstream: "direct"},
		"netrc":                                 {upstream: "proxy.example.com,direct", netrc: login, affected: true},
		"partly private host":                   {upstream: "proxy.example.com,direct", private: "git.example.com/team", netrc: login, affected: true},
		"private host":                          {upstream: "proxy.example.com,direct", private: "git.example.com", netrc: login, verifies: true},
		"private repositories without a mirror": {upstream: "direct", private: "git.example.com", affected: true},
		"internal addresses without a mirror":   {upstream: "direct", verifies: true, affected: true},
		"login of a proxy":                      {upstream: "https://git.example.com/go|direct", netrc: login},
		"helper":                                {upstream: "direct", gitConfig: helper, affected: true},
		"only a CA":                             {upstream: "direct", gitConfig: "[http]\nsslCAInfo = /ca.pem\n"},
		"no direct":                             {upstream: "proxy.example.com", netrc: login, gitConfig: helper},
		"off before direct":                     {upstream: "off,direct", netrc: login},
	} {
		write := func(text string) string {
			file := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return file
		}
		t.Setenv("NETRC", write(tt.netrc))
		var o Options
		o.Node, o.Upstream, o.Private, o.GitConfig = true, tt.upstream, tt.private, write(tt.gitConfig)
		if tt.verifies {
			o.Sumdbs = []string{"sum.golang.org"}
		}
		if step, err := o.PublicNamesStep(t.Context()); (step != "") != tt.affected || err != nil {
			t.Errorf("%s: got %q, %v, want a step: %v", name, step, err, tt.affected)
		}
	}
}
