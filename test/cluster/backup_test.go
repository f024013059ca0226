package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/dirhash"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The steps are those of docs/operate/backup.md.
func TestBackupRestoresAClusterThatLostEveryDataDirectory(t *testing.T) {
	t.Parallel()
	const lib, leaked = "corp.example/lib@v1.0.0", "example.com/leaked0/@v/v1.0.0.zip"
	fake, dir := upstreamtest.New(t), t.TempDir()
	systest.AddModules(t, fake, "leaked", 1, 1<<10)
	in := func(name string) string { return filepath.Join(dir, name) }
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(errors.Join(os.Mkdir(in("archive"), 0o700), os.Mkdir(in("lib"), 0o700),
		os.WriteFile(in("lib/go.mod"), []byte("module corp.example/lib\n"), 0o600),
		os.WriteFile(in("rules"), []byte("rules:\n- modules: corp.example\n  min-age: 7d\n"), 0o600)))
	var node, gateway *harness.Process
	start := func(archive string) *harness.Cluster {
		c := harness.NewCluster(t, "--upstream", fake.URL, "--cluster", "backup", "--private", "corp.example", "--rules", in("rules"))
		for _, name := range []string{"n1", "n2", "n3"} {
			node = c.StartNode(harness.Spec{Name: name, Flags: []string{"--archive", "file://" + in(archive), "--private-upstream", "off"}})
		}
		gateway = c.StartGateway(harness.Spec{Name: "g1"})
		c.WaitConverged()
		return c
	}
	admin := func(want int, args ...string) {
		t.Helper()
		if status, text := node.Command(t.Context(), args...); status != want {
			t.Fatalf("%q: exit status %d, want %d: %s", args, status, want, text)
		}
	}
	download := func() {
		harness.NewGo(t, "GOPROXY="+gateway.URL(), "GONOSUMDB=corp.example").Must("mod", "download", lib)
	}
	users := func() (users string) {
		systest.Within(t, systest.Timeout, "a complete answer", func() error {
			status, out, text := harness.Run(t, []string{"GOPROXY=" + gateway.URL()}, "uses", "corp.example/lib")
			if users = regexp.MustCompile(`.*anonymous.*v1.0.0.*`).FindString(out); status != 0 || users == "" {
				return fmt.Errorf("exit status %d: %s%s", status, out, text)
			}
			return nil
		})
		return users
	}

	c := start("archive")
	admin(0, "publish", in("lib"), lib)
	h1, err := dirhash.HashDir(in("lib"), lib, dirhash.Hash1)
	check(err)
	_, err = ringmodv1.NewAgeServiceClient(node.Conn()).ImportAges(t.Context(), &ringmodv1.ImportAgesRequest{Evidence: &ringmodv1.AgeEvidence{
		Sightings: []*ringmodv1.Sighting{{Module: "corp.example/lib", Version: "v1.0.0", H1: h1, Time: timestamppb.New(time.Now().AddDate(0, -1, 0))}},
	}})
	check(err)
	download()
	before := users()
	admin(0, "purge", "example.com/leaked0@v1.0.0", "--reason", "leaked")
	admin(0, "purge", "corp.example/lib@v1.1.0")
	admin(0, "backup", in("state"))
	admin(0, "restore", in("state"))
	users() // a cluster that has lost nothing gets no gap
	admin(0, "purge", "corp.example/lib@v1.1.0", "--lift")
	admin(0, "publish", in("lib"), "corp.example/lib@v1.1.0")
	check(os.CopyFS(in("restored"), os.DirFS(in("archive"))))
	c.Member("n1").Kill()
	admin(1, "backup", in("state")) // keeps the file
	admin(0, "backup", in("partial"), "--partial")
	for _, p := range c.Running() {
		p.Kill()
	}
	check(errors.Join(os.RemoveAll(c.DataDir("")), os.RemoveAll(in("archive")), os.Truncate(in("partial"), 100)))

	start("restored")
	admin(1, "backup", in("state")) // as a scheduled job would
	admin(1, "backup", in("rules"))
	admin(1, "restore", in("partial"))
	admin(0, "restore", in("state"))
	admin(0, "restore", in("state"))
	if status, out, text := harness.Run(t, []string{"GOPROXY=" + gateway.URL()}, "uses", "example.com/leaked0"); status != 1 {
		t.Errorf("uses exits with status %d, although downloads after the backup are unknown: %s%s", status, out, text)
	}
	admin(0, "forget", "--lost-downloads")
	if after := users(); after != before {
		t.Errorf("the users are %q, want %q", after, before)
	}
	download()
	check(checkPurged(gateway, "leaked", leaked))
	admin(0, "purge", "corp.example/lib@v1.1.0", "--lift")
	_, err = os.Stat(in("restored/corp.example/lib/@v/v1.1.0.zip"))
	check(err)
	admin(0, "backup", in("state"))

	node = harness.NewCluster(t, "--upstream", fake.URL).StartNode(harness.Spec{Name: "other"})
	node.WaitReady(systest.Timeout)
	admin(1, "restore", in("state"))
	admin(0, "restore", in("state"), "--force")
}

