package sim

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/member/membertest"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// importVariant imports files of a private version, whose content depends on variant. It returns those that the node acknowledged.
func (w *statusWorld) importVariant(node ringmodv1.AdminServiceClient, m module.Version, variant int, kinds []target.Kind) (stored int) {
	goMod := fmt.Appendf(nil, "module %s // %d\n", m.Path, variant)
	var zipped bytes.Buffer
	z := zip.NewWriter(&zipped)
	f, _ := z.Create(m.String() + "/go.mod") // writes to memory do not fail
	_, _ = f.Write(goMod)
	_ = z.Close()

	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()
	stream, err := node.Import(ctx)
	if err != nil {
		return 0
	}
	for _, kind := range kinds {
		t, _ := target.ForVersion(m, kind)
		_ = stream.Send(&ringmodv1.ImportRequest{Target: t.String(), Data: map[target.Kind][]byte{target.Mod: goMod, target.Zip: zipped.Bytes()}[kind], Last: true})
	}
	_ = stream.CloseSend()
	for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
		if resp.GetError() == nil {
			stored++
		}
	}
	return stored
}

// Without an archive, only one content of a version is ever acknowledged, whichever nodes are down or import at the same time.
func TestSeedsSatisfyTheImportInvariant(t *testing.T) {
	t.Parallel()
	eachSeed(t, 6, func(t *testing.T, seed uint64) {
		t.Helper()
		runStatusWorld(t, seed, func(w *statusWorld) {
			bundles, err := upstream.New(upstream.Config{})
			w.must(err)
			w.configure = func(p *process, o *daemon.Options, m *daemon.Machine) {
				w.configureMember(p, o, m)
				o.Private, m.Upstream = "corp.test", importSource{m.Upstream, bundles}
			}
			w.startCluster([][]int{{3}, {4}, {1, 1}, {2, 2}}[w.rand.IntN(4)]...)
			for i := range 5 {
				w.importTwice(module.Version{Path: fmt.Sprint("corp.test/m", w.rand.Uint32()), Version: versionOf(i)})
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
		running.Go(func() { stored[variant] = w.importVariant(node, m, variant, kinds) })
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

// importSource adds the files of imports to a member's upstream.
type importSource struct {
	daemon.Upstream

	bundles *upstream.Client
}

func (s importSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators) (*upstream.Response, error) {
	if upstream.HasBundle(ctx) {
		return s.bundles.Fetch(ctx, t, v)
	}
	return s.Upstream.Fetch(ctx, t, v)
}
