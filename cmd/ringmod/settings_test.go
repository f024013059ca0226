package main

import (
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

// serveOptions parses and validates args as 'ringmod serve' does, without starting a server.
func serveOptions(t *testing.T, args ...string) (*options, error) {
	t.Helper()
	o := &options{Options: config.Options{Roles: config.Roles{Node: true, Gateway: true}}}
	cmd := &cobra.Command{Use: "serve"}
	o.bind(cmd.Flags())
	settings.Lenient(cmd.Flags())
	if err := cmd.ParseFlags(args); err != nil {
		return nil, err
	}
	return o, o.read(cmd)
}

// recordingUpstream is a fake upstream that records the paths of its requests.
type recordingUpstream struct {
	*httptest.Server

	mu    sync.Mutex
	paths []string
}

func newRecordingUpstream(t *testing.T) *recordingUpstream {
	t.Helper()
	s := &recordingUpstream{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.paths = append(s.paths, r.URL.Path)
		_, _ = io.WriteString(w, "v1.0.0\n")
	}))
	t.Cleanup(s.Close)
	return s
}

// list fetches a module's version list through an upstream client. The client uses s as its public
// upstream, and the private argument as its private module patterns.
func (s *recordingUpstream) list(t *testing.T, private, path string) {
	t.Helper()
	client, err := upstream.New(upstream.Config{List: s.URL, Private: private})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	name, err := target.ForModule(path, target.List)
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := client.Fetch(t.Context(), name, upstream.Validators{}, cacheapi.Options{}); err == nil {
		resp.Body.Close()
	}
}

// randomHostList formats hosts as a user might, with random quotes, separators, case, prefixes and
// suffixes.
func randomHostList(r *rand.Rand, hosts []string) string {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	quote := pick("", "", `"`, "'")
	separator := pick(",", ", ", " ,", " ", "  ", ";", "; ", "\n", "\r\n", ",\n", "\t")
	parts := make([]string, len(hosts))
	for i, host := range hosts {
		if r.IntN(3) == 0 {
			host = strings.ToUpper(host[:1]) + host[1:]
		}
		if r.IntN(8) == 0 {
			host = strings.ToUpper(host)
		}
		parts[i] = quote + pick("", "", "https://", "http://", "ssh://git@", "git@") + host + pick("", "", "/", "/...", ":443", ":443/", "/*") + quote
	}
	around := pick("", `"`, " ", "\ufeff")
	return around + strings.Join(parts, separator) + pick("", ",", "\n", "\r\n", " ") + strings.TrimPrefix(around, "\ufeff")
}

// For any formatting of the --private list, in a flag, an environment variable or the configuration
// file, either startup must fail or no request for a private module may reach the public upstream.
func TestPrivateModulesStayPrivateHoweverThePatternsAreFormatted(t *testing.T) { //nolint:paralleltest // sets environment variables
	public := newRecordingUpstream(t)
	all := []string{"git.example.com", "corp.example.org", "go.example.net", "src.team.example"}
	r := rand.New(rand.NewPCG(1, 2))
	rejected := 0
	for range 300 {
		r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		hosts := all[:1+r.IntN(len(all))]
		text := randomHostList(r, hosts)
		o, err := optionsWithPrivate(t, r.IntN(3), text)
		if err != nil {
			rejected++
			continue
		}
		public.list(t, o.Private, "public.example.com/m")
		for _, host := range hosts {
			public.list(t, o.Private, host+"/team/secret")
		}
		public.mu.Lock()
		if got := strings.Join(public.paths, " "); got != "/public.example.com/m/@v/list" {
			t.Errorf("--private %q became %q: the upstream received requests for %s", text, o.Private, got)
		}
		public.paths = nil
		public.mu.Unlock()
	}
	if rejected > 150 {
		t.Errorf("%d of 300 lists were rejected, want at most 150", rejected)
	}
}

