package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// wantImport runs "ringmod import" for dir. It checks the exit status, and
// that the output contains each of the given strings.
func wantImport(t *testing.T, node *harness.Process, dir string, status int, wants ...string) {
	t.Helper()
	wantImportEnv(t, nil, node, dir, status, wants...)
}

func wantImportEnv(t *testing.T, env []string, node *harness.Process, dir string, status int, wants ...string) {
	t.Helper()
	got, out, stderr := harness.Run(t, env, "import", "--addr", node.GRPC, dir)
	for _, want := range wants {
		if !strings.Contains(out+stderr, want) {
			t.Errorf("import %s lacks %q", dir, want)
		}
	}
	if got != status || t.Failed() {
		t.Errorf("import %s: status %d, want %d\n%s%s", dir, got, status, out, stderr)
	}
}

// getBody returns the body of a gateway's response for name.
func getBody(t *testing.T, gateway *harness.Process, name string) string {
	t.Helper()
	got, err := systest.Fetch(t, gateway.URL()+"/"+name)
	if err != nil {
		t.Fatal(err)
	}
	return got.Body
}

// replaceFile replaces a file of a module cache, or removes it if content is nil.
func replaceFile(t *testing.T, name string, content []byte) {
	t.Helper()
	err := os.Remove(name)
	if err == nil && content != nil {
		err = os.WriteFile(name, content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// importModules returns modules that cover the special cases of an import: uppercase letters,
// +incompatible, superseded versions and a private module.
func importModules() []upstreamtest.Module {
	return []upstreamtest.Module{
		{Path: "example.com/a", Version: "v1.0.0"},
		{Path: "example.com/a", Version: "v1.1.0", Pad: 1 << 20, Files: map[string]string{
			"go.mod": "module example.com/a\n\ngo 1.16\n\nrequire example.com/old v1.0.0\n", "a.go": "package a\n",
		}},
		{Path: "example.com/old", Version: "v1.0.0"},
		{Path: "example.com/old", Version: "v1.2.0"},
		{Path: "example.com/Big/Lib", Version: "v1.0.0-RC1"},
		{Path: "example.com/plus", Version: "v2.0.0+incompatible"},
		{Path: "example.com/secret", Version: "v1.0.0"},
	}
}

const importGoMod = `module example.com/main

go 1.16

require (
	example.com/Big/Lib v1.0.0-RC1
	example.com/a v1.1.0
	example.com/old v1.2.0
	example.com/plus v2.0.0+incompatible
	example.com/secret v1.0.0
)
`

// A module cache is imported into three nodes. Valid files must reach their replicas, and corrupt
// ones must be reported. Lists and @latest must include the versions that upstream has since lost.
// Afterwards, the go command must be able to download and verify the modules offline.
func TestClusterServesAnImportedModuleCacheOffline(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, importModules()...)
	outside := harness.NewGo(t, "GOPROXY="+fake.URL, "GOSUMDB="+fake.SumdbKey(), "GONOSUMDB=example.com/secret")
	outside.Write("go.mod", importGoMod)
	outside.Must("mod", "download", "-x", "all")
	outside.Must("mod", "download", "example.com/a@v1.0.0")
	fake.Remove("example.com/a", "v1.1.0")
	fake.Remove("example.com/Big/Lib", "v1.0.0-RC1")

	flags := []string{"--sumdb", fake.SumdbKey(), "--private", "example.com/secret", "--log-level", "error"}
	nodeFlags := []string{"--private-upstream", "off"}
	c := harness.NewCluster(t, append(flags, "--upstream", fake.URL)...)
	n1 := c.StartNode(harness.Spec{Name: "n1", Flags: nodeFlags})
	c.StartNode(harness.Spec{Name: "n2", Flags: nodeFlags})
	c.StartNode(harness.Spec{Name: "n3", Flags: nodeFlags})
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	if got := getBody(t, gateway, "example.com/a/@v/list"); got != "v1.0.0\n" {
		t.Errorf("upstream lists %q", got)
	}

	download := filepath.Join(outside.ModCache, "cache", "download", "example.com")
	secret := filepath.Join(download, "secret", "@v", "v1.0.0.ziphash")
	hash, err := os.ReadFile(secret)
	if err != nil {
		t.Fatal(err)
	}
	old := filepath.Join(download, "old", "@v", "v1.2.0.zip")
	replaceFile(t, secret, []byte("h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="))
	replaceFile(t, old, fake.Zip("example.com/old", "v1.2.0")[:100])
	replaceFile(t, filepath.Join(download, "!big", "!lib", "@v", "v1.0.0-!r!c1.info"), nil)
	wantImport(t, n1, outside.ModCache, 1, "its hash file says h1:47DEQ", "example.com/old/@v/v1.2.0.zip: ", "fetched from upstream instead", " 2 failed")
	if log := n1.Log(); strings.Contains(log, "checksum_mismatch") {
		t.Errorf("a corrupt imported file was logged as a checksum mismatch:\n%s", log)
	}
	replaceFile(t, secret, hash)
	wantImport(t, n1, download, 0, " 2 stored", " 0 failed")
	wantImport(t, n1, filepath.Join(download, "a"), 0, " 0 stored")

	for _, name := range []string{"example.com/a/@v/v1.1.0.zip", "example.com/!big/!lib/@v/v1.0.0-!r!c1.info", "example.com/secret/@v/v1.0.0.zip"} {
		c.Eventually(systest.Timeout, name+" is on its replicas", func(*harness.Process) error {
			holders := c.Holders(name)
			for _, id := range c.Replicas("default", name) {
				if !strings.Contains(strings.Join(holders, " "), id) {
					return errors.New(strings.Join(holders, " "))
				}
			}
			return nil
		})
	}
	for name, want := range map[string]string{
		"example.com/a/@v/list": "v1.0.0\nv1.1.0\n", "example.com/a/@latest": string(removedVersionInfo(t, download)), "example.com/!big/!lib/@v/list": "v1.0.0-RC1\n",
	} {
		c.Eventually(systest.Timeout, name+" includes the versions deleted upstream", func(*harness.Process) error {
			if got := getBody(t, gateway, name); got != want {
				return errors.New(got)
			}
			return nil
		})
	}
	for _, id := range []string{"n1", "n2", "n3"} {
		c.Member(id).Stop()
		c.Restart(id, "--offline")
	}
	c.WaitConverged()
	wantAllDownloadable(t, fake, gateway)
}

// removedVersionInfo returns the module cache's .info file for example.com/a@v1.1.0, which the test
// removes from upstream.
func removedVersionInfo(t *testing.T, download string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(download, "a", "@v", "v1.1.0.info"))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// wantAllDownloadable checks that a go command can download the requirements of importGoMod, and
// verify all but the private module.
func wantAllDownloadable(t *testing.T, fake *upstreamtest.Server, gateway *harness.Process) {
	t.Helper()
	g := harness.NewGo(t, "GOPROXY="+gateway.URL(), "GOSUMDB="+fake.SumdbKey(), "GONOSUMDB=example.com/secret")
	g.Write("go.mod", importGoMod)
	g.Must("mod", "download", "all")
	if got := g.Must("list", "-m", "-versions", "example.com/a"); got != "example.com/a v1.0.0 v1.1.0\n" {
		t.Errorf("go list -m -versions: %q", got)
	}
}

// checkMigration imports another proxy's storage directory into a node, kills the node and restarts
// it offline. Everything that the import reported as stored must survive the kill, including the
// checksum records.
func checkMigration(t *testing.T, fake *upstreamtest.Server, store string, env ...string) {
	t.Helper()
	dir := t.TempDir()
	node := systest.ServeVerifying(t, fake, dir, "--private", "example.com/secret", "--private-upstream", "off")
	wantImportEnv(t, env, node, store, 0, " 0 failed")
	node.Kill()
	node = harness.Serve(t, "--data-dir", dir, "--offline", "--sumdb", fake.SumdbKey(), "--private", "example.com/secret", "--log-level", "error")
	wantImportEnv(t, env, node, store, 0, " 0 stored")
	wantAllDownloadable(t, fake, node)
}

// writeStore writes the files of importModules to a new directory and returns it. The name function
// returns the relative path of each file, or "" to omit it.
func writeStore(t *testing.T, fake *upstreamtest.Server, name func(m upstreamtest.Module, kind string) string) string {
	t.Helper()
	top := t.TempDir()
	for _, m := range importModules() {
		for kind, data := range map[string][]byte{
			".info": fake.Info(m.Path, m.Version), ".mod": fake.Mod(m.Path, m.Version), ".zip": fake.Zip(m.Path, m.Version),
		} {
			to := name(m, kind)
			if to == "" {
				continue
			}
			to = filepath.Join(top, filepath.FromSlash(to))
			if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, data, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
	}
	return top
}

// The cases cover the documented storage layout of Athens and several variations of the GOPROXY
// layout.
func TestImportAcceptsTheStorageLayoutsOfOtherProxies(t *testing.T) {
	t.Parallel()
	for store, name := range map[string]func(m upstreamtest.Module, kind string) string{
		"Athens": func(m upstreamtest.Module, kind string) string {
			return m.Path + "/" + m.Version + "/" + map[string]string{".info": m.Version + ".info", ".mod": "go.mod", ".zip": "source.zip"}[kind]
		},
		"bucket with unescaped uppercase letters": func(m upstreamtest.Module, kind string) string {
			return "proxy/cache/" + m.Path + "/@v/" + m.Version + kind
		},
		"names converted to lowercase": func(m upstreamtest.Module, kind string) string {
			return strings.ToLower(m.Path + "/@v/" + m.Version + kind)
		},
		"two repositories in one directory": func(m upstreamtest.Module, kind string) string {
			return map[bool]string{true: "go-local/", false: "go-remote-cache/"}[m.Version == "v1.0.0"] + m.Path + "/@v/" + m.Version + kind
		},
		"only zips": func(m upstreamtest.Module, kind string) string {
			if kind != ".zip" {
				return ""
			}
			return m.Path + "/@v/" + m.Version + kind
		},
	} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, importModules()...)
			checkMigration(t, fake, writeStore(t, fake, name))
		})
	}
}

