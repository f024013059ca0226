package proxy

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// goCommands lists typical go commands and text that their output must contain.
var goCommands = []struct {
	name string
	args []string
	want string
}{
	{"download", []string{"mod", "download", "-x", "example.com/m@v1.0.0"}, "/example.com/m/@v/v1.0.0.zip: 200 OK"},
	{"upper case", []string{"mod", "download", "-json", "example.com/Not/Big@v1.0.0"}, `"Sum": "h1:`},
	{"latest", []string{"get", "example.com/m@latest"}, "added example.com/m v1.2.0"},
	{"prefix of a version", []string{"get", "example.com/m@v1.0"}, "added example.com/m v1.0.0"},
	{"package below the module", []string{"get", "example.com/m/sub/pkg"}, "added example.com/m v1.2.0"},
	{"branch", []string{"get", "example.com/m@main"}, "added example.com/m " + systest.SamplePseudoVersion},
	{"commit", []string{"get", "example.com/m@0123456789ab"}, "added example.com/m " + systest.SamplePseudoVersion},
	{"versions", []string{"list", "-m", "-versions", "example.com/m"}, "example.com/m v1.0.0 v1.2.0 v1.3.0-rc.1\n"},
	{"retracted versions", []string{"list", "-m", "-versions", "-retracted", "example.com/m"}, "example.com/m v1.0.0 v1.1.0 v1.2.0 v1.3.0-rc.1\n"},
	{"retraction", []string{"get", "example.com/m@v1.1.0"}, "retracted by module author: it deletes files"},
	{"incompatible", []string{"get", "example.com/old@latest"}, "added example.com/old v2.0.0+incompatible"},
	{"dependencies", []string{"get", "example.com/top@latest"}, "added example.com/old v2.0.0+incompatible"},
}

// runGoCommands runs goCommands, each with an empty module cache.
//
// If probing is false, it skips the case in which the go command looks for a package's module by
// requesting module paths that do not exist. Those 404s are cached for only a minute, so that case
// can fail while upstream is down.
func runGoCommands(t *testing.T, fake *upstreamtest.Server, p *harness.Process, probing bool) {
	t.Helper()
	for _, command := range goCommands {
		if command.name == "package below the module" && !probing {
			continue
		}
		if got := systest.NewGo(t, fake, p.URL()).Must(command.args...); !strings.Contains(got, command.want) {
			t.Errorf("%s: go %s printed %q, want it to contain %q", command.name, strings.Join(command.args, " "), got, command.want)
		}
	}
}

// The test runs goCommands three times, with checksum verification: with upstream up, with upstream
// down, and after a restart with upstream still down.
func TestGoCommandsKeepWorkingWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	fake := systest.NewSampleUpstream(t)
	dir := t.TempDir()
	p := systest.ServeVerifying(t, fake, dir)
	start := time.Now()
	runGoCommands(t, fake, p, true)

	g := systest.NewGo(t, fake, p.URL())
	g.Write("main.go", "package main\n\nimport \"example.com/m/sub/pkg\"\n\nfunc main() { println(pkg.Word) }\n")
	g.Must("mod", "tidy")
	if got, want := g.Must("run", "."), "found\n"; got != want {
		t.Errorf("the program printed %q, want %q", got, want)
	}
	if got, want := g.Must("mod", "verify"), "all modules verified\n"; got != want {
		t.Errorf("go mod verify printed %q, want %q", got, want)
	}
	if fake.Count("/lookup/example.com/m@v1.2.0") != 1 {
		t.Error("want exactly one checksum database lookup, made by ringmod")
	}

	fake.Fault("", upstreamtest.Fault{Drop: true})
	runGoCommands(t, fake, p, time.Since(start) < 30*time.Second)
	p.Stop()
	p = systest.ServeVerifying(t, fake, dir)
	runGoCommands(t, fake, p, false)
}

func TestGoCommandsUseStaleListsWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("waits for more than a minute; run by make test-long")
	}
	fake := systest.NewSampleUpstream(t)
	p := systest.ServeVerifying(t, fake, t.TempDir())
	runGoCommands(t, fake, p, true)
	fake.Fault("", upstreamtest.Fault{Drop: true})
	fake.Reset()
	<-time.After(65 * time.Second)
	runGoCommands(t, fake, p, false)
	got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/list")
	if err != nil || !strings.Contains(got.Header.Get("Cache-Status"), "fwd=stale") || fake.Count("/example.com/m/@v/list") == 0 {
		t.Errorf("list: Cache-Status %q, %v, %d refresh attempts, want a stale list and at least one attempt",
			got.Header.Get("Cache-Status"), err, fake.Count("/example.com/m/@v/list"))
	}
}

