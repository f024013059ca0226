package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/golden"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// upstreamState is a condition of the upstream, and its expected effect.
type upstreamState struct {
	name   string
	fault  upstreamtest.Fault
	broken string // name of a server from upstreamtest.Broken; if set, it replaces the fake upstream
	works  bool
	absent bool // upstream reports "not found", so the next GOPROXY entry may be tried
}

var states = []upstreamState{
	{name: "up", works: true},
	{name: "slow", fault: upstreamtest.Fault{DelayHeader: 300 * time.Millisecond}, works: true},
	{name: "404", fault: upstreamtest.Fault{Status: 404, Body: "not found: no such module"}, absent: true},
	{name: "410", fault: upstreamtest.Fault{Status: 410, Body: "withdrawn"}, absent: true},
	{name: "403", fault: upstreamtest.Fault{Status: 403, Body: "license not approved"}},
	{name: "429", fault: upstreamtest.Fault{Status: 429, Header: http.Header{"Retry-After": {"900"}}}},
	{name: "500", fault: upstreamtest.Fault{Status: 500, Body: "out of disk"}},
	{name: "503", fault: upstreamtest.Fault{Status: 503, Body: "maintenance"}},
	{name: "refused", broken: "refused"},
	{name: "no such host", broken: "no such host"},
	{name: "unknown CA", broken: "unknown CA"},
	{name: "no TLS", broken: "plain http behind https"},
	{name: "silent", fault: upstreamtest.Fault{Block: make(chan struct{})}},
	{name: "stalled", fault: upstreamtest.Fault{StallAfter: 1}},
}

// requestKinds lists one go command for each kind of first request that a command can send. Package
// lookups are omitted, because they always request some module paths that do not exist.
var requestKinds = []struct {
	name string
	args []string
}{
	{"list", []string{"list", "-m", "-versions", "example.com/m"}},
	{"query", []string{"list", "-m", "example.com/m@main"}},
	{"download", []string{"mod", "download", "example.com/m@v1.0.0"}},
}

// origin is the host that the go command reaches for "direct", through HTTP_PROXY and without TLS.
// It serves the sample modules and records its requests.
type origin struct {
	url string

	mu       sync.Mutex
	received []string
}

func newOrigin(t *testing.T) *origin {
	t.Helper()
	modules, o := systest.NewSampleUpstream(t), &origin{}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		o.mu.Lock()
		o.received = append(o.received, r.Method+" "+r.URL.Host+r.URL.Path)
		o.mu.Unlock()
		switch path, files := strings.CutPrefix(r.URL.Path, "/mod/"); {
		case r.Method == http.MethodConnect:
			http.Error(w, "no TLS here", http.StatusBadGateway)
		case files:
			r.URL.Path = "/" + path
			modules.ServeHTTP(w, r)
		default:
			fmt.Fprint(w, `<meta name="go-import" content="example.com/m mod http://example.com/mod">`)
		}
	}))
	t.Cleanup(srv.Close)
	o.url = srv.URL
	return o
}

func (o *origin) requests() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.received
}

// stateCase is one go command, run with one upstream state and one GOPROXY list.
type stateCase struct {
	state upstreamState
	kind  string
	args  []string
	list  string // value of GOPROXY; "US" is a placeholder for ringmod's URL
}

// The test combines upstream states, go commands and GOPROXY lists. When ringmod is the only entry,
// the output must match testdata/states. With ",direct", the go command must contact the module's
// origin only after a "not found"; with "|direct", after any error.
func TestUpstreamStatesProduceTheExpectedOutputAndFallback(t *testing.T) {
	t.Parallel()
	for _, s := range states {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			var seen strings.Builder
			for _, k := range requestKinds {
				for _, list := range []string{"US", "US,direct", "US|direct"} {
					if suite.Short() && (k.name != "download" || list == "US|direct") {
						continue
					}
					text := stateCase{s, k.name, k.args, list}.run(t)
					if list == "US" {
						fmt.Fprintf(&seen, "$ go %s\n%s\n", strings.Join(k.args, " "), text)
					}
				}
			}
			s.compare(t, seen.String())
		})
	}
}

// compare checks the given output against the state's golden file.
func (s upstreamState) compare(t *testing.T, seen string) {
	t.Helper()
	name := filepath.Join("testdata", "states", strings.ReplaceAll(s.name, " ", "-")+".txt")
	if suite.Short() { // only the last command has run, so take the output of the others from the file
		want, err := os.ReadFile(name)
		if err != nil {
			t.Fatalf("%v: create it with -update in the long suite", err)
		}
		command, _, _ := strings.Cut(seen, "\n")
		others, _, _ := strings.Cut(string(want), command+"\n")
		seen = others + seen
	}
	golden.Check(t, name, seen)
}

// run runs the command against new servers and returns its normalized output.
func (c stateCase) run(t *testing.T) string {
	t.Helper()
	env := newStateEnv(t, c)
	stack := harness.NewStack(t, t.TempDir(), env.upstream)
	g := systest.NewGo(t, env.fake, strings.ReplaceAll(c.list, "US", stack.URL), "GOSUMDB=off", "GOINSECURE=example.com",
		"HTTP_PROXY="+env.origin.url, "HTTPS_PROXY="+env.origin.url)
	out, err := g.Run(c.args...)
	direct := strings.HasSuffix(c.list, "|direct") && !c.state.works || strings.HasSuffix(c.list, ",direct") && c.state.absent
	if worked := err == nil; worked != (c.state.works || direct) {
		t.Errorf("go %s with %s: %v, printed %q, want it to work: %v", c.kind, c.list, err, out, !worked)
	}
	if requests := env.origin.requests(); (len(requests) > 0) != direct {
		t.Errorf("go %s with %s: the module's origin received %q, want requests = %v", c.kind, c.list, requests, direct)
	}
	out = strings.NewReplacer(stack.URL, "http://US", strings.TrimPrefix(env.upstream.List, "http://"), "UPSTREAM",
		strings.TrimPrefix(env.upstream.List, "https://"), "UPSTREAM").Replace(out)
	return varyingNumbers.ReplaceAllString(out, "$1 N $2")
}

// varyingNumbers matches the numbers in the output that differ between runs.
var varyingNumbers = regexp.MustCompile(`\b(in|after) \d+ (s|of)\b`)

// stateEnv holds the servers and the upstream configuration of a stateCase.
type stateEnv struct {
	fake     *upstreamtest.Server
	upstream upstream.Config
	origin   *origin
}

func newStateEnv(t *testing.T, c stateCase) stateEnv {
	t.Helper()
	timeouts := systest.ShortTimeouts
	timeouts.Header, timeouts.Stall, timeouts.Retry = systest.Timeout, systest.Timeout, 200*time.Millisecond
	switch { // shorten only the timeout that the state is meant to trigger
	case c.state.fault.Block != nil:
		timeouts.Header = 2 * time.Second
	case c.state.fault.StallAfter != 0:
		timeouts.Stall = time.Second
	}
	env := stateEnv{fake: systest.NewSampleUpstream(t), origin: newOrigin(t)}
	env.upstream = upstream.Config{List: env.fake.URL, Timeouts: timeouts}
	for _, broken := range upstreamtest.Broken(t) {
		if broken.Name == c.state.broken {
			env.upstream.List, env.upstream.Dial = broken.URL, broken.Dial
		}
	}
	if c.state.fault.Status != 0 || c.state.fault.DelayHeader != 0 || c.state.fault.Block != nil || c.state.fault.StallAfter != 0 {
		env.fake.Fault("", c.state.fault)
	}
	return env
}