// The node must fetch the checksum proofs from the checksum database instead of using the corrupt
// ones, and must not report that database as faulty.
func TestImportSucceedsDespiteCorruptProofsInTheModuleCache(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, importModules()...)
	outside := harness.NewGo(t, "GOPROXY="+fake.URL, "GOSUMDB="+fake.SumdbKey(), "GONOSUMDB=example.com/secret")
	outside.Write("go.mod", importGoMod)
	outside.Must("mod", "download", "all")
	damaged := 0
	err := filepath.WalkDir(filepath.Join(outside.ModCache, "cache", "download", "sumdb"), func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		data, err := os.ReadFile(name)
		if err == nil {
			data[len(data)/2] ^= 1
			damaged++
			replaceFile(t, name, data)
		}
		return err
	})
	if err != nil || damaged == 0 {
		t.Fatal(damaged, err)
	}
	node := systest.ServeVerifying(t, fake, t.TempDir(), "--private", "example.com/secret", "--private-upstream", "off")
	wantImport(t, node, outside.ModCache, 0, " 0 failed")
	if status, out := node.Command(t.Context(), "status"); status != 0 || strings.Contains(out, "(sumdb-") {
		t.Errorf("status %d:\n%s", status, out)
	}
}

// The store is written by a real github.com/goproxy/goproxy server.
func TestRealGoproxyStoreIsImported(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("the go command may have to fetch the program; run by make e2e")
	}
	binary := filepath.Join(t.TempDir(), "goproxy")
	if out, err := exec.Command("go", "build", "-C", "../bench/goproxy", "-o", binary, "github.com/goproxy/goproxy/cmd/goproxy").CombinedOutput(); err != nil {
		t.Fatalf("building goproxy: %v\n%s", err, out)
	}
	fake := upstreamtest.New(t, importModules()...)
	store, addr := t.TempDir(), reserve.Address(t)
	cmd := exec.CommandContext(t.Context(), binary, "server", "--address", addr, "--cacher-dir", store, "--temp-dir", t.TempDir())
	cmd.Env = append(os.Environ(), "GOPROXY="+fake.URL, "GOSUMDB=off", "GOPRIVATE=", "GONOPROXY=", "GONOSUMDB=")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	systest.Eventually(t, "goproxy listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	g := harness.NewGo(t, "GOPROXY=http://"+addr, "GOSUMDB=off")
	g.Write("go.mod", importGoMod)
	g.Must("mod", "download", "all")
	g.Must("mod", "download", "example.com/a@v1.0.0")
	checkMigration(t, fake, store)
}

