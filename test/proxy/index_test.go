package proxy

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// indexEntry is a line of the module index.
type indexEntry struct{ Path, Version, Timestamp string }

// readIndex returns a page of the module index. The token is optional.
func readIndex(t *testing.T, p *harness.Process, token, query string) (all []indexEntry) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL()+"/-/index?"+query, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.SetBasicAuth("any", token)
	}
	resp, err := p.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("the index at %s is %s", p.HTTP, resp.Status)
	}
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		var line indexEntry
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			t.Fatalf("%q: %v", lines.Text(), err)
		}
		all = append(all, line)
	}
	return all
}

// indexReader reads the module index page by page, using each gateway in turn.
type indexReader struct {
	t        *testing.T
	gateways []*harness.Process
	pages    int
	since    string
	seen     map[string]int
}

// read reads the next page and reports whether it had new entries. A page starts by repeating the
// entries with the previous page's last timestamp. These are recognized by path and version,
// because a new entry can have that timestamp too.
func (r *indexReader) read() (more bool) {
	r.pages++
	for _, v := range readIndex(r.t, r.gateways[r.pages%len(r.gateways)], "", "limit=10&since="+url.QueryEscape(r.since)) {
		name := v.Path + "@" + v.Version
		if v.Timestamp == r.since && r.seen[name] > 0 {
			continue
		}
		if v.Timestamp < r.since {
			r.t.Errorf("%v comes after %s", v, r.since)
		}
		r.since, more = v.Timestamp, true
		r.seen[name]++
	}
	return more
}

// The test fetches versions through two gateways. Meanwhile it reads the index in pages of 10
// entries, alternating between the gateways.
func TestIndexHasEachVersionOnceWhileNodesJoinAndDie(t *testing.T) {
	t.Parallel()
	versions := 400
	if !suite.Short() {
		versions = 5000
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2)
	mods := systest.AddModules(t, fake, "m", versions, 1<<10)
	var fetching sync.WaitGroup
	work := make(chan int)
	for range 4 {
		fetching.Go(func() {
			for i := range work {
				if _, err := systest.Digest(t.Context(), gateways[i%2].URL()+"/"+mods[i].Path+"/@v/"+mods[i].Version+".zip"); err != nil {
					t.Errorf("%s: %v", mods[i].Path, err)
				}
			}
		})
	}
	r := &indexReader{t: t, gateways: gateways, seen: map[string]int{}}
	for i := range mods {
		work <- i
		switch i {
		case versions / 5:
			c.StartNode(harness.Spec{Name: "n4"})
		case versions * 2 / 5:
			c.Member("n2").Kill()
		case versions * 3 / 5:
			c.Restart("n2")
		case versions * 4 / 5:
			c.Member("n1").Kill()
		}
		if i%5 == 0 {
			r.read()
		}
	}
	close(work)
	fetching.Wait()
	c.Restart("n1")
	c.Eventually(time.Minute, "all versions are in the index", func(*harness.Process) error {
		for r.read() {
		}
		i := slices.IndexFunc(mods, func(m upstreamtest.Module) bool { return r.seen[m.Path+"@"+m.Version] == 0 })
		if i < 0 {
			return nil
		}
		zip := mods[i].Path + "/@v/v1.0.0.zip"
		holders := c.Holders(zip)
		if len(holders) == 0 { // the only copy was lost with a killed node; fetch it again
			_, _ = systest.Digest(t.Context(), gateways[0].URL()+"/"+zip)
		}
		return fmt.Errorf("%d of %d versions; %s is missing, and is stored on %q", len(r.seen), versions, mods[i].Path, holders)
	})
	for v, n := range r.seen {
		if n != 1 {
			t.Errorf("%s was seen %d times", v, n)
		}
	}
	if all := readIndex(t, gateways[0], "", ""); !slices.IsSortedFunc(all, func(a, b indexEntry) int { return strings.Compare(a.Timestamp, b.Timestamp) }) {
		t.Error("the index is not sorted by time")
	}
}

func TestIndexListsPrivateModulesOnlyIfAnAuthorizedClientRequestsThem(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "tokens")
	text := "anyone - *,!example.com/lib\nci " + systest.PublishToken + " * publish=example.com\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	fake := upstreamtest.New(t)
	mods := systest.AddModules(t, fake, "m", 1, 1<<10)
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--private", "example.com/lib",
		"--archive", "file://"+t.TempDir(), "--auth-file", file)
	wantPublish(t, p, systest.PublishToken, "v1.0.0", "", http.StatusCreated)
	if _, err := systest.Digest(t.Context(), p.URL()+"/"+mods[0].Path+"/@v/"+mods[0].Version+".zip"); err != nil {
		t.Fatal(err)
	}
	public, all := mods[0].Path+"@"+mods[0].Version, "example.com/lib@v1.0.0 "+mods[0].Path+"@"+mods[0].Version
	for _, tt := range []struct{ token, query, want string }{
		{"", "", public},
		{"", "include=private", public},
		{systest.PublishToken, "", public},
		{systest.PublishToken, "include=private", all},
	} {
		systest.Eventually(t, fmt.Sprintf("?%s with token %q has %s", tt.query, tt.token, tt.want), func() bool {
			var got []string
			for _, v := range readIndex(t, p, tt.token, tt.query) {
				got = append(got, v.Path+"@"+v.Version)
			}
			return strings.Join(got, " ") == tt.want
		})
	}
	for _, route := range []string{"/-/index?include=private", "/-/index/private", "/index"} {
		if got, err := systest.Fetch(t, "http://token:revoked@"+p.HTTP+route); got.Status != http.StatusUnauthorized {
			t.Errorf("with a revoked token: status %d, %v", got.Status, err)
		}
	}
}

// pkgsite, the server behind pkg.go.dev, reads a private module that only ringmod has.
func TestPkgsiteShowsAPublishedModule(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("needs pkgsite; run by make test-long")
	}
	binary, err := filepath.Abs("../../.tmp/bin/pkgsite")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(binary); err != nil {
		t.Skip("pkgsite is missing: make tools")
	}
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", upstreamtest.New(t).URL, "--sumdb", "off", "--private", "example.com/lib",
		"--archive", "file://"+t.TempDir(), "--auth-file", systest.TokenFile(t))
	wantPublish(t, p, systest.PublishToken, "v1.0.0", "", http.StatusCreated)
	addr := reserve.Address(t)
	site := exec.CommandContext(t.Context(), binary, "-proxy", "-http", addr)
	site.Env = append(os.Environ(), "GOPROXY="+p.URL(), "GONOSUMDB=*")
	site.Stdout, site.Stderr = t.Output(), t.Output()
	if err := site.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = site.Wait() }()
	defer func() { _ = site.Process.Kill() }()
	systest.Eventually(t, "pkgsite shows the module", func() bool {
		resp, err := http.Get("http://" + addr + "/example.com/lib@v1.0.0")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return resp.StatusCode == http.StatusOK && strings.Contains(string(text), "example.com/lib") && strings.Contains(string(text), "v1.0.0")
	})
}
