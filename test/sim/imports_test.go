package sim

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// privateContent returns one of several contents of m.
func privateContent(m module.Version, variant int) map[target.Kind][]byte {
	goMod := fmt.Appendf(nil, "module %s // %d\n", m.Path, variant)
	var zipped bytes.Buffer
	z := zip.NewWriter(&zipped)
	f, _ := z.Create(m.String() + "/go.mod") // writes to memory do not fail
	_, _ = f.Write(goMod)
	_ = z.Close()

	return map[target.Kind][]byte{target.Mod: goMod, target.Zip: zipped.Bytes()}
}

// importVariant imports files of a private version, whose content depends on variant. It returns those that the node acknowledged.
func (w *World) importVariant(ctx context.Context, node ringmodv1.AdminServiceClient, m module.Version, variant int, kinds []target.Kind) (stored int) {
	return importFiles(ctx, node, m, privateContent(m, variant), kinds)
}

func importFiles(ctx context.Context, node ringmodv1.AdminServiceClient, m module.Version, files map[target.Kind][]byte, kinds []target.Kind) (stored int) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	stream, err := node.Import(ctx)
	if err != nil {
		return 0
	}
	for _, kind := range kinds {
		t, _ := target.ForVersion(m, kind)
		_ = stream.Send(&ringmodv1.ImportRequest{Target: t.String(), Data: files[kind], Last: true})
	}
	_ = stream.CloseSend()
	for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
		if resp.GetError() == nil {
			stored++
		}
	}
	return stored
}

// The test checks the invariants I1 and I2 of the package documentation.
func TestSeedsSatisfyTheImportInvariant(t *testing.T) {
	t.Parallel()
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			w.allowImports(nil)
			w.startCluster([][]int{{3}, {4}, {1, 1}, {2, 2}, {1, 1, 1}, {3, 2}}[w.rand.IntN(6)]...)
			for i := range 5 {
				event := []func(module.Version){w.importTwice, w.importDuringAFault, w.importTwice, w.importAcrossACut, w.importDuringAFault}[i]
				event(module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: versionOf(i)})
				w.cuts = nil
				w.applyCuts()
				w.repair()
				time.Sleep(detectionTime)
			}
		})
	})
}

func (w *statusWorld) importTwice(m module.Version) {
	var running sync.WaitGroup
	var stored [2]int
	start := func(variant int, at *machine) {
		node, kinds := w.admin(at), [][]target.Kind{{target.Mod}, {target.Zip}, {target.Mod, target.Zip}}[w.rand.IntN(3)]
		w.logEvent("%s imports %v of %s, variant %d", at.id, kinds, m, variant)
		running.Go(func() { stored[variant] = w.importVariant(w.t.Context(), node, m, variant, kinds) })
	}
	start(0, w.anyOf(w.members(ring.Node)))
	second := w.anyOf(w.members(ring.Node))
	if w.rand.IntN(3) > 0 {
		running.Wait()
		time.Sleep([]time.Duration{0, 10 * time.Second}[w.rand.IntN(2)])
		cutOff := func(n *machine) {
			w.addCut(cut{from: []*machine{second}, to: []*machine{n}, both: true, kind: membertest.All})
		}
		for _, n := range w.members(ring.Node) {
			if n != second && w.rand.IntN(3) > 0 {
				kind := w.rand.IntN(3)
				w.logEvent("%s is %s", n.id, []string{"killed", "frozen", "cut off"}[kind])
				[]func(*machine){w.kill, w.freeze, cutOff}[kind](n)
			}
		}
		time.Sleep([]time.Duration{0, detectionTime}[w.rand.IntN(2)])
	}
	start(1, second)
	if running.Wait(); (stored[0] > 0) == (stored[1] > 0) {
		w.t.Fatalf("the two contents of %s have %v acknowledged files, want those of exactly one", m, stored)
	}
}

var modAndZip = []target.Kind{target.Mod, target.Zip}

// disable makes a node unreachable from the others.
func (w *statusWorld) disable(n *machine) {
	others := slices.DeleteFunc(w.members(ring.Node), func(m *machine) bool { return m == n })
	cutOff := func(n *machine) { w.addCut(cut{from: others, to: []*machine{n}, both: true, kind: membertest.All}) }
	kind := w.rand.IntN(3)
	w.logEvent("%s is %s", n.id, []string{"killed", "frozen", "cut off"}[kind])
	[]func(*machine){w.kill, w.freeze, cutOff}[kind](n)
}