// Three nodes import different versions of one module that upstream no longer has. The list must
// contain all of them.
func TestConcurrentImportsLoseNoVersion(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error")
	var nodes []*harness.Process
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes = append(nodes, c.StartNode(harness.Spec{Name: name}))
	}
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	const perNode = 5
	var importing sync.WaitGroup
	var want []string
	for n, node := range nodes {
		dir := t.TempDir()
		for i := range perNode {
			m := upstreamtest.Module{Path: "example.com/lib", Version: fmt.Sprintf("v1.%d.%d", n, i)}
			want = append(want, m.Version)
			fake.Add(m)
			for name, data := range harness.Files(fake, m) {
				file := filepath.Join(dir, filepath.FromSlash(name))
				if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o777), os.WriteFile(file, data, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			fake.Remove(m.Path, m.Version)
		}
		importing.Go(func() { wantImport(t, node, dir, 0, " 15 stored", " 0 failed") })
	}
	importing.Wait()
	all := strings.Join(want, "\n") + "\n"
	c.Eventually(systest.Timeout, "the list has all versions", func(*harness.Process) error {
		if status, out := nodes[0].Command(t.Context(), "refresh", "example.com/lib"); status != 0 { // without a refresh, the gateway caches the list for a minute
			return errors.New(out)
		}
		if got := getBody(t, gateway, "example.com/lib/@v/list"); sortVersions(got) != all {
			return fmt.Errorf("it has\n%s", got)
		}
		return nil
	})
}

// sortVersions returns a version list in semantic version order.
func sortVersions(list string) string {
	versions := strings.Fields(list)
	semver.Sort(versions)
	return strings.Join(append(versions, ""), "\n")
}
