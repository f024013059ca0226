package sim

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	lastCopyDiskLimit = 5 << 20
	lastCopyModule    = 4 // its zips have 90 KiB
	fillerModule      = 5 // its zips have 300 KiB
	fillerVersions    = 40
	// twoRounds covers two rounds of anti-entropy.
	twoRounds = 12 * time.Minute
)

var versionFiles = []target.Kind{target.Info, target.Mod, target.Zip}

// withdrawingSource is an upstream that can delete versions, and be audited.
type withdrawingSource struct {
	daemon.Upstream

	withdrawn *sync.Map // the keys are of type module.Version
}

func (s withdrawingSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if _, ok := s.withdrawn.Load(t.Module()); ok && o.Import == nil {
		return nil, upstreamError(cacheapi.Gone, "410")
	}
	return s.Upstream.Fetch(ctx, t, v, o)
}

func (s withdrawingSource) FetchListed(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, bool, error) {
	resp, err := s.Fetch(ctx, t, upstream.Validators{}, o)
	return resp, false, err
}

// lastCopyWorld is one region with small disks and no archive.
type lastCopyWorld struct {
	*statusWorld

	withdrawn sync.Map
	last      map[module.Version]map[target.Kind][]byte // the files of the versions that no source has
	downloads int
}

func runLastCopyWorld(t *testing.T, seed uint64, nodes int, test func(w *lastCopyWorld)) {
	t.Helper()
	runLastCopyWorldWithLimit(t, seed, nodes, lastCopyDiskLimit, test)
}

func runLastCopyWorldWithLimit(t *testing.T, seed uint64, nodes int, diskLimit int64, test func(w *lastCopyWorld)) {
	t.Helper()
	runStatusWorld(t, seed, func(status *statusWorld) {
		w := &lastCopyWorld{statusWorld: status, last: map[module.Version]map[target.Kind][]byte{}}
		w.allowImports(nil)
		configure := w.configure
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			configure(p, o, m)
			m.Upstream, p.m.disk.limit = withdrawingSource{m.Upstream, &w.withdrawn}, diskLimit
		}
		for range 2 * fillerVersions {
			w.origin.publish(lastCopyModule)
			w.origin.publish(fillerModule)
		}
		w.startCluster(nodes)
		test(w)
	})
}

func publicFiles(mod, version int) (module.Version, map[target.Kind][]byte) {
	files := map[target.Kind][]byte{}
	for i, ext := range []string{".info", ".mod", ".zip"} {
		files[versionFiles[i]] = immutableContent(file(mod, version, ext), mod)
	}
	return file(mod, version, ".zip").Module(), files
}

func (w *lastCopyWorld) anyNode() *machine { return w.anyOf(w.members(ring.Node)) }

func (w *lastCopyWorld) read(at *machine, t target.Target) ([]byte, error) {
	obj, err := wire.Get(w.t.Context(), w.conn(at), cacheapi.Request{Target: t}, wire.Options{})
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return io.ReadAll(obj.Body)
}

func (w *lastCopyWorld) replicasOf(t target.Target) (all []*machine) {
	view := w.anyNode().running.Membership.View()
	for _, i := range view.Next().Replicas("r1", ring.OfTarget(t)) {
		all = append(all, w.machines[view.Member(i).ID])
	}
	return all
}

// fillDisks downloads more than all disks can store, and uses each version more often than any that must stay.
func (w *lastCopyWorld) fillDisks() {
	w.t.Helper()
	for range fillerVersions {
		w.downloads++
		zip := file(fillerModule, w.downloads%(2*fillerVersions), ".zip")
		for _, at := range slices.Repeat(w.replicasOf(zip), 3) {
			_, err := w.read(at, zip)
			w.must(err)
		}
	}
	time.Sleep(time.Minute)
}

func (w *lastCopyWorld) importLastCopy(m module.Version, files map[target.Kind][]byte) {
	w.t.Helper()
	at, kinds := w.anyNode(), slices.DeleteFunc(slices.Clone(versionFiles), func(k target.Kind) bool { return files[k] == nil })
	w.logEvent("%s imports %v of %s", at.id, kinds, m)
	w.withdrawn.Store(m, true)
	if got := importFiles(w.t.Context(), w.admin(at), m, files, kinds); got < len(kinds) {
		w.t.Fatalf("%s acknowledged %d files of %s", at.id, got, m)
	}
	w.last[m] = files
}

