package proxy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	popularZip = "example.com/lib/@v/v1.0.0.zip"

	lateToken   = "late-Zk3uVq8w-xyz"
	ciTokenLine = "ci " + systest.PublishToken + " * publish=example.com admin\n"
)

// popularTest serves popularZip through a gateway that has no spool, so that a Cache-Status of
// "memory" proves that a response came from --zip-memory.
type popularTest struct {
	*harness.Cluster

	t             *testing.T
	fake          *upstreamtest.Server
	front, node   *harness.Process
	rules, tokens string // file names
	tmp           string // the gateway's temporary directory, which exists only during an upload
}

func newPopularTest(t *testing.T, separate bool) *popularTest {
	t.Helper()
	fake, dir := upstreamtest.New(t), t.TempDir()
	x := &popularTest{
		Cluster: harness.NewCluster(t), t: t, fake: fake,
		rules: filepath.Join(dir, "rules.yaml"), tokens: filepath.Join(dir, "tokens"), tmp: filepath.Join(dir, "tmp"),
	}
	replaceFile(t, x.rules, "rules: []\n")
	replaceFile(t, x.tokens, ciTokenLine+"anyone - *\nlate "+lateToken+" *\n")
	nodeFlags := []string{"--upstream", fake.URL, "--archive", "file://" + t.TempDir()}
	front := harness.Spec{Name: "front", Env: []string{"TMPDIR=" + x.tmp}, Flags: []string{"--zip-memory", "8MiB", "--rules", x.rules, "--auth-file", x.tokens}}
	if separate {
		x.node = x.StartNode(harness.Spec{Name: "n1", Flags: nodeFlags})
		front.Flags = append(front.Flags, "--upstream", "off")
		x.front = x.StartGateway(front)
	} else {
		front.Flags = append(front.Flags, nodeFlags...)
		x.front = x.StartServe(front)
		x.node = x.front
	}
	x.WaitConverged()
	return x
}

func (x *popularTest) get(name, token string) systest.Response {
	x.t.Helper()
	credentials := ""
	if token != "" {
		credentials = "any:" + token + "@"
	}
	got, err := systest.Fetch(x.t, "http://"+credentials+x.front.HTTP+"/"+name)
	if err != nil {
		x.t.Fatal(err)
	}
	return got
}

func isFromMemory(r systest.Response) bool {
	return r.Header.Get("Cache-Status") == "ringmod; hit; detail=memory"
}

// load requests the zip until it comes from memory. Any successful response must be want.
func (x *popularTest) load(want []byte) (last systest.Response) {
	x.t.Helper()
	systest.Eventually(x.t, "the zip to be served from memory", func() bool {
		if last = x.get(popularZip, ""); last.Status == http.StatusOK && last.Body != string(want) {
			x.t.Fatalf("got wrong content with Cache-Status %s", last.Header.Get("Cache-Status"))
		}
		return last.Status == http.StatusOK && isFromMemory(last)
	})
	return last
}