// importDuringAFault imports m while some nodes are down. The importing node then fails, and one that was down gets other content.
func (w *statusWorld) importDuringAFault(m module.Version) {
	nodes := w.members(ring.Node)
	w.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	first, down := nodes[0], nodes[1:2+w.rand.IntN((len(nodes)+1)/2)]
	for _, n := range down {
		w.disable(n)
	}
	time.Sleep([]time.Duration{0, detectionTime}[w.rand.IntN(2)])
	want := 0
	if 2*len(down) < len(nodes) {
		want = len(modAndZip)
	}
	w.logEvent("%s imports %s", first.id, m)
	if got := w.importVariant(w.t.Context(), w.admin(first), m, 0, modAndZip); got != want {
		w.t.Fatalf("I2: %s acknowledged %d files while %s are down, want %d", first.id, got, ids(down), want)
	}
	if want == 0 {
		return
	}
	w.kill(first)
	w.cuts = nil
	w.applyCuts()
	if w.rand.IntN(3) == 0 {
		w.logEvent("%s is emptied", down[0].id)
		if w.thaw(down[0]); down[0].running != nil {
			w.kill(down[0])
		}
		w.wipe(down[0])
	}
	for _, n := range down {
		if w.thaw(n); n.running == nil {
			w.restart(n)
		}
	}
	time.Sleep([]time.Duration{time.Second, time.Minute}[w.rand.IntN(2)])
	if got := w.importVariant(w.t.Context(), w.admin(down[0]), m, 1, modAndZip); got > 0 {
		w.t.Fatalf("I1: %s acknowledged %d files of a second content of %s", down[0].id, got, m)
	}
}

// importAcrossACut imports two contents of m concurrently on two nodes that reach all nodes except each other.
func (w *statusWorld) importAcrossACut(m module.Version) {
	nodes := w.members(ring.Node)
	w.addCut(cut{from: nodes[:1], to: nodes[1:2], both: true, kind: membertest.All})
	var running sync.WaitGroup
	var stored [2]int
	for i := range stored {
		node, kinds := w.admin(nodes[i]), [][]target.Kind{{target.Mod}, {target.Zip}, modAndZip}[w.rand.IntN(3)]
		w.logEvent("%s imports %v of %s across a cut", nodes[i].id, kinds, m)
		running.Go(func() { stored[i] = w.importVariant(w.t.Context(), node, m, i, kinds) })
	}
	if running.Wait(); stored[0] > 0 && stored[1] > 0 {
		w.t.Fatalf("I1: the two contents of %s have %v acknowledged files", m, stored)
	}
}

func TestImportSucceedsImmediatelyAfterALostNodeIsForgotten(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.allowImports(nil)
		w.startCluster(2)
		n1, m := w.machines["n1"], module.Version{Path: "corp.test/m", Version: "v1.0.0"}
		w.kill(w.machines["n2"])
		time.Sleep(detectionTime)
		if got := w.importVariant(w.t.Context(), w.admin(n1), m, 0, modAndZip); got != 0 {
			t.Errorf("one of two nodes acknowledged %d files", got)
		}
		w.must(w.forgetAt(n1, "n2"))
		if got := w.importVariant(w.t.Context(), w.admin(n1), m, 1, modAndZip); got != len(modAndZip) {
			t.Errorf("the remaining node acknowledged %d files", got)
		}
	})
}

// importSource adds the files of imports to a member's upstream.
type importSource struct {
	daemon.Upstream

	bundles *upstream.Client
	tagged  *atomic.Int32 // the variant of private versions that upstream has; nil if it has none
}

func (s importSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if o.Import != nil {
		return s.bundles.Fetch(ctx, t, v, o)
	}
	if s.tagged != nil && strings.HasPrefix(t.Path, "corp.test/") {
		if data := privateContent(t.Module(), int(s.tagged.Load()))[t.Kind]; data != nil {
			return &upstream.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: "origin"}, nil
		}
	}
	return s.Upstream.Fetch(ctx, t, v, o)
}

