package storage

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// rewriteBundle copies a bundle and returns the copy's file name. The change function returns the
// new content of each file, or nil to omit it.
func rewriteBundle(t *testing.T, from string, change func(name string, content []byte) []byte) string {
	t.Helper()
	data, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	in := tar.NewReader(bytes.NewReader(data))
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		if content = change(h.Name, content); content == nil {
			continue
		}
		h.Size = int64(len(content))
		err = w.WriteHeader(h)
		if err == nil {
			_, err = w.Write(content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	to := filepath.Join(t.TempDir(), "bundle.tar")
	if err := os.WriteFile(to, out.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return to
}

// wantCommand runs a ringmod command against p, and checks its exit status and that its output
// contains want.
func wantCommand(t *testing.T, p *harness.Process, status int, want string, args ...string) {
	t.Helper()
	if got, out := p.Command(t.Context(), args...); got != status || !strings.Contains(out, want) {
		t.Errorf("%v: status %d\n%s\nwant status %d and %q", args, got, out, status, want)
	}
}

// The imported modules must reach all replicas, and the go command must be able to verify them.
// Files that contradict the checksum database or lack a checksum proof must be rejected.
func TestBundleIsVerifiedAndImportedIntoAnOfflineCluster(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Pad: 1 << 20},
		upstreamtest.Module{Path: "example.com/b", Version: "v1.0.0"},
		upstreamtest.Module{Path: "example.com/b", Version: "v1.1.0"},
	)
	key := fake.SumdbKey()
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	bundle := filepath.Join(t.TempDir(), "deps.tar")
	wantCommand(t, outside, 0, "8 files of 2 module versions: 8 packed", "export", "-o", bundle, "example.com/a@v1.0.0", "example.com/b@v1.0.0")
	more := filepath.Join(t.TempDir(), "more.tar")
	wantCommand(t, outside, 0, "4 packed", "export", "--sumdb", key, "-o", more, "--since", bundle, "example.com/b@v1.1.0", "example.com/b@v1.0.0")
	wantCommand(t, outside, 1, "could not be packed", "export", "--sumdb", key, "-o", more+"x", "example.com/none@v1.0.0")
	if _, err := os.Stat(more + "x"); err == nil {
		t.Error("an incomplete bundle was written")
	}

	inside := harness.NewCluster(t, "--upstream", "off", "--offline", "--sumdb", key, "--log-level", "error")
	n1 := inside.StartNode(harness.Spec{Name: "n1"})
	inside.StartNode(harness.Spec{Name: "n2"})
	gateway := inside.StartGateway(harness.Spec{Name: "g1"})
	inside.WaitConverged()

	bad := rewriteBundle(t, bundle, func(name string, content []byte) []byte {
		if name == "example.com/a/@v/v1.0.0.zip" {
			return fake.Zip("example.com/b", "v1.0.0")
		}
		if strings.Contains(name, "/lookup/example.com/b") {
			return nil
		}
		return content
	})
	wantCommand(t, n1, 1, "example.com/a/@v/v1.0.0.zip: ", "import", bad)
	wantCommand(t, n1, 1, "cannot be verified yet: example.com/b@v1.0.0.", "import", bad)
	for _, name := range []string{"example.com/a/@v/v1.0.0.zip", "example.com/b/@v/v1.0.0.zip", "example.com/b/@v/v1.0.0.mod"} {
		if holders := inside.Holders(name); len(holders) > 0 {
			t.Errorf("%s is stored at %v", name, holders)
		}
	}
	data, err := os.ReadFile(bundle)
	if err != nil {
		t.Fatal(err)
	}
	short := filepath.Join(t.TempDir(), "short.tar")
	if err := os.WriteFile(short, data[:len(data)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	wantCommand(t, n1, 1, "truncated", "import", short)
	wantCommand(t, n1, 1, "not a tar archive", "import", os.Args[0])
	wantCommand(t, n1, 2, "no such file", "import", bundle+"x")

	wantCommand(t, n1, 0, " 0 failed", "import", bundle)
	wantCommand(t, n1, 0, " 0 failed", "import", more, bundle)
	g := harness.NewGo(t, "GOPROXY="+gateway.URL(), "GOSUMDB="+key)
	g.Write("go.mod", "module example.com/main\n\ngo 1.21\n\nrequire (\n\texample.com/a v1.0.0\n\texample.com/b v1.1.0\n)\n")
	g.Must("mod", "download", "all")
	for _, name := range []string{"example.com/a/@v/v1.0.0.zip", "example.com/b/@v/v1.1.0.mod"} {
		inside.Eventually(systest.Timeout, name+" is on both nodes", func(*harness.Process) error {
			if got := inside.Holders(name); len(got) != 2 {
				return errors.New(strings.Join(got, " "))
			}
			return nil
		})
	}
}

// An incremental bundle may precede the bundle that it is based on. Bundles without
// checksum proofs, or with proofs from another database, fail with an error that suggests a fix.
func TestBundlesInOneImportCommandCanBeInAnyOrder(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0"}, upstreamtest.Module{Path: "example.com/b", Version: "v1.0.0"},
	)
	key := fake.SumdbKey()
	// Add both records to the checksum database before the exporting process looks them up, so that
	// their proofs use the same signed tree.
	early := systest.ServeVerifying(t, fake, t.TempDir())
	wantCommand(t, early, 0, "", "warm", "example.com/a@v1.0.0", "example.com/b@v1.0.0")
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	dir := t.TempDir()
	first, second, bare := filepath.Join(dir, "first.tar"), filepath.Join(dir, "second.tar"), filepath.Join(dir, "bare.tar")
	inside := func() *harness.Process {
		return harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--sumdb", key, "--log-level", "error")
	}
	one, two, three := inside(), inside(), inside()
	other := harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--log-level", "error") // verifies with sum.golang.org
	wantCommand(t, outside, 0, "", "export", "-o", first, "example.com/a@v1.0.0")
	wantCommand(t, outside, 0, "", "export", "-o", second, "--since", first, "example.com/a@v1.0.0", "example.com/b@v1.0.0")
	wantCommand(t, outside, 0, "", "export", "-o", bare, "--sumdb", "off", "example.com/b@v1.0.0")

	wantCommand(t, one, 0, "3 stored", "import", second)
	wantCommand(t, one, 0, "3 stored", "import", first)
	wantCommand(t, one, 0, "0 stored (0B), 6 already present", "import", second, first)
	wantCommand(t, two, 0, "6 stored", "import", second, first)
	wantCommand(t, three, 1, "--private", "import", bare)
	wantCommand(t, three, 0, " 0 failed", "import", bare, second, first)
	wantCommand(t, other, 1, "them again with --sumdb", "import", first)
	wantCommand(t, other, 1, " 0 already present, 5 failed", "import", first)
}

// The bundle must include modules that are imported only by the tests of dependencies, because
// go.sum lists them. Entries of go.sum that upstream no longer has are skipped.
func TestGoModTidyWorksOfflineFromABundle(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Files: map[string]string{
			"go.mod": "module example.com/a\n\ngo 1.21\n\nrequire example.com/tested v1.0.0\n", "a.go": "package a\n",
			"a_test.go": "package a\n\nimport _ \"example.com/tested\"\n",
		}},
		upstreamtest.Module{Path: "example.com/tested", Version: "v1.0.0", Files: map[string]string{"t.go": "package tested\n"}},
	)
	key := fake.SumdbKey()
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	g := harness.NewGo(t, "GOPROXY="+outside.URL(), "GOSUMDB="+key)
	g.Write("main.go", "package main\n\nimport _ \"example.com/a\"\n\nfunc main() {}\n")
	g.Write("go.mod", "module example.com/main\n\ngo 1.21\n\nrequire example.com/a v1.0.0\n")
	g.Must("mod", "tidy")
	sums, err := os.ReadFile(filepath.Join(g.Dir, "go.sum"))
	if err != nil {
		t.Fatal(err)
	}
	g.Write("go.sum", string(sums)+"example.com/vanished v1.0.0 h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n")
	bundle := filepath.Join(t.TempDir(), "deps.tar")
	status, out, stderr := harness.Run(t, nil, "export", "--addr", outside.GRPC, "-o", bundle, filepath.Join(g.Dir, "go.mod"))
	if status != 0 || !strings.Contains(out, "example.com/vanished/@v/v1.0.0.zip: ") || !strings.Contains(out, " 0 failed, 4 skipped") {
		t.Fatalf("status %d\n%s%s", status, out, stderr)
	}

	inside := harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--sumdb", key, "--log-level", "error")
	wantCommand(t, inside, 0, "", "import", bundle)
	offlineGo := harness.NewGo(t, "GOPROXY="+inside.URL(), "GOSUMDB="+key)
	for _, name := range []string{"main.go", "go.mod"} {
		data, err := os.ReadFile(filepath.Join(g.Dir, name))
		if err != nil {
			t.Fatal(err)
		}
		offlineGo.Write(name, string(data))
	}
	offlineGo.Must("mod", "tidy")
	if got, err := os.ReadFile(filepath.Join(offlineGo.Dir, "go.sum")); err != nil || string(got) != string(sums) {
		t.Errorf("go.sum is\n%s%v\nand was\n%s", got, err, sums)
	}
}

