package sim

import (
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// offlineWorld is a cluster without an upstream, seen through its first gateway.
type offlineWorld struct {
	*statusWorld

	prefix string // "" or "cached-only/"
}

// Each module has these versions. The nested module has only the files of a module graph.
var offlineVersions = []string{"v1.0.0", "v1.1.0"}

const offlineModules = 10

func offlinePath(i int) string { return fmt.Sprint("corp.test/team/m", i) }

func (w offlineWorld) start(nodes ...int) {
	bundles, err := upstream.New(upstream.Config{})
	w.must(err)
	w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
		w.configureMember(p, o, m)
		o.Private, m.Upstream = "corp.test", airGappedSource{importSource{offlineSource{p.source}, bundles, nil}}
	}
	w.startCluster(nodes...)
	for i := range offlineModules {
		for _, version := range offlineVersions {
			w.importVersion(module.Version{Path: offlinePath(i), Version: version}, target.Mod, target.Zip, target.Info)
			w.importVersion(module.Version{Path: offlinePath(i) + "/nested", Version: version}, target.Mod, target.Info)
		}
	}
	time.Sleep(3 * time.Minute)
}

// importVersion imports a version with the package pkg/sub through a random node.
func (w offlineWorld) importVersion(m module.Version, kinds ...target.Kind) {
	var zipped bytes.Buffer
	z := zip.NewWriter(&zipped)
	_, err := z.Create(m.String() + "/pkg/sub/a.go")
	w.must(err)
	w.must(z.Close())
	files := map[target.Kind][]byte{
		target.Info: fmt.Appendf(nil, `{"Version":%q}`, m.Version), target.Mod: fmt.Appendf(nil, "module %s\n", m.Path), target.Zip: zipped.Bytes(),
	}
	if n := importFiles(w.t.Context(), w.admin(w.anyOf(w.members(ring.Node))), m, files, kinds); n != len(kinds) {
		w.t.Fatalf("%s: imported %d files, want %d", m, n, len(kinds))
	}
}

// want requests a path and checks that its status is one of the given ones.
func (w offlineWorld) want(path string, statuses ...int) (served bool, body string) {
	w.t.Helper()
	gw := w.members(ring.Gateway)[0]
	status, data, detail := w.requestAs("", gw.host, w.clients.client(gw), http.MethodGet, w.prefix+path, nil)
	if !slices.Contains(statuses, status) {
		w.t.Errorf("%s: got %d %s, want one of %v", w.prefix+path, status, detail, statuses)
	}
	return status == http.StatusOK, string(data)
}

// checkModule checks the responses for a module, and returns how many of its versions can be downloaded.
func (w offlineWorld) checkModule(path string) int {
	const ok, missing, unavailable = http.StatusOK, http.StatusNotFound, http.StatusServiceUnavailable
	var reachable []string
	for _, v := range offlineVersions {
		w.want(path+"/nested/@v/"+v+".info", ok, unavailable)
		w.want(path+"/nested/@v/"+v+".mod", ok, unavailable)
		want := unavailable
		if served, _ := w.want(path+"/@v/"+v+".zip", ok, unavailable); served {
			want, reachable = ok, append(reachable, v)
			w.want(path+"/pkg/@v/"+v+".info", missing) // the go command gives up on a package after any other error
			w.want(path+"/pkg/sub/@v/"+v+".info", missing)
			w.want(path+"/pkg/sub/@v/"+v+".mod", missing)
		}
		w.want(path+"/@v/"+v+".info", want)
		w.want(path+"/@v/"+v+".mod", want)
	}
	for _, file := range []string{"@v/list", "@latest", "@v/v1.info", "@v/main.info"} {
		w.want(path+"/pkg/"+file, missing)
	}
	offered := offlineVersions
	if w.prefix != "" {
		offered = reachable
	}
	listed, latest := unavailable, unavailable
	if len(offered) > 0 {
		if listed = ok; slices.Contains(reachable, offered[len(offered)-1]) {
			latest = ok
		}
	}
	if served, body := w.want(path+"/@v/list", listed); served && !slices.Equal(strings.Fields(body), offered) {
		w.t.Errorf("%s lists %q, want %q", w.prefix+path, body, offered)
	}
	for _, file := range []string{"/@latest", "/@v/v1.info"} {
		if served, body := w.want(path+file, latest); served && target.VersionOf([]byte(body)) != offered[len(offered)-1] {
			w.t.Errorf("%s selects %s among %q", w.prefix+path+file, body, offered)
		}
	}
	return len(reachable)
}

func TestSeedsReportNoMissWhileAllReplicasAreUnreachable(t *testing.T) {
	t.Parallel()
	eachSeed(t, 6, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(s *statusWorld) {
			w := offlineWorld{statusWorld: s}
			w.start([][]int{{4}, {2, 2}}[seed%2]...)
			bundles, gateways := w.importBundles(), w.members(ring.Gateway)
			w.checkProofs(gateways[len(gateways)-1], bundles, false)
			if len(gateways) == 1 { // empty its memory
				w.kill(gateways[0])
				w.repair()
			}
			nodes := w.members(ring.Node)
			for _, n := range nodes[2:] {
				switch seed % 3 {
				case 0:
					w.kill(n)
				case 1:
					w.freeze(n)
				default:
					w.addCut(cut{from: []*machine{n}, to: []*machine{nodes[0], nodes[1], w.members(ring.Gateway)[0]}, both: true, kind: membertest.All})
				}
			}
			for i := range offlineModules { // the first requests precede the detection of the failure
				for _, w.prefix = range []string{"cached-only/", ""} {
					w.checkModule(offlinePath(i))
				}
			}
			w.checkProofs(gateways[0], bundles, true)
		})
	})
}