// optionsWithPrivate calls serveOptions with text as the private patterns, passed in a flag (source
// 0), an environment variable (1) or a configuration file (2).
func optionsWithPrivate(t *testing.T, source int, text string) (*options, error) {
	t.Helper()
	args := []string{"--upstream", "off"}
	switch source {
	case 0:
		return serveOptions(t, append(args, "--private", text)...)
	case 1:
		t.Setenv("RINGMOD_PRIVATE", text)
		o, err := serveOptions(t, args...)
		t.Setenv("RINGMOD_PRIVATE", "")
		return o, err
	default:
		file := filepath.Join(t.TempDir(), "ringmod.yaml")
		block := "private: |\n  " + strings.ReplaceAll(strings.ReplaceAll(strings.TrimSpace(text), "\r\n", "\n"), "\n", "\n  ") + "\n"
		if err := os.WriteFile(file, []byte(block), 0o600); err != nil {
			t.Fatal(err)
		}
		return serveOptions(t, append(args, "--config", file)...)
	}
}

func TestSumdbIsDisabledByTheValueOffButNotByAnEmptyValue(t *testing.T) { //nolint:paralleltest // sets environment variables
	for _, test := range []struct {
		env, file string
		off       bool
	}{
		{env: ""},
		{env: " "},
		{env: `""`},
		{file: "sumdb:\n"},
		{file: "sumdb: []\n"},
		{file: "sumdb: ~\n"},
		{file: "sumdb: ''\n"},
		{env: "off", off: true},
		{env: "Off", off: true},
		{env: `"off"`, off: true},
		{file: "sumdb: off\n", off: true},
		{file: "sumdb: [off]\n", off: true},
	} {
		file := filepath.Join(t.TempDir(), "ringmod.yaml")
		if err := os.WriteFile(file, []byte(test.file), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("RINGMOD_SUMDB", test.env)
		o, err := serveOptions(t, "--upstream", "off", "--config", file)
		if err != nil || (len(o.Sumdbs) == 0) != test.off {
			t.Errorf("RINGMOD_SUMDB=%q, %q: databases %q, %v, want none: %v", test.env, test.file, o.Sumdbs, err, test.off)
		}
	}
}

// GOPRIVATE may contain patterns, such as "corp", that cannot match any module that a proxy serves.
// The go command accepts them, so ringmod drops them instead of failing.
func TestPrivatePatternsDefaultToGOPRIVATE(t *testing.T) {
	for list, want := range map[string]string{
		"":                                "",
		"corp,git.example.com":            "git.example.com",
		"git.example.com, corp.test/x":    "git.example.com,corp.test/x",
		"*.corp.test,*/internal,corp/lib": "*.corp.test,*/internal",
	} {
		t.Setenv("GOPRIVATE", list)
		if o, err := serveOptions(t, "--upstream", "off"); err != nil || o.Private != want {
			t.Errorf("GOPRIVATE=%q: got %q, %v, want %q", list, o.Private, err, want)
		}
	}
	t.Setenv("GOPRIVATE", "git.example.com|corp.example.com")
	if _, err := serveOptions(t, "--upstream", "off"); err == nil || !strings.Contains(err.Error(), "GOPRIVATE") {
		t.Errorf("got %v, want an error that names GOPRIVATE", err)
	}
	if o, err := serveOptions(t, "--upstream", "off", "--private", "none"); err != nil || o.Private != "none" {
		t.Errorf("--private none: %v", err)
	}
}

func TestClusterMeansTheSharedFileUnlessALocalFileHasThatName(t *testing.T) { //nolint:paralleltest // changes the directory
	for _, tt := range []struct {
		name   string
		create func() error
		shared bool
	}{
		{"nothing", func() error { return nil }, true},
		{"a directory", func() error { return os.Mkdir("cluster", 0o700) }, true},
		{"a file", func() error { return os.WriteFile("cluster", nil, 0o600) }, false},
	} {
		t.Chdir(t.TempDir())
		if err := tt.create(); err != nil {
			t.Fatal(err)
		}
		o, err := serveOptions(t, "--upstream", "off", "--auth-file", "cluster", "--rules", "cluster")
		if err != nil {
			t.Fatal(err)
		}
		if o.RequireTokens != tt.shared || o.RequireRules != tt.shared || (o.AuthFile+o.RulesFile == "") != tt.shared {
			t.Errorf("with %s named cluster: got %v, %v, %q and %q", tt.name, o.RequireTokens, o.RequireRules, o.AuthFile, o.RulesFile)
		}
	}
}
