package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCheckNamesInvalidFilesAndWritesNothing(t *testing.T) { //nolint:paralleltest // changes the directory
	t.Chdir(t.TempDir())
	const server = "upstream: off\nsumdb: off\nprivate: git.example.com\ndata-dir: data\n"
	files := map[string]string{
		"tokens":      "ci hunter2-0123456789abcdef *\n",
		"rules":       "rules: [{modules: example.com/old, deny: Unmaintained.}]",
		"credentials": "git.example.com: {token: ./hunter2}",
		"junk":        "junk",
		"locked":      "git.example.com: {ssh-key: file:locked.key}",
		"locked.key":  "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAACmFlczI1Ni1jdHI=\n-----END OPENSSH PRIVATE KEY-----\n",
		"open":        "git.example.com: {ssh-key: file:open.key}",
		"open.key":    "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAABG5vbmU=\n-----END OPENSSH PRIVATE KEY-----\n",
		"valid.yaml":  server + "auth-file: tokens\ncredentials: credentials",
		"key.yaml":    server + "auth-fil: tokens",
		"file.yaml":   server + "auth-file: junk",
		"edge.yaml":   server + "disk-cache: lots",
		"log.yaml":    server + "log-level: loud",
		"peer.yaml":   server + "peer-ca: junk\npeer-cert: junk\npeer-key: junk",
	}
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		args   string
		status int
		want   string
	}{
		{"", 2, "specify a file"},
		{"tokens", 2, "--auth-file"},
		{"--auth-file tokens --rules rules", 0, "rules is valid: digest "},
		{"--auth-file missing", 2, "missing"},
		{"--auth-file junk --rules junk", 2, "; --rules: junk"},
		{"--hook-secret-file junk", 2, "junk: line 1"},
		{"--credentials credentials", 0, "file:PATH"},
		{"--credentials credentials --private other.example.com", 2, "not private"},
		{"--credentials locked", 2, "passphrase"},
		{"--credentials open", 0, "open is valid"},
		{"--config valid.yaml", 0, "tokens is valid: digest "},
		{"--config key.yaml", 2, "line 5: unknown key"},
		{"--config file.yaml", 2, "file.yaml, line 5"},
		{"--config file.yaml --auth-file tokens", 0, "tokens is valid"},
		{"node --config file.yaml", 0, "ignores auth-file"},
		{"node --auth-file tokens", 2, "auth-file"},
		{"--config edge.yaml", 2, "--disk-cache"},
		{"--config log.yaml", 2, "--log-level"},
		{"--config peer.yaml", 2, "--peer-ca: junk"},
	} {
		var out strings.Builder
		status := run(t.Context(), strings.Fields("check "+tt.args), &out, &out)
		if status != tt.status || !strings.Contains(out.String(), tt.want) || strings.Contains(out.String(), "hunter2") {
			t.Errorf("check %s: got status %d and %q, want %d and %q, without secrets", tt.args, status, &out, tt.status, tt.want)
		}
	}
	if entries, err := os.ReadDir("."); len(entries) != len(files) {
		t.Errorf("the directory has changed: %v, %v", entries, err)
	}
}

func TestCheckRefusesPlaceholdersAndWarnsOfLikelyMistakes(t *testing.T) { //nolint:paralleltest // changes the directory
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"variable":      "ci ${HUNTER2_CI_TOKEN} *\n",
		"empty-hash":    "ci sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 *\n",
		"swapped":       "hunter2-0123456789abcdef payments-release-pipeline *\n",
		"open":          "ci hunter2-0123456789abcdef *\nanyone - *\n",
		"everyone":      "anyone - *\n",
		"public":        "anyone - *,!git.example.com\n",
		"hook":          "SECRET=${{ secrets.HUNTER2 }}\n",
		"hook-unset":    "HUNTER2_HOOK_SECRET=\n",
		"credentials":   "git.example.com: {token: <hunter2>}",
		"open.yaml":     "upstream: off\nsumdb: off\nprivate: git.example.com\nauth-file: open\n",
		"comments.yaml": "# private: git.example.com\nauth-file:\n",
		"empty.yaml":    "",
		"shared.yaml":   "upstream: off\nsumdb: off\nauth-file: cluster\nrules: cluster\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		args             string
		status, warnings int
	}{
		{"--auth-file variable", 2, 0},
		{"--auth-file empty-hash", 2, 0},
		{"--hook-secret-file hook", 2, 0},
		{"--hook-secret-file hook-unset", 2, 0},
		{"--auth-file swapped", 0, 1},
		{"--auth-file open", 0, 0},
		{"--auth-file open --private git.example.com", 0, 1},
		{"--auth-file public --private git.example.com", 0, 0},
		{"--auth-file everyone --private git.example.com", 0, 0},
		{"--auth-file open --credentials credentials", 0, 1},
		{"--config open.yaml", 0, 1},
		{"gateway --config open.yaml", 0, 1},
		{"--config comments.yaml", 0, 1},
		{"--config empty.yaml", 0, 1},
		{"--config shared.yaml", 0, 0},
		{"--auth-file cluster", 2, 0},
	} {
		var out strings.Builder
		status := run(t.Context(), strings.Fields("check "+tt.args), &out, &out)
		text := strings.ToLower(out.String())
		if status != tt.status || strings.Count(text, "level=warn") != tt.warnings || strings.Contains(text, "hunter2") {
			t.Errorf("check %s: got status %d and %q, want %d and %d warnings, without secrets", tt.args, status, &out, tt.status, tt.warnings)
		}
	}
}

func TestCheckPrintsTheUpgradeStepsThatApplyToAConfiguration(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("NETRC", "netrc")
	const base = "sumdb: off\ndata-dir: data\n"
	for name, text := range map[string]string{"tokens": "anyone - *\n", "netrc": "machine git.example.com login bot password hunter2\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for config, want := range map[string][]string{
		"upstream: off\nprivate: none\ninsecure: true":                               nil,
		"upstream: off\nprivate: git.example.com\ninsecure: true\nauth-file: tokens": nil,
		"upstream: off\nprivate: git.example.com\ninsecure: true":                    {"--auth-file"},
		"upstream: direct\nprivate: none\ninsecure: true":                            {"git.example.com"},
		"upstream: off\nprivate: none":                                               {"--insecure"},
	} {
		if err := os.WriteFile("config.yaml", []byte(base+config), 0o600); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		status := run(t.Context(), []string{"check", "--config", "config.yaml"}, &out, &out)
		steps := strings.Split(out.String(), "Upgrade step:")[1:]
		if status != 0 || !slices.EqualFunc(steps, want, strings.Contains) {
			t.Errorf("%q: got status %d and %q, want steps about %q", config, status, &out, want)
		}
	}
}
