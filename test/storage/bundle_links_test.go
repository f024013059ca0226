package storage

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/sumdbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// airGap is an upstream with a growing checksum database. Each bundle has one of its modules.
type airGap struct {
	t       *testing.T
	log     *sumdbtest.Log
	server  *httptest.Server // of log
	online  []string         // the flags of an exporting member
	modules []module.Version
}

func newAirGap(t *testing.T) *airGap {
	t.Helper()
	fake, g := upstreamtest.New(t), &airGap{t: t}
	for _, m := range systest.AddModules(t, fake, "lib", 6, 100) {
		g.modules = append(g.modules, module.Version{Path: m.Path, Version: m.Version})
	}
	g.log = sumdbtest.New("sum.test", func(path, version string) ([]byte, error) {
		zip, zipErr := upstreamtest.HashZip(fake.Zip(path, version))
		mod, modErr := upstreamtest.HashMod(fake.Mod(path, version))
		return fmt.Appendf(nil, "%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", path, version, zip, mod), errors.Join(zipErr, modErr)
	})
	g.log.Grow(70_000)
	g.server = httptest.NewServer(sumdb.NewServer(g.log))
	t.Cleanup(g.server.Close)
	g.online = []string{"--upstream", fake.URL, "--sumdb", g.log.Key + " " + g.server.URL, "--log-level", "error"}
	return g
}

func (g *airGap) outside() *harness.Process {
	return harness.Serve(g.t, append([]string{"--data-dir", g.t.TempDir()}, g.online...)...)
}

func (g *airGap) inside(n int) (members []*harness.Process) {
	c := harness.NewCluster(g.t, "--offline", "--sumdb", g.log.Key, "--log-level", "error")
	for i := range n {
		members = append(members, c.StartServe(harness.Spec{Name: fmt.Sprint("n", i)}))
	}
	c.WaitConverged()
	return members
}

// export writes a bundle of module i, after which the database grows by several tiles.
func (g *airGap) export(p *harness.Process, i int, flags ...string) string {
	g.t.Helper()
	bundle := filepath.Join(g.t.TempDir(), "deps.tar")
	wantCommand(g.t, p, 0, "", append([]string{"export", "-o", bundle, g.modules[i].String()}, flags...)...)
	g.log.Grow(3000)
	return bundle
}

// verify checks that a client with the tree head of any of the modules can verify any other.
func (g *airGap) verify(p *harness.Process, modules ...int) {
	g.t.Helper()
	read := func(path string) ([]byte, error) {
		status, body, err := systest.Get(p, "sumdb/sum.test"+path)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("%s: status %d", path, status)
		}
		return []byte(body), err
	}
	for _, a := range modules {
		for _, b := range modules {
			if err := sumdbtest.Verify(g.log.Key, nil, read, g.modules[a], g.modules[b]); err != nil {
				g.t.Fatalf("after %s: %v", g.modules[a], err)
			}
		}
	}
}

func TestBundlesImportInAnyOrderWhileTheDatabaseGrows(t *testing.T) {
	t.Parallel()
	for _, incremental := range []bool{false, true} {
		t.Run(fmt.Sprint("incremental=", incremental), func(t *testing.T) {
			t.Parallel()
			g := newAirGap(t)
			c := harness.NewCluster(t, g.online...)
			nodes := []*harness.Process{c.StartNode(harness.Spec{Name: "n1"}), c.StartNode(harness.Spec{Name: "n2"})}
			c.WaitConverged()
			var bundles, since []string
			for i, growth := range []int64{0, 0, 1 << 16, 1 << 24, 0} {
				if i == 1 { // the record of the last bundle has an old tree head
					wantCommand(t, nodes[0], 0, "", "warm", g.modules[4].String())
					g.log.Grow(1000)
				}
				if i == 3 {
					nodes[0].Kill()
					nodes[1].Kill()
					nodes = []*harness.Process{c.Restart("n1"), c.Restart("n2")}
					c.WaitConverged()
				}
				g.log.Grow(growth)
				bundles = append(bundles, g.export(nodes[i%2], i, since...))
				if incremental {
					since = []string{"--since", bundles[i]}
				}
			}
			for n, order := range [][]int{{0, 1, 2, 3, 4}, {4, 3, 2, 1, 0}, {0, 3}, {4, 2}, {2, 4, 0, 3}} {
				inside := g.inside([]int{1, 1, 1, 1, 3}[n])
				for step, i := range order {
					wantCommand(t, inside[step%len(inside)], 0, "", "import", bundles[i])
					g.verify(inside[0], order[:step+1]...)
				}
			}
		})
	}
}

func TestRestoredClusterLinksItsEarlierBundles(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	lost, backup := g.outside(), filepath.Join(t.TempDir(), "backup")
	first := g.export(lost, 0)
	wantCommand(t, lost, 0, "", "backup", backup)
	restored, inside := g.outside(), g.inside(1)[0]
	wantCommand(t, restored, 0, "", "restore", backup)
	wantCommand(t, inside, 0, "", "import", first)
	wantCommand(t, inside, 0, "", "import", g.export(restored, 1))
	g.verify(inside, 0, 1)
}

func TestSinceLinksTheBundleOfAnotherCluster(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	first, inside := g.export(g.outside(), 0), g.inside(1)[0]
	wantCommand(t, inside, 0, "", "import", g.export(g.outside(), 1, "--since", first))
	wantCommand(t, inside, 0, "", "import", first)
	g.verify(inside, 0, 1)
}