// Exporting a private module requires --with-private. No checksum database covers it, so the
// importing cluster must treat it as private too.
func TestPrivateModuleIsImportedOnlyByClustersThatTreatItAsPrivate(t *testing.T) {
	t.Parallel()
	module := upstreamtest.Module{Path: "example.com/secret", Version: "v1.0.0"}
	fake := upstreamtest.New(t, module)
	cluster := func(flags ...string) (*harness.Cluster, *harness.Process) {
		c := harness.NewCluster(t, append([]string{"--upstream", "off", "--offline", "--sumdb", fake.SumdbKey(), "--log-level", "error"}, flags...)...)
		n1 := c.StartNode(harness.Spec{Name: "n1"})
		c.WaitConverged()
		return c, n1
	}
	outside, n1 := cluster("--private", "example.com/secret")
	outside.Place(fake, module)
	_, withPrivate := cluster("--private", "example.com/*")
	_, withoutPrivate := cluster()
	bundle := filepath.Join(t.TempDir(), "private.tar")
	wantCommand(t, n1, 1, "use --with-private", "export", "-o", bundle, "example.com/secret@v1.0.0")
	wantCommand(t, n1, 0, "3 packed", "export", "--with-private", "-o", bundle, "example.com/secret@v1.0.0")
	wantCommand(t, withPrivate, 0, " 0 failed", "import", bundle)
	wantCommand(t, withoutPrivate, 1, "3 failed", "import", bundle)
}