// With a comma-separated GOPROXY list, only 404 and 410 may make the go command try the next entry.
// The test also checks that the go command prints the upstream's error.
func TestGoCommandTriesTheNextProxyOnlyAfterA404Or410(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name      string
		fault     upstreamtest.Fault
		status    string
		text      []string
		fallsBack bool // the go command tries the next GOPROXY entry
	}{
		{name: "404", fault: upstreamtest.Fault{Status: 404, Body: "not found: no tag v1.0.0"}, status: "404 Not Found", text: []string{"not found: example.com/m@v1.0.0", "no tag v1.0.0"}, fallsBack: true},
		{name: "410", fault: upstreamtest.Fault{Status: 410, Body: "withdrawn by its author"}, status: "410 Gone", text: []string{"not found: example.com/m@v1.0.0", "withdrawn by its author"}, fallsBack: true},
		{name: "403", fault: upstreamtest.Fault{Status: 403, Body: "license not approved"}, status: "403 Forbidden", text: []string{"example.com/m@v1.0.0: denied", "license not approved"}},
		{name: "502", fault: upstreamtest.Fault{Status: 500, Body: "out of disk"}, status: "502 Bad Gateway", text: []string{"example.com/m@v1.0.0", "upstream error", "500 Internal Server Error: out of disk"}},
		{name: "502 for a dropped connection", fault: upstreamtest.Fault{Drop: true}, status: "502 Bad Gateway", text: []string{"example.com/m@v1.0.0", "upstream error", "connection reset"}},
		{name: "503", fault: upstreamtest.Fault{Status: 429, Header: http.Header{"Retry-After": {"900"}}}, status: "503 Service Unavailable", text: []string{"example.com/m@v1.0.0", "overloaded", "in 900 s"}},
		{name: "504", fault: upstreamtest.Fault{Block: make(chan struct{})}, status: "504 Gateway Timeout", text: []string{"example.com/m@v1.0.0", "timed out"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fake, other := systest.NewSampleUpstream(t), systest.NewSampleUpstream(t)
			fake.Fault("example.com/m", test.fault)
			timeouts := systest.ShortTimeouts
			if test.fault.Block != nil { // only the 504 case gets a short timeout, so that a slow response cannot fail the others
				timeouts.Header = 2 * time.Second
			}
			stack := harness.NewStack(t, t.TempDir(), upstream.Config{List: fake.URL, Timeouts: timeouts})
			host := strings.TrimPrefix(fake.URL, "http://")

			g := systest.NewGo(t, fake, stack.URL, "GOSUMDB=off")
			out, err := g.Run("mod", "download", "example.com/m@v1.0.0")
			if err == nil || strings.Contains(out, "[Truncated") {
				t.Errorf("go mod download: %v, printed %q", err, out)
			}
			for _, want := range append(test.text, test.status, "server response: ", host) {
				if !strings.Contains(out, want) {
					t.Errorf("go mod download printed %q, want it to contain %q", out, want)
				}
			}

			g = systest.NewGo(t, fake, stack.URL+","+other.URL, "GOSUMDB=off")
			out, err = g.Run("mod", "download", "example.com/m@v1.0.0")
			if fallsBack := len(other.Requests()) > 0; fallsBack != test.fallsBack || (err == nil) != test.fallsBack {
				t.Errorf("with a second proxy: %v, printed %q; that proxy received %q, want fallback = %v", err, out, other.Requests(), test.fallsBack)
			}

			g = systest.NewGo(t, fake, stack.URL+",direct", "GOSUMDB=off")
			out, err = g.Run("mod", "download", "example.com/m@v1.0.0")
			if fallsBack := !strings.Contains(out, test.status); err == nil || fallsBack != test.fallsBack {
				t.Errorf("with ,direct: %v, printed %q, want ringmod's status in the output = %v", err, out, !test.fallsBack)
			}
			if fallsBack := strings.Contains(out, "go-get=1"); fallsBack != test.fallsBack {
				t.Errorf("with ,direct: printed %q, want a direct fetch = %v", out, test.fallsBack)
			}
		})
	}
}

// The error must come from ringmod, not from the go command's own verification.
func TestGoCommandShowsChecksumMismatchAndDoesNotFallBack(t *testing.T) {
	t.Parallel()
	fake := systest.NewSampleUpstream(t)
	fake.LieZip("example.com/m", "v1.0.0")
	other := systest.NewSampleUpstream(t)
	p := systest.ServeVerifying(t, fake, t.TempDir())
	g := systest.NewGo(t, fake, p.URL()+","+other.URL)
	out, err := g.Run("mod", "download", "example.com/m@v1.0.0")
	for _, want := range []string{"502 Bad Gateway", "server response: example.com/m@v1.0.0: checksum mismatch, download discarded", "sum.upstream.test"} {
		if err == nil || !strings.Contains(out, want) {
			t.Errorf("go mod download: %v, printed %q, want it to contain %q", err, out, want)
		}
	}
	if got := other.Requests(); len(got) > 0 {
		t.Errorf("the next proxy received requests: %q", got)
	}
}