// The second import goes to a node that has not seen the first.
func TestImportWithoutALinkPrintsAnExportCommandThatSuppliesIt(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	bundles := []string{g.export(g.outside(), 0), g.export(g.outside(), 1)}
	for range 2 {
		inside := g.inside(2)
		wantCommand(t, inside[0], 0, "", "import", bundles[0])
		status, out := inside[1].Command(t.Context(), "import", bundles[1])
		command := regexp.MustCompile(`(?m)ringmod (export .*)$`).FindStringSubmatch(out)
		if status != 1 || command == nil {
			t.Fatalf("got status %d, want 1 and an export command\n%s", status, out)
		}
		link := filepath.Join(t.TempDir(), "link.tar")
		wantCommand(t, g.outside(), 0, "", append(strings.Fields(command[1]), "-o", link)...)
		wantCommand(t, inside[1], 0, "", "import", link, bundles[1])
		g.verify(inside[0], 0, 1)
		slices.Reverse(bundles)
	}
	outside, link := g.outside(), filepath.Join(t.TempDir(), "link.tar")
	wantCommand(t, outside, 1, "", "export", "-o", link, "--link", "999999999")
	wantCommand(t, outside, 2, "", "export", "-o", link, "--link", "-1")
	wantCommand(t, outside, 2, "", "export", "-o", link, "--link", "5", "--sumdb", "off")
}

func TestLinkedBundleOfAForkedDatabaseIsRejected(t *testing.T) {
	t.Parallel()
	g, fork := newAirGap(t), newAirGap(t)
	fork.log.Grow(3000)
	forked, inside := fork.export(fork.outside(), 1, "--link", "70001"), g.inside(2)
	wantCommand(t, inside[0], 0, "", "import", g.export(g.outside(), 0))
	for _, p := range inside {
		wantCommand(t, p, 1, "", "import", forked)
		if status, _, _ := systest.Get(p, g.modules[1].Path+"/@v/"+g.modules[1].Version+".zip"); status == http.StatusOK {
			t.Error("the module of the fork is served")
		}
		g.verify(p, 0)
	}
}

func TestOnlineNodeFetchesTheLinkToAnOlderBundle(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	bundle, online := g.export(g.outside(), 0), g.outside()
	wantCommand(t, online, 0, "", "warm", g.modules[1].String())
	wantCommand(t, online, 0, "", "import", bundle)
}

func TestCachedModulesAreExportedWithLinksWhileTheDatabaseIsDown(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	outside, inside := g.outside(), g.inside(1)[0]
	wantCommand(t, inside, 0, "", "import", g.export(outside, 0))
	wantCommand(t, outside, 0, "", "warm", g.modules[1].String())
	g.server.Close()
	wantCommand(t, inside, 0, "", "import", g.export(outside, 1))
	g.verify(inside, 0, 1)
}

func TestIncrementalBundleWithoutFilesIsANoOp(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	outside := g.outside()
	empty := g.export(outside, 0, "--since", g.export(outside, 0))
	rewriteBundle(t, empty, func(name string, _ []byte) []byte {
		t.Errorf("the bundle has %s", name)
		return nil
	})
	wantCommand(t, g.inside(1)[0], 0, "", "import", empty)
	g.export(outside, 1, "--since", empty)
}

func TestClientWithATreeFromOutsideIsToldARemedyThatWorks(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		newer, link bool
		nodes       int
	}{{"older, forget", false, false, 1}, {"older, link", false, true, 2}, {"newer, forget", true, false, 2}, {"newer, link", true, true, 1}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			g, gopath := newAirGap(t), t.TempDir()
			exporter, members := g.outside(), g.inside(test.nodes)
			inside := members[len(members)-1]
			env := func(p *harness.Process) []string {
				return []string{"GOPROXY=" + p.URL(), "GOSUMDB=" + g.log.Key, "GOPATH=" + gopath, "GOMODCACHE=" + filepath.Join(gopath, "mod"), "GOFLAGS=-modcacherw"}
			}
			steps := []func(){
				func() { harness.NewGo(t, env(g.outside())...).Must("mod", "download", g.modules[0].String()) },
				func() { g.log.Grow(200_000) },
				func() { wantCommand(t, members[0], 0, "", "import", g.export(exporter, 1)) },
			}
			if test.newer {
				slices.Reverse(steps)
			}
			for _, step := range steps {
				step()
			}
			client := harness.NewGo(t, env(inside)...)
			if out, err := client.Run("mod", "download", g.modules[1].String()); err == nil || !strings.Contains(out, "pkg/sumdb") {
				t.Fatalf("go mod download: %v\n%s", err, out)
			}
			status, out, _ := harness.Run(t, env(inside), "doctor")
			size := regexp.MustCompile(`--link (\d+)`).FindStringSubmatch(out)
			if status != 1 || size == nil {
				t.Fatalf("doctor: status %d\n%s", status, out)
			}
			if test.link {
				link := filepath.Join(t.TempDir(), "link.tar")
				wantCommand(t, exporter, 0, "", "export", "-o", link, "--link", size[1])
				wantCommand(t, members[0], 0, "", "import", link)
			} else {
				for _, dir := range []string{"pkg/sumdb/sum.test", "mod/cache/download/sumdb/sum.test"} {
					dir = filepath.Join(gopath, dir)
					if err := os.RemoveAll(dir); err != nil || !strings.Contains(out, dir) {
						t.Fatalf("removing %s: %v\n%s", dir, err, out)
					}
				}
			}
			client.Must("mod", "download", g.modules[1].String())
			if status, out, _ := harness.Run(t, env(inside), "doctor"); status != 0 || strings.Contains(out, "checksum tree") {
				t.Errorf("doctor after the remedy: status %d\n%s", status, out)
			}
		})
	}
}