func TestPublishIsRefusedIfOnlyTheRecordOfOtherContentRemains(t *testing.T) {
	t.Parallel()
	const lib = "corp.example/lib@v1.0.0"
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	var node *harness.Process
	start := func() {
		c := harness.NewCluster(t, "--upstream", "off", "--sumdb", "off", "--cluster", "backup", "--private", "corp.example")
		node = c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--archive", "file://" + t.TempDir()}})
		c.WaitConverged()
	}
	admin := func(want int, args ...string) {
		t.Helper()
		if status, text := node.Command(t.Context(), args...); status != want {
			t.Fatalf("%q: exit status %d, want %d: %s", args, status, want, text)
		}
	}
	publish := func(want int, comment string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module corp.example/lib // "+comment+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		admin(want, "publish", dir, lib)
	}
	start()
	publish(0, "first")
	admin(0, "warm", lib)
	admin(0, "backup", state)

	start()
	admin(0, "restore", state)
	publish(1, "second")
	publish(0, "first")
}

func TestImportAfterARestoreStoresAVersionOfWhichOnlyTheZipWasCached(t *testing.T) {
	t.Parallel()
	const zip = "example.com/lone0/@v/v1.0.0.zip"
	fake, state := upstreamtest.New(t), filepath.Join(t.TempDir(), "state")
	systest.AddModules(t, fake, "lone", 1, 1<<10)
	start := func(upstream string) (*harness.Cluster, *harness.Process) {
		c := harness.NewCluster(t, "--upstream", upstream, "--sumdb", "off", "--cluster", "backup")
		node := c.StartNode(harness.Spec{Name: "n1"})
		c.StartGateway(harness.Spec{Name: "g1"})
		c.WaitConverged()
		return c, node
	}
	admin := func(node *harness.Process, args ...string) {
		t.Helper()
		if status, text := node.Command(t.Context(), args...); status != 0 {
			t.Fatalf("%q: exit status %d: %s", args, status, text)
		}
	}
	download := func(c *harness.Cluster, name string) {
		t.Helper()
		if status, text, err := systest.Get(c.Member("g1"), name); status != http.StatusOK {
			t.Fatalf("%s: status %d, %v: %s", name, status, err, text)
		}
	}
	lost, node := start(fake.URL)
	download(lost, zip)
	admin(node, "backup", state)

	restored, node := start("off")
	admin(node, "restore", state)
	admin(node, "import", filepath.Join(lost.DataDir("n1"), "objects"))
	download(restored, zip)
	download(restored, "example.com/lone0/@v/v1.0.0.mod")
}

func TestImportSkipsPurgedVersionsAndSucceeds(t *testing.T) {
	t.Parallel()
	const purged, kept = "example.com/saved0", "example.com/saved1"
	fake, bundle := upstreamtest.New(t), filepath.Join(t.TempDir(), "bundle.tar")
	systest.AddModules(t, fake, "saved", 2, 1<<10)
	admin := func(c *harness.Cluster, args ...string) string {
		t.Helper()
		status, out, errOut := harness.Run(t, nil, append(args, "--addr", c.Member("n1").GRPC)...)
		if status != 0 {
			t.Fatalf("%q: exit status %d: %s%s", args, status, out, errOut)
		}
		return out
	}
	lost, _ := systest.StartCluster(t, fake, 1, 0, "--sumdb", fake.SumdbKey())
	admin(lost, "export", purged+"@v1.0.0", kept+"@v1.0.0", "--output", bundle)
	lost.Member("n1").Stop()

	for _, saved := range []string{filepath.Join(lost.DataDir("n1"), "objects"), bundle} {
		rebuilt, gateways := systest.StartCluster(t, fake, 1, 1, "--sumdb", fake.SumdbKey(), "--upstream", "off")
		admin(rebuilt, "purge", purged+"@v1.0.0")
		results := make(map[string]string)
		for line := range strings.Lines(admin(rebuilt, "import", "--json", saved)) {
			var file struct{ Target, Result string }
			if err := json.Unmarshal([]byte(line), &file); err != nil {
				t.Fatal(err)
			}
			results[file.Target] = file.Result
		}
		for _, want := range []struct {
			module, result string
			status         int
		}{{purged, "left out", http.StatusGone}, {kept, "stored", http.StatusOK}} {
			zip := want.module + "/@v/v1.0.0.zip"
			if status, _, err := systest.Get(gateways[0], zip); status != want.status || results[zip] != want.result {
				t.Errorf("%s: got %q and status %d, %v, want %+v", saved, results[zip], status, err, want)
			}
		}
	}
}