// cache downloads a version, and reports whether its first replica, which audits it, still has it once it is replicated.
func (w *lastCopyWorld) cache(m module.Version) bool {
	w.t.Helper()
	zip, _ := target.ForVersion(m, target.Zip)
	first := w.replicasOf(zip)[0]
	var names []string
	for _, kind := range versionFiles {
		t, _ := target.ForVersion(m, kind)
		_, err := w.read(first, t)
		w.must(err)
		names = append(names, t.String())
	}
	time.Sleep(10 * time.Second)
	return !slices.ContainsFunc(names, func(name string) bool { return !first.disk.has(name) })
}

// withdrawCached downloads a version, deletes it upstream, and audits the cluster.
func (w *lastCopyWorld) withdrawCached(m module.Version, files map[target.Kind][]byte) {
	w.t.Helper()
	w.logEvent("%s is cached, withdrawn and audited", m)
	for attempt := 1; !w.cache(m); attempt++ { // its own zip can start an eviction, in which it is the least used version
		if attempt == 3 {
			w.t.Fatalf("%s does not stay cached", m)
		}
	}
	w.withdrawn.Store(m, true)
	for _, at := range w.members(ring.Node) {
		stream, err := w.admin(at).Audit(w.t.Context(), &ringmodv1.AuditRequest{Modules: []string{m.Path}, Now: true, Local: true})
		w.must(err)
		w.must(work.Receive(stream.Recv, func(*ringmodv1.AuditResponse) error { return nil }))
	}
	w.last[m] = files
}

// checkLastCopies checks invariant K1. It reads no file, which would count as a use and repair the replicas.
func (w *lastCopyWorld) checkLastCopies() {
	w.t.Helper()
	for m, files := range w.last {
		for kind, want := range files {
			t, _ := target.ForVersion(m, kind)
			for _, replica := range w.replicasOf(t) {
				if got, err := os.ReadFile(filepath.Join(replica.disk.dir, "objects", t.String())); !bytes.Equal(got, want) {
					w.t.Fatalf("K1: replica %s lacks %s: %v", replica.id, t, err)
				}
			}
		}
	}
}

func (w *lastCopyWorld) join() {
	n := w.addMember("r1", ring.Node)
	w.logEvent("%s joins", n.id)
	w.run(n)
}

func (w *lastCopyWorld) drain() {
	n := w.anyNode()
	w.logEvent("%s is drained", n.id)
	w.must(n.running.NodeRole.Life.Drain(w.t.Context(), 0))
	if !work.AwaitFor(w.t.Context(), n.running.NodeRole.Life.Gone(), 3*time.Minute) {
		w.t.Fatalf("%s has not left", n.id)
	}
	n.gone = true
	w.stopAndWait(n)
}

func (w *lastCopyWorld) lose() {
	n := w.anyNode()
	w.logEvent("%s is lost", n.id)
	w.kill(n)
	n.gone = true
	time.Sleep(detectionTime)
	w.must(w.forgetAt(w.anyNode(), n.id))
}

func (w *lastCopyWorld) replaceDisk() {
	n := w.anyNode()
	w.logEvent("%s gets an empty disk", n.id)
	w.kill(n)
	w.wipe(n)
	w.restart(n)
}

func (w *lastCopyWorld) restartWithoutIndexes() {
	w.logEvent("all nodes restart without their indexes")
	nodes := w.members(ring.Node)
	w.stopAndWait(nodes...)
	for _, n := range nodes {
		w.must(os.Remove(filepath.Join(n.disk.dir, "index.db")))
		w.restart(n)
	}
}

func (w *lastCopyWorld) crashAll() {
	w.logEvent("all nodes crash")
	nodes := w.members(ring.Node)
	for _, n := range nodes {
		w.crash(n)
	}
	for _, n := range nodes {
		w.restart(n)
	}
}

func TestSeedsKeepTheLastCopy(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runLastCopyWorld(t, seed, 4, func(w *lastCopyWorld) {
			w.fillDisks()
			for i := range 3 {
				w.importLastCopy(publicFiles(lastCopyModule, i))
				w.withdrawCached(publicFiles(lastCopyModule, 10+i))
				private := module.Version{Path: "corp.test/m", Version: versionOf(i)}
				w.importLastCopy(private, privateContent(private, 0))
			}
			m, files := publicFiles(lastCopyModule, 20)
			w.importLastCopy(m, map[target.Kind][]byte{target.Mod: files[target.Mod]})
			events := []func(){func() {}, w.join, w.drain, w.lose, w.replaceDisk, w.restartWithoutIndexes, w.crashAll}
			w.rand.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
			for _, event := range events {
				time.Sleep(5 * time.Second)
				event()
				time.Sleep(twoRounds / 2)
				w.fillDisks()
				w.checkLastCopies()
			}
			for m, files := range w.last {
				for kind, want := range files {
					t, _ := target.ForVersion(m, kind)
					if got, err := w.read(w.anyNode(), t); !bytes.Equal(got, want) {
						w.t.Errorf("K1: %s: %v", t, err)
					}
				}
			}
		})
	})
}