func TestMissIsConclusiveWhileOneReplicaResponds(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(3)
		w.kill(w.members(ring.Node)[0])
		for i := range offlineModules {
			for _, w.prefix = range []string{"cached-only/", ""} {
				if n := w.checkModule(offlinePath(i)); n != len(offlineVersions) {
					t.Errorf("%d versions of %s are served, want all", n, offlinePath(i))
				}
				for _, file := range []string{"v1.2.0.info", "v1.2.0.mod", "v1.2.0.zip", "main.info"} {
					w.want(offlinePath(i)+"/@v/"+file, http.StatusNotFound)
				}
			}
		}
	})
}

func TestEmptiedReplicaDoesNotSpeakForOneThatIsDown(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(3)
		nodes := w.members(ring.Node)
		w.kill(nodes[1])
		w.kill(nodes[2])
		w.wipe(nodes[2])
		w.restart(nodes[2])
		for i := range offlineModules { // the first requests precede the detection of the failure
			for _, w.prefix = range []string{"cached-only/", ""} {
				for _, file := range []string{"@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip", "@v/list", "@latest", "nested/@v/v1.0.0.info", "nested/@v/v1.0.0.mod"} {
					w.want(offlinePath(i)+"/"+file, http.StatusOK, http.StatusServiceUnavailable)
				}
			}
		}
	})
}

func TestBranchIsNotMissingWhileItsReplicasAreDown(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(1, 1)
		w.loseRegion(false)
		for _, w.prefix = range []string{"cached-only/", ""} {
			w.want(offlinePath(0)+"/@v/main.info", http.StatusServiceUnavailable)
		}
	})
}

func TestModuleThatIsPrivateOnOneNodeIsNotMissingOnTheOthers(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		bundles, err := upstream.New(upstream.Config{})
		w.must(err)
		first := true
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			w.configureMember(p, o, m)
			o.Private, m.Upstream = "", importSource{offlineSource{p.source}, bundles, nil}
			if o.Node && first {
				first, o.Private = false, "corp.test"
			}
		}
		w.startCluster(3, 2)
		for i := range offlineModules {
			m := module.Version{Path: offlinePath(i), Version: "v1.0.0"}
			kinds := []target.Kind{target.Mod, target.Zip}
			if n := w.importVariant(w.t.Context(), w.admin(w.members(ring.Node)[0]), m, 0, kinds); n != len(kinds) {
				w.t.Fatalf("%s: imported %d files, want %d", m, n, len(kinds))
			}
		}
		time.Sleep(time.Minute)
		for i := range offlineModules {
			for _, file := range []string{"v1.0.0.mod", "v1.0.0.zip"} {
				w.want(offlinePath(i)+"/@v/"+file, http.StatusOK)
			}
			w.want(offlinePath(i)+"/pkg/@v/v1.0.0.info", http.StatusNotFound)
		}
	})
}

// export packs the version that declares retractions without its zip, so the module index does not name it.
func TestSeedsSelectNoRetractedVersionWhileItsRetractionIsUnreachable(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(s *statusWorld) {
			w := offlineWorld{statusWorld: s}
			w.start([][]int{{3}, {2, 2}}[seed%2]...)
			nodes := w.members(ring.Node)
			for i := range offlineModules {
				m := module.Version{Path: offlinePath(i), Version: fmt.Sprint("v1.2.", w.rand.IntN(100))}
				files := map[target.Kind][]byte{target.Mod: fmt.Appendf(nil, "module %s\nretract v1.1.0\n", m.Path)}
				if importFiles(w.t.Context(), w.admin(w.anyOf(nodes)), m, files, []target.Kind{target.Mod}) != 1 {
					w.t.Fatalf("%s was not imported", m)
				}
			}
			check := func(statuses ...int) {
				w.t.Helper()
				for i := range offlineModules {
					for _, file := range []string{"/@latest", "/@v/list", "/@v/v1.info"} {
						if served, body := w.want(offlinePath(i)+file, statuses...); served && strings.Contains(body, "v1.1.0") {
							w.t.Errorf("%s offers a retracted version: %s", offlinePath(i)+file, body)
						}
					}
				}
			}
			time.Sleep(time.Minute)
			last, partner := nodes[len(nodes)-1], nodes[len(nodes)-2]
			w.kill(last)
			check(http.StatusOK)
			w.kill(partner)
			if seed%4 >= 2 {
				w.kill(nodes[0])
				w.wipe(partner)
				w.restart(nodes[0])
				w.restart(partner)
			}
			for range 2 { // before and after the failure is detected
				time.Sleep(2 * time.Second)
				check(http.StatusOK, http.StatusServiceUnavailable)
				time.Sleep(time.Minute)
			}
		})
	})
}