// publish publishes the zip with the given text, once the gateway accepts it, and returns the zip.
func (x *popularTest) publish(text string) []byte {
	x.t.Helper()
	if err := os.Mkdir(x.tmp, 0o700); err != nil {
		x.t.Fatal(err)
	}
	defer os.RemoveAll(x.tmp)
	zip := zipOf(x.t, "v1.0.0", text, make([]byte, 300<<10))
	systest.Within(x.t, systest.Timeout, "the version to be published", func() error {
		if status, body := putZip(x.t, x.front, systest.PublishToken, "v1.0.0", bytes.NewReader(zip), int64(len(zip))); status != http.StatusCreated {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
	return zip
}

func (x *popularTest) awaitStatus(token string, want int) {
	x.t.Helper()
	systest.Eventually(x.t, fmt.Sprint("status ", want), func() bool { return x.get(popularZip, token).Status == want })
}

func (x *popularTest) admin(args ...string) {
	x.t.Helper()
	if status, out := x.node.Command(x.t.Context(), args...); status != 0 {
		x.t.Fatalf("%q exited with status %d: %s", args, status, out)
	}
}

// readers returns the names of the tokens in the download records.
func (x *popularTest) readers() (names []string) {
	x.t.Helper()
	var uses struct {
		Readers []struct{ Reader struct{ Name string } }
	}
	got := x.get("-/api/v1/uses?module=example.com/lib", systest.PublishToken)
	if err := json.Unmarshal([]byte(got.Body), &uses); err != nil {
		x.t.Fatalf("%v: %d %s", err, got.Status, got.Body)
	}
	for _, r := range uses.Readers {
		names = append(names, r.Reader.Name)
	}
	return names
}

func TestRecordsTokensRulesAndPurgesApplyToAZipInMemory(t *testing.T) {
	t.Parallel()
	for name, separate := range map[string]bool{"serve": false, "gateway": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newPopularTest(t, separate)
			x.load(x.publish("first"))

			if !isFromMemory(x.get(popularZip, lateToken)) {
				t.Fatal("the zip is no longer in memory")
			}
			replaceFile(t, x.tokens, ciTokenLine)
			replaceFile(t, x.rules, "rules:\n  - modules: example.com\n    deny: Leaks credentials.\n")
			x.awaitStatus(lateToken, http.StatusUnauthorized)
			x.awaitStatus(systest.PublishToken, http.StatusForbidden)
			replaceFile(t, x.tokens, ciTokenLine+"anyone - *\n")
			replaceFile(t, x.rules, "rules: []\n")
			systest.Eventually(t, "a record of the download from memory", func() bool { return slices.Contains(x.readers(), "late") })
			x.awaitStatus("", http.StatusOK)
			if !isFromMemory(x.get(popularZip, "")) {
				t.Fatal("the zip is no longer in memory")
			}

			x.admin("purge", "example.com/lib@v1.0.0", "--yes")
			x.awaitStatus("", http.StatusGone)
			systest.Eventually(t, "the memory to be released", func() bool { return x.front.Metric("ringmod_http_zip_memory_bytes") == 0 })
			x.admin("purge", "example.com/lib@v1.0.0", "--lift")
			x.load(x.publish("second"))
		})
	}
}

// addLib adds example.com/lib to an upstream, and returns its zip.
func addLib(fake *upstreamtest.Server) []byte {
	fake.Add(upstreamtest.Module{Path: "example.com/lib", Version: "v1.0.0", Pad: 300 << 10, Files: map[string]string{"lib.go": "package lib\n"}})
	return fake.Zip("example.com/lib", "v1.0.0")
}

func TestBuildSucceedsFromMemoryWithoutNodesAndNewPrivatePatternsStillApply(t *testing.T) {
	t.Parallel()
	x := newPopularTest(t, true)
	zip := addLib(x.fake)
	build := func() {
		g := harness.NewGo(t, "GOPROXY="+x.front.URL(), "GOSUMDB=off")
		g.Write("go.mod", "module example.com/main\n\ngo 1.21\n\nrequire example.com/lib v1.0.0\n")
		g.Write("main.go", "package app\n\nimport _ \"example.com/lib\"\n")
		g.Must("build", "-mod=mod", ".")
	}
	build()
	if got := x.load(zip).Header.Get("Cache-Control"); !strings.HasPrefix(got, "public") {
		t.Errorf("Cache-Control is %q, want public", got)
	}
	x.node.Kill()
	build()

	x.Restart("n1", "--private", "example.com", "--private-upstream", x.fake.URL)
	systest.Eventually(t, "the zip to be private", func() bool {
		return strings.HasPrefix(x.get(popularZip, "").Header.Get("Cache-Control"), "private")
	})
	if got := x.load(zip).Header.Get("Cache-Control"); !strings.HasPrefix(got, "private") {
		t.Errorf("Cache-Control is %q from memory, want private", got)
	}
}

// A node evicts and lists zips by their last use, so it must learn of downloads from a gateway's memory.
func TestNodeSeesTheUseOfAZipInMemory(t *testing.T) {
	if suite.Short() {
		t.Skip("waits for a minute; gateway/hotzip covers this in virtual time; run by make test-long")
	}
	t.Parallel()
	x := newPopularTest(t, true)
	x.load(addLib(x.fake))
	time.Sleep(30 * time.Second) // prefetches have ended by now, and the lookup is not yet due
	before := x.node.Metric("ringmod_node_answers_total")
	systest.EventuallyWithin(t, 2*time.Minute, "a request to the node", func() bool {
		if !isFromMemory(x.get(popularZip, "")) {
			t.Fatal("the zip is no longer in memory")
		}
		return x.node.Metric("ringmod_node_answers_total") > before
	})
}
