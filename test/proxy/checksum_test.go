package proxy

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	versionBase = "example.com/m/@v/v1.0.0"
)

// verifyCase is a fault that makes content fail verification, and the expected response.
type verifyCase struct {
	name     string
	prepare  func(*upstreamtest.Server)
	heal     func(*upstreamtest.Server) // nil if recovery is not tested
	target   string
	status   int
	text     []string
	mayAbort bool // the response may be aborted instead of having an error status
}

// The error status must not be 404 or 410, and the message must name the module version.
func TestContentThatFailsVerificationIsRejectedAndNotStored(t *testing.T) {
	t.Parallel()
	fault := func(match string, f upstreamtest.Fault) func(*upstreamtest.Server) {
		return func(s *upstreamtest.Server) { s.Fault(match, f) }
	}
	// swap returns a function that makes upstream serve another module's file in place of the
	// requested one.
	swap := func(ext string) func(s *upstreamtest.Server) {
		return func(s *upstreamtest.Server) {
			other := map[string][]byte{".zip": s.Zip("example.com/other", "v1.0.0"), ".mod": s.Mod("example.com/other", "v1.0.0")}[ext]
			s.Fault(versionBase+ext, upstreamtest.Fault{Corrupt: func([]byte) []byte { return other }})
		}
	}
	lie := func(s *upstreamtest.Server) { s.Lie("example.com/m", "v1.0.0") }
	lieZip := func(s *upstreamtest.Server) { s.LieZip("example.com/m", "v1.0.0") }
	heal := (*upstreamtest.Server).Heal
	serverError := upstreamtest.Fault{Status: http.StatusInternalServerError, Body: "database is down"}
	tests := []verifyCase{
		{name: "zip", prepare: lie, target: ".zip", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName, "mismatch"}},
		{name: "zip only", prepare: lieZip, target: ".zip", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName, "mismatch"}},
		{name: "go.mod", prepare: lie, target: ".mod", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName, "mismatch"}},
		{name: "zip of another module", prepare: swap(".zip"), heal: heal, target: ".zip", status: 502, text: []string{"example.com/m@v1.0.0", "example.com/other"}},
		{name: "go.mod of another module", prepare: swap(".mod"), heal: heal, target: ".mod", status: 502, text: []string{"example.com/m@v1.0.0"}},
		{name: "database fails", prepare: fault("/lookup/", serverError), heal: heal, target: ".zip", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName}},
		{name: "database fails for a go.mod", prepare: fault("/lookup/", serverError), heal: heal, target: ".mod", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName}},
		{name: "no tiles", prepare: fault("/tile/", serverError), heal: heal, target: ".mod", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName}},
		{name: "database denies", prepare: fault("/lookup/", upstreamtest.Fault{Status: 403}), heal: heal, target: ".mod", status: 403, text: []string{"example.com/m@v1.0.0", systest.SumdbName}},
		{name: "database busy", prepare: fault("/lookup/", upstreamtest.Fault{Status: 503, Header: http.Header{"Retry-After": {"600"}}}), target: ".mod", status: 503, text: []string{"example.com/m@v1.0.0"}},
		{name: "version unknown to the database", prepare: fault("/lookup/", upstreamtest.Fault{Status: 404, Body: "not found"}), target: ".mod", status: 502, text: []string{"example.com/m@v1.0.0", systest.SumdbName, "--private"}},
	}
	for _, test := range tests {
		for _, size := range []int64{0, 1 << 20} {
			if size > 0 && test.target != ".zip" {
				continue
			}
			name := test.name
			if size > 0 {
				name, test.mayAbort = name+", large", true
			}
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test.run(t, size)
			})
		}
	}
}

func (d verifyCase) run(t *testing.T, size int64) {
	t.Helper()
	fake := upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: size},
		upstreamtest.Module{Path: "example.com/other", Version: "v1.0.0", Pad: size})
	d.prepare(fake)
	dir := t.TempDir()
	p := systest.ServeVerifying(t, fake, dir)
	url := p.URL() + "/" + versionBase + d.target
	for range 2 {
		d.check(t, fake, url)
	}
	for _, file := range systest.FilesBelow(t, filepath.Join(dir, "objects")) {
		if strings.Contains(file, "@v") && !strings.Contains(file, "/sumdb/") {
			t.Errorf("stored though it did not verify: %s", file)
		}
	}
	requests := fake.Count(versionBase + d.target)
	if requests == 0 {
		t.Error("upstream received no request, so the test is ineffective")
	}
	if d.heal == nil {
		return
	}
	d.heal(fake)
	want := map[string][]byte{".zip": fake.Zip("example.com/m", "v1.0.0"), ".mod": fake.Mod("example.com/m", "v1.0.0")}[d.target]
	got, err := systest.Fetch(t, url)
	if err != nil || got.Status != http.StatusOK || got.Body != string(want) {
		t.Errorf("after healing: %d %.200q, %v, want the file", got.Status, got.Body, err)
	}
}