func TestExportRefusesAModuleThatIsPrivateOnAnyNode(t *testing.T) {
	t.Parallel()
	module := upstreamtest.Module{Path: "example.com/secret", Version: "v1.0.0"}
	fake := upstreamtest.New(t, module)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error")
	n1 := c.StartNode(harness.Spec{Name: "n1"})
	c.WaitConverged()
	bundle := filepath.Join(t.TempDir(), "private.tar")
	wantCommand(t, n1, 0, "3 packed", "export", "-o", bundle, "example.com/secret@v1.0.0")
	c.StartNode(harness.Spec{Name: "n2", Region: "other", Flags: []string{"--private", "example.com/secret"}})
	c.WaitConverged()
	systest.Eventually(t, "n1 to learn the pattern", func() bool {
		_, out, _ := harness.Run(t, nil, "list", "--addr", n1.GRPC, "--json", "example.com/secret")
		return strings.Contains(strings.ReplaceAll(out, " ", ""), `"private":true`)
	})
	wantCommand(t, n1, 1, "3 failed", "export", "-o", bundle, "example.com/secret@v1.0.0")
}

func TestExportFailsIfNoNodeKnowsThePrivatePatterns(t *testing.T) {
	t.Parallel()
	module := upstreamtest.Module{Path: "example.com/secret", Version: "v1.0.0"}
	c := harness.NewCluster(t, "--offline", "--sumdb", "off", "--log-level", "error")
	n1 := c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--private", "example.com/secret"}})
	n2 := c.StartNode(harness.Spec{Name: "n2"})
	c.WaitConverged()
	c.Place(upstreamtest.New(t, module), module)
	n1.Kill()
	n2.Kill()
	if err := os.Remove(filepath.Join(c.DataDir("n2"), "index.db")); err != nil {
		t.Fatal(err)
	}
	n2 = c.Restart("n2")
	bundle := filepath.Join(t.TempDir(), "private.tar")
	wantCommand(t, n2, 1, "--with-private", "export", "-o", bundle, "example.com/secret@v1.0.0")
	wantCommand(t, n2, 0, "3 packed", "export", "--with-private", "-o", bundle, "example.com/secret@v1.0.0")
}