// importUntilRefused imports versions of fillerModule through one node, and returns how many were acknowledged.
func (w *lastCopyWorld) importUntilRefused(withdraw bool) (versions int) {
	for ; versions < 2*fillerVersions; versions++ {
		m, files := publicFiles(fillerModule, versions)
		if withdraw {
			w.withdrawn.Store(m, true)
		}
		if importFiles(w.t.Context(), w.admin(w.machines["n1"]), m, files, []target.Kind{target.Zip}) == 0 {
			break
		}
	}
	return versions
}

func TestImportsThatUpstreamHasAreReleased(t *testing.T) {
	t.Parallel()
	runLastCopyWorld(t, 1, 3, func(w *lastCopyWorld) {
		w.setUpstreamState(fillerModule, upstreamFails)
		imported := w.importUntilRefused(false)
		if fitOnOneDisk := lastCopyDiskLimit / int(zipSizes[fillerModule]); imported < fitOnOneDisk || imported == 2*fillerVersions {
			w.t.Fatalf("%d versions were imported; one disk has room for %d", imported, fitOnOneDisk)
		}
		countKept := func() (n int) {
			for i := range imported {
				zip := file(fillerModule, i, ".zip")
				for _, m := range w.members(ring.Node) {
					if !m.running.handle.KeepMark(zip.String()).IsZero() {
						n++
					}
				}
			}
			return n
		}
		if time.Sleep(time.Minute); countKept() != 2*imported {
			w.t.Fatalf("during an outage, %d copies of %d versions are kept", countKept(), imported)
		}
		w.setUpstreamState(fillerModule, upstreamOK)
		for _, wait := range []time.Duration{2 * time.Minute, twoRounds} { // anti-entropy must not bring the marks back
			if time.Sleep(wait); countKept() > 0 {
				w.t.Fatalf("%d copies are still kept", countKept())
			}
		}
	})
}

func TestImportsLeaveRoomForDownloads(t *testing.T) {
	t.Parallel()
	// An eviction pass leaves a twentieth of the limit for downloads. Their checksum records, which stay, must not fill it.
	const diskLimit = 4 * lastCopyDiskLimit
	runLastCopyWorldWithLimit(t, 1, 1, diskLimit, func(w *lastCopyWorld) {
		n1, imported := w.machines["n1"], w.importUntilRefused(true)
		if size := int64(imported) * zipSizes[fillerModule]; size < diskLimit/2 || size > diskLimit*8/10 {
			w.t.Fatalf("%d versions were imported", imported)
		}
		for i := range fillerVersions {
			zip := file(lastCopyModule, i, ".zip")
			_, err := w.read(n1, zip)
			w.must(err)
			if time.Sleep(time.Second); !n1.disk.has(zip.String()) {
				w.t.Fatalf("download %d was not cached", i)
			}
		}
		if first := file(lastCopyModule, 0, ".zip"); n1.disk.has(first.String()) {
			w.t.Error("the downloads have not filled the disk")
		}
		for i := range imported {
			if zip := file(fillerModule, i, ".zip"); !n1.disk.has(zip.String()) {
				w.t.Errorf("%s was evicted", zip)
			}
		}
	})
}

func TestImportOfAZipSucceedsOnlyOnceItIsOnTheDisk(t *testing.T) {
	t.Parallel()
	runLastCopyWorld(t, 1, 1, func(w *lastCopyWorld) {
		n1 := w.machines["n1"]
		m, files := publicFiles(lastCopyModule, 0)
		w.withdrawn.Store(m, true)
		importZip := func() bool { return importFiles(w.t.Context(), w.admin(n1), m, files, []target.Kind{target.Zip}) == 1 }
		n1.disk.failCommits.Store(true)
		if importZip() {
			w.t.Error("a zip that the disk has refused was acknowledged")
		}
		n1.disk.failCommits.Store(false)
		if !importZip() || !n1.disk.has(file(lastCopyModule, 0, ".zip").String()) {
			w.t.Error("the repeated import has not stored the zip")
		}
	})
}