func (w *statusWorld) allowImports(tagged *atomic.Int32) {
	bundles, err := upstream.New(upstream.Config{})
	w.must(err)
	w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
		w.configureMember(p, o, m)
		o.Private, m.Upstream = "corp.test", importSource{m.Upstream, bundles, tagged}
	}
}

// variantsAt returns the variants of the .mod and the zip that a node serves, or -1 for a failure.
func (w *statusWorld) variantsAt(node *machine, m module.Version) (variants [2]int) {
	for i, kind := range []target.Kind{target.Mod, target.Zip} {
		t, _ := target.ForVersion(m, kind)
		var data []byte
		obj, err := wire.Get(w.t.Context(), w.conn(node), cacheapi.Request{Target: t}, wire.Options{})
		if err == nil {
			data, err = io.ReadAll(obj.Body)
			_ = obj.Body.Close()
		}
		if cacheapi.ReasonOf(err).Absent() {
			w.t.Errorf("%s: %v", t, err)
		}
		variants[i] = slices.IndexFunc([]int{0, 1}, func(v int) bool { return err == nil && bytes.Equal(data, privateContent(m, v)[kind]) })
	}
	return variants
}

// A tag moves while the only region with the original is down. If that region had no time to tell the other, they converge afterwards.
func TestSeedsKeepOneContentAcrossRegions(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			var tagged atomic.Int32
			w.allowImports(&tagged)
			size := 1 + w.rand.IntN(3)
			w.startCluster(size, size)
			nodes, told := w.members(ring.Node), seed%2 == 0
			near, far := nodes[0], nodes[len(nodes)-1]
			kept := module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: "v1.0.0"}
			moved := module.Version{Path: kept.Path, Version: "v1.1.0"}
			for _, m := range []module.Version{kept, moved} {
				w.importVariant(w.t.Context(), w.admin(far), m, 0, []target.Kind{target.Mod, target.Zip})
			}
			if told {
				time.Sleep(5 * time.Second)
			}
			for _, n := range nodes[size:] {
				[]func(*machine){w.kill, w.freeze}[w.rand.IntN(2)](n)
			}
			if w.rand.IntN(2) == 0 {
				w.kill(near)
				w.restart(near)
			}
			time.Sleep(detectionTime)
			if got := w.variantsAt(near, kept); got != [2]int{} {
				w.t.Errorf("the unchanged version has variants %v", got)
			}
			tagged.Store(1)
			if got := w.variantsAt(near, moved); told && got != [2]int{-1, -1} {
				w.t.Errorf("the changed version has variants %v", got)
			}
			w.repair()
			time.Sleep(3 * time.Minute)
			want := w.variantsAt(far, moved)[0]
			for _, n := range nodes {
				if got := w.variantsAt(n, moved); got != [2]int{want, want} || want < 0 || told && want != 0 {
					w.t.Errorf("%s has variants %v, and %s has %d", n.id, got, far.id, want)
				}
			}
		})
	})
}

func TestSeedsAcknowledgeOnlyOneOfAnImportAndAPublication(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			w := newArchiveWorld(t, &archivePlan{plan: generateArchivePlan(seed).plan})
			defer w.shutdown()
			nodes, gw := []*machine{w.add("n1", "r1", "", ring.Node), w.add("n2", "r2", "", ring.Node)}, w.add("g1", "r1", "", ring.Gateway)
			for _, m := range append(nodes, gw) {
				w.run(m)
			}
			time.Sleep(time.Minute)
			for i := range 12 {
				m := module.Version{Path: privateHost + "/race", Version: versionOf(i)}
				var importing sync.WaitGroup
				imported := 0
				importing.Go(func() {
					time.Sleep(time.Duration(i*i) * time.Millisecond)
					_ = w.admin(nodes[i%2], func(ctx context.Context, node ringmodv1.AdminServiceClient) error {
						imported = w.importVariant(ctx, node, m, 0, []target.Kind{target.Mod, target.Zip})
						return nil
					})
				})
				status, _, detail := w.request(gw.host, w.clients.client(gw), "-/publish/"+m.Path+"/@v/"+m.Version+".zip", privateContent(m, 1)[target.Zip])
				if importing.Wait(); (imported > 0) == (status == http.StatusCreated) {
					t.Errorf("%s: %d files imported, and the publication got %d %s", m, imported, status, detail)
				}
			}
		})
	})
}