func (d verifyCase) check(t *testing.T, fake *upstreamtest.Server, url string) {
	t.Helper()
	got, err := systest.Fetch(t, url)
	if d.mayAbort && err != nil {
		if whole := string(fake.Zip("example.com/m", "v1.0.0")); len(got.Body) >= len(whole) {
			t.Errorf("the aborted response contains all %d bytes", len(got.Body))
		}
		return
	}
	if err != nil || got.Status != d.status {
		t.Fatalf("got %d %.200q, %v, want status %d", got.Status, got.Body, err, d.status)
	}
	for _, want := range d.text {
		if !strings.Contains(got.Body, want) {
			t.Errorf("the text %q does not have %q", got.Body, want)
		}
	}
	if strings.Count(got.Body, "\n") != 1 || len(got.Body) > 648 {
		t.Errorf("the text is not one line that the go command shows: %q", got.Body)
	}
	if got, want := got.Header.Get("Cache-Control"), "no-store"; got != want {
		t.Errorf("Cache-Control %q, want %q", got, want)
	}
	if got, want := got.Header.Get("Content-Type"), "text/plain; charset=utf-8"; got != want {
		t.Errorf("Content-Type %q, want %q", got, want)
	}
}

// The private module is served from a file:// upstream. No request to the HTTP upstream or the
// checksum database may contain its name.
func TestPrivateModuleNamesNeverReachPublicHosts(t *testing.T) {
	t.Parallel()
	m := upstreamtest.Module{Path: "corp.example.com/secret", Version: "v1.0.0"}
	fake := upstreamtest.New(t, m, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	upstreamDir := t.TempDir()
	files := map[string][]byte{
		"v1.0.0.info": fake.Info(m.Path, m.Version), "v1.0.0.mod": fake.Mod(m.Path, m.Version), "v1.0.0.zip": fake.Zip(m.Path, m.Version), "list": fake.List(m.Path),
	}
	base := filepath.Join(upstreamDir, filepath.FromSlash(m.Path), "@v")
	if err := os.MkdirAll(base, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(base, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	p := systest.ServeVerifying(t, fake, dir, "--private", "*.example.com", "--upstream", fake.URL+",file://"+upstreamDir)

	for range 2 { // from upstream, then from the cache
		for name, want := range files {
			got, err := systest.Fetch(t, p.URL()+"/"+m.Path+"/@v/"+name)
			if err != nil || got.Status != http.StatusOK || got.Body != string(want) {
				t.Errorf("%s: %d %.80q, %v, want the file from the file:// upstream", name, got.Status, got.Body, err)
			}
			if cc := got.Header.Get("Cache-Control"); !strings.HasPrefix(cc, "private, max-age=") {
				t.Errorf("%s: Cache-Control %q, want private", name, cc)
			}
		}
	}
	for _, test := range []struct {
		target string
		status int
	}{
		{m.Path + "/@v/v1.9.0.zip", http.StatusNotFound},
		{m.Path + "/@v/v1.9.0.info", http.StatusNotFound},
		{m.Path + "/@v/main.info", http.StatusNotFound},
		{m.Path + "/v2/@v/list", http.StatusNotFound},
		{m.Path + "/@latest", http.StatusOK}, // derived from the list, because a directory has no @latest
		{"sumdb/" + systest.SumdbName + "/lookup/" + m.Path + "@v1.0.0", http.StatusForbidden},
	} {
		got, err := systest.Fetch(t, p.URL()+"/"+test.target)
		if err != nil {
			t.Fatal(err)
		}
		if got.Status != test.status {
			t.Errorf("%s: %d %q, want %d", test.target, got.Status, got.Body, test.status)
		}
		if line := `go env -w "GONOSUMDB=*.example.com,$(go env GONOSUMDB)"`; test.status == http.StatusForbidden && !strings.Contains(got.Body, line) {
			t.Errorf("%s: %q, want the line to paste: %s", test.target, got.Body, line)
		}
		if cc := got.Header.Get("Cache-Control"); strings.Contains(cc, "public") {
			t.Errorf("%s: Cache-Control %q lets shared caches store a response about a private module", test.target, cc)
		}
	}
	for _, request := range fake.Requests() {
		if strings.Contains(request, "corp") || strings.Contains(request, "secret") {
			t.Errorf("the HTTP upstream received the private module's name: %s", request)
		}
	}
	if got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/v1.0.0.zip"); err != nil || got.Status != http.StatusOK ||
		!strings.HasPrefix(got.Header.Get("Cache-Control"), "public") || fake.Count("/lookup/example.com/m@v1.0.0") != 1 {
		t.Errorf("public module: %d %v, Cache-Control %q, upstream %q, want it verified and public",
			got.Status, err, got.Header.Get("Cache-Control"), fake.Requests())
	}
}

func TestToolchainZipIsVerifiedWithoutFetchingItsGoMod(t *testing.T) {
	t.Parallel()
	const version = "v0.0.1-go1.99.9.linux-amd64"
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "golang.org/toolchain", Version: version})
	p := systest.ServeVerifying(t, fake, t.TempDir())
	got, err := systest.Fetch(t, p.URL()+"/golang.org/toolchain/@v/"+version+".zip")
	if err != nil || got.Status != http.StatusOK || got.Body != string(fake.Zip("golang.org/toolchain", version)) {
		t.Errorf("got %d %.80q, %v, want the zip", got.Status, got.Body, err)
	}
	if fake.Count("/lookup/golang.org/toolchain@"+version) != 1 || fake.Count(".mod") != 0 {
		t.Errorf("upstream requests %q, want the zip and its checksum", fake.Requests())
	}
}

// A request for a database that is not in --sumdb must fail without an upstream request.
func TestOnlyConfiguredChecksumDatabasesAreProxied(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	host := strings.TrimPrefix(fake.URL, "http://")
	p := systest.ServeVerifying(t, fake, t.TempDir())
	for _, name := range []string{"sum.golang.org", "sum.other.test", host, host + "/direct/" + systest.SumdbName, systest.SumdbName + ".evil.test", systest.SumdbName + "/sub", "SUM.UPSTREAM.TEST", ".", "127.0.0.1"} {
		for _, rest := range []string{"supported", "latest", "lookup/example.com/m@v1.0.0", "tile/8/0/000.p/1"} {
			got, err := systest.Fetch(t, p.URL()+"/sumdb/"+name+"/"+rest)
			if err != nil || got.Status != http.StatusNotFound && got.Status != http.StatusBadRequest {
				t.Errorf("database %s, %s: %d %q, %v, want 404", name, rest, got.Status, got.Body, err)
			}
		}
	}
	if got := fake.Requests(); len(got) != 0 {
		t.Errorf("unknown databases reached upstream: %q", got)
	}
	if got, err := systest.Fetch(t, p.URL()+"/sumdb/"+systest.SumdbName+"/supported"); err != nil || got.Status != http.StatusOK {
		t.Errorf("supported: %d %q, %v, want 200", got.Status, got.Body, err)
	}
	got, err := systest.Fetch(t, p.URL()+"/sumdb/"+systest.SumdbName+"/lookup/example.com/m@v1.0.0")
	if err != nil || got.Status != http.StatusOK || !strings.HasPrefix(got.Body, "0\nexample.com/m v1.0.0 h1:") {
		t.Errorf("lookup: %d %q, %v, want the record", got.Status, got.Body, err)
	}
}

// Like the go command, a node contacts the checksum database directly, not through the upstream
// proxy, if --sumdb includes a URL.
func TestChecksumDatabaseWithAURLIsContactedDirectly(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", fake.SumdbKey()+" "+fake.SumdbURL())
	got, err := systest.Fetch(t, p.URL()+"/"+versionBase+".zip")
	if err != nil || got.Status != http.StatusOK {
		t.Errorf("got %d %q, %v, want the zip", got.Status, got.Body, err)
	}
	if direct := fake.Count("/direct/" + systest.SumdbName + "/lookup/example.com/m@v1.0.0"); direct != 1 {
		t.Errorf("lookups at the database's own address: %d, want 1; all requests: %q", direct, fake.Requests())
	}
}
