package sim

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// history builds a journal without running a cluster. It has three nodes and a gateway in one
// region, which are healthy for the hour before h.end. Its methods take times in seconds relative
// to h.end, so the times are usually negative.
type history struct {
	*World

	end      time.Time
	storedAt map[string]time.Time // when each node stored testZip
}

func newHistory(t *testing.T) *history {
	t.Helper()
	w := newWorld(t, 1, ring.DefaultSpec())
	for _, id := range []string{"n1", "n2", "n3", "g1"} {
		role := ring.Node
		if id[0] == 'g' {
			role = ring.Gateway
		}
		m := w.add(id, "r1", "", role)
		m.boots.Store(1)
		m.running = &process{}
	}
	for mod := range zipSizes {
		w.origin.publish(mod)
		w.origin.published[mod][0] = w.start.Add(-2 * time.Hour)
	}
	w.journal.resetEpochs()
	w.journal.epochs[0].at = w.start.Add(-time.Hour)
	return &history{World: w, end: w.start, storedAt: make(map[string]time.Time)}
}

func (h *history) at(seconds float64) time.Time {
	return h.end.Add(time.Duration(seconds * float64(time.Second)))
}

// responded records a successful response that took one second. If edit is not nil, it modifies the
// response first.
func (h *history) responded(name string, begin float64, edit func(*response)) {
	r := response{
		gateway: "g1", boot: 1, target: target.MustParse(name), start: h.at(begin), end: h.at(begin + 1),
		status: 200, complete: true, versionCount: 1, cacheStatus: "ringmod; hit", holders: h.holders(),
	}
	if edit != nil {
		edit(&r)
	}
	h.journal.recordResponse(r)
}

func (h *history) fetched(by, name string, begin, end float64, err error) {
	h.origin.fetches = append(h.origin.fetches, &fetch{by: by, boot: 1, region: "r1", target: target.MustParse(name), start: h.at(begin), end: h.at(end), err: err, holders: h.holders()})
}

// stored records that a node has had testZip since the given time.
func (h *history) stored(id string, since float64) {
	h.storedAt[id] = h.at(since)
}

func (h *history) holders() holders { return holders{since: maps.Clone(h.storedAt)} }

// purged records a purge of testZip's version at -890 s.
func (h *history) purged(edit func(*purgeRecord)) {
	rec := &purgeRecord{mod: 1}
	h.journal.recordPurge(rec)
	rec.began, rec.ended = h.at(-890), h.at(-889)
	edit(rec)
}

// notFound makes upstream return 404 for testZip's module between from and to.
func (h *history) notFound(from, to float64) {
	h.changeAt(from, func() { h.origin.setState(1, upstreamNotFound) })
	h.changeAt(to, func() { h.origin.setState(1, upstreamOK) })
}

// changeAt calls the change function, and records the resulting cluster state in the journal as if
// the change had happened at the given time.
func (h *history) changeAt(begin float64, change func()) {
	change()
	h.journal.beginEpoch(1)
	h.journal.epochs[len(h.journal.epochs)-1].at = h.at(begin)
}

const (
	testZip  = "example.com/m1/@v/v1.0.0.zip"
	testList = "example.com/m1/@v/list"
)

func failed(r *response) { r.status, r.errorText = 502, "broken" }

func absent(r *response) {
	r.status, r.errorText, r.cacheStatus = 404, "not found", "ringmod; fwd=miss; detail=not_found"
}

// replicas returns the IDs of the two highest-ranked nodes for testZip.
func (h *history) replicas() (owner, other string) {
	r := h.journal.epochs[0].ranks("r1", target.MustParse(testZip))
	return r[0], r[1]
}

func TestJournalChecksDetectViolations(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		write func(h *history)
		want  string // substring of the expected violation; "" for none
	}{
		"no violation": {func(h *history) {
			owner, other := h.replicas()
			h.fetched(owner, testZip, -900, -899, nil)
			h.stored(owner, -899)
			h.stored(other, -899)
			h.responded(testZip, -800, nil)
			h.responded(testList, -800, nil)
			h.responded("example.com/m1/@v/v1.1.0.zip", -700, absent)
			h.fetched(owner, testList, -900, -899, nil)
			h.fetched(owner, testList, -840, -839, nil)
		}, ""},
		"wrong bytes": {func(h *history) { h.responded(testZip, -800, func(r *response) { r.mismatch = "7 bytes" }) }, "I1/I2"},
		"gateway without nodes relays wrong upstream bytes": {func(h *history) {
			h.fetched("g1", testZip, -800, -799.5, nil)
			h.origin.fetches[0].corrupt = true
			h.changeAt(-900, func() {
				h.cuts = append(h.cuts, cut{from: h.gateways(), to: h.nodes(""), kind: membertest.All})
				h.applyCuts()
			})
			h.responded(testZip, -800, func(r *response) { r.mismatch = "7 bytes" })
		}, ""},
		"gateway keeps wrong upstream bytes for too long": {func(h *history) {
			h.fetched("g1", testZip, -900, -899.5, nil)
			h.origin.fetches[0].corrupt = true
			h.responded(testZip, -800, func(r *response) { r.mismatch = "7 bytes" })
		}, "I1/I2"},
		"wrong list": {func(h *history) { h.responded(testList, -800, func(r *response) { r.versionCount = -1 }) }, "I1"},
		"fetched twice": {func(h *history) {
			h.fetched("n1", testZip, -800, -790, nil)
			h.fetched("n2", testZip, -795, -790, nil)
		}, "I3"},
		"fetched again after the first fetch failed": {func(h *history) {
			h.fetched("n1", testZip, -800, -796, upstreamError(0, "500"))
			h.fetched("n2", testZip, -795, -790, nil)
		}, ""},
		"fetched again after the first node died": {func(h *history) {
			h.fetched("n1", testZip, -800, -790, nil)
			h.changeAt(-796, func() { h.machines["n1"].running = nil })
			h.fetched("n2", testZip, -795, -790, nil)
		}, ""},
		"list fetched too soon": {func(h *history) {
			h.fetched("n1", testList, -800, -799, nil)
			h.fetched("n2", testList, -760, -759, nil)
		}, "I3"},
		"fetched although a peer has a copy": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			h.fetched(owner, testZip, -800, -799, nil)
		}, "I4"},
		"fetched after the peer with a copy was frozen": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			h.changeAt(-850, func() { h.machines[other].frozen = true })
			h.changeAt(-820, func() { h.machines[other].frozen = false })
			h.fetched(owner, testZip, -800, -799, nil)
		}, ""},
		"fetched after a partitioned node may have reported the peer dead": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			third := slices.DeleteFunc(h.nodes(""), func(m *machine) bool { return m.id == owner || m.id == other })
			h.changeAt(-850, func() {
				h.cuts = append(h.cuts, cut{from: third, to: []*machine{h.machines[other]}, both: true, kind: membertest.All})
				h.applyCuts()
			})
			h.changeAt(-820, func() { h.cuts = nil; h.applyCuts() })
			h.fetched(owner, testZip, -800, -799, nil)
		}, ""},
		"fetched after a thawed node may have reported the peer dead": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			far := h.add("n9", "r2", "", ring.Node)
			far.boots.Store(1)
			h.changeAt(-950, func() { far.running = &process{} })
			h.changeAt(-850, func() { far.frozen = true })
			h.changeAt(-820, func() { far.frozen = false })
			h.fetched(owner, testZip, -800, -799, nil)
		}, ""},
		"fetched although a peer has a copy, with another region partitioned": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			h.changeAt(-850, func() {
				far := h.add("n9", "r2", "", ring.Node)
				far.boots.Store(1)
				far.running = &process{}
				h.cuts = append(h.cuts, cut{from: []*machine{far}, to: h.nodes("r1"), both: true, kind: membertest.All})
				h.applyCuts()
			})
			h.fetched(owner, testZip, -780, -779, nil)
		}, "I4"},
		"gateway fetched although nodes were reachable": {func(h *history) { h.fetched("g1", testZip, -800, -799, nil) }, "I4 by itself"},
		"gateway fetched while no node was reachable": {func(h *history) {
			h.changeAt(-900, func() {
				h.cuts = append(h.cuts, cut{from: h.gateways(), to: h.nodes(""), kind: membertest.All})
				h.applyCuts()
			})
			h.fetched("g1", testZip, -800, -799, nil)
		}, ""},
		"gateway fetched while all disks failed reads": {func(h *history) {
			h.changeAt(-850, func() {
				for _, m := range h.nodes("") {
					m.disk.failReads.Store(true)
				}
			})
			h.fetched("g1", testZip, -800, -799, nil)
		}, ""},
		"error although upstream is healthy": {func(h *history) { h.responded(testZip, -800, failed) }, "upstream was well"},
		"error while upstream fails": {func(h *history) {
			h.changeAt(-850, func() { h.origin.setState(1, upstreamFails) })
			h.responded(testZip, -800, failed)
		}, ""},
		"error although a node has a copy": {func(h *history) {
			_, other := h.replicas()
			h.stored(other, -900)
			h.changeAt(-850, func() { h.origin.setState(1, upstreamFails) })
			h.responded(testZip, -780, failed)
		}, "had a copy"},
		"slow although the region has a copy": {func(h *history) {
			owner, _ := h.replicas()
			h.stored(owner, -900)
			h.responded(testZip, -800, func(r *response) { r.end = r.start.Add(11 * time.Second) })
		}, "took 11s"},
		"slow while no node has a copy": {func(h *history) {
			h.responded(testZip, -800, func(r *response) { r.end = r.start.Add(11 * time.Second) })
		}, ""},
		"interrupted body": {func(h *history) { h.responded(testZip, -800, func(r *response) { r.complete = false }) }, "upstream was well"},
		"interrupted body with wrong bytes": {func(h *history) {
			h.responded(testZip, -800, func(r *response) { r.complete, r.badPrefix = false, true })
		}, "never sent"},
		"interrupted body while upstream sends wrong bytes": {func(h *history) {
			h.changeAt(-850, func() { h.origin.setState(1, upstreamCorrupts) })
			h.fetched("n1", testZip, -800, -799, nil)
			h.origin.fetches[len(h.origin.fetches)-1].corrupt = true
			h.responded(testZip, -800, func(r *response) { r.complete, r.badPrefix = false, true })
		}, ""},
		"interrupted body because the gateway died": {func(h *history) {
			h.changeAt(-799.5, func() { h.machines["g1"].running = nil })
			h.responded(testZip, -800, func(r *response) { r.complete = false })
		}, ""},
		"false 404": {func(h *history) { h.responded(testZip, -800, absent) }, "a false no"},
		"404 after a recent upstream 404": {func(h *history) {
			h.changeAt(-850, func() { h.origin.setState(1, upstreamNotFound) })
			h.changeAt(-840, func() { h.origin.setState(1, upstreamOK) })
			h.responded(testZip, -800, absent)
		}, ""},
		"not_cached response to a client that allows fetching": {func(h *history) {
			h.responded("example.com/m1/@v/v1.1.0.zip", -800, func(r *response) { absent(r); r.cacheStatus = "ringmod; fwd=miss; detail=not_cached" })
		}, "may fill"},
		"outdated list not marked stale": {func(h *history) {
			h.origin.published[1] = append(h.origin.published[1], h.at(-900))
			h.responded(testList, -800, nil)
		}, "I9 not marked"},
		"list of cached versions after a recent upstream 404": {func(h *history) {
			h.origin.published[1] = append(h.origin.published[1], h.at(-900))
			h.responded(testList, -860, func(r *response) { r.versionCount = 2 })
			h.notFound(-850, -840)
			h.responded(testList, -800, func(r *response) { r.versionCount, r.versions = -1, []string{"v1.1.0"} })
		}, ""},
		"list of cached versions long after an upstream 404": {func(h *history) {
			h.notFound(-890, -880)
			h.responded(testList, -800, func(r *response) { r.versionCount, r.versions = -1, []string{"v1.0.0"} })
		}, "I1 upstream never said this"},
		"unpublished version listed after an upstream 404": {func(h *history) {
			h.notFound(-850, -840)
			h.responded(testList, -800, func(r *response) { r.versionCount, r.versions = -1, []string{"v1.9.0"} })
		}, "I1 upstream never said this"},
		"cached-only list with a version that was never cached": {func(h *history) {
			h.responded(testList, -800, func(r *response) { r.cachedOnly, r.versions = true, []string{"v1.9.0"} })
		}, "I13"},
		"outdated list marked stale": {func(h *history) {
			h.origin.published[1] = append(h.origin.published[1], h.at(-900))
			h.responded(testList, -800, func(r *response) { r.stale = true })
		}, ""},
		"Age header exceeds the freshness limit": {func(h *history) { h.responded(testList, -800, func(r *response) { r.age = 70 * time.Second }) }, "I9 not marked"},
		"older list after a newer one": {func(h *history) {
			h.origin.published[1] = append(h.origin.published[1], h.at(-820))
			h.responded(testList, -810, func(r *response) { r.versionCount = 2 })
			h.responded(testList, -800, nil)
		}, "I9 went back"},
		"pulled too fast": {func(h *history) {
			for i := range 20 {
				h.journal.recordPull(pullRecord{"n1", 1, 2 << 20, h.at(-800 + float64(i)/100)})
			}
		}, "I8"},
		"pulled at the rate limit": {func(h *history) {
			for i := range 200 {
				h.journal.recordPull(pullRecord{"n1", 1, 512 << 10, h.at(-800 + float64(i)/100)})
			}
		}, ""},
		"purged version served": {func(h *history) {
			h.purged(func(*purgeRecord) {})
			h.responded(testZip, -780, nil)
		}, "I10 it was purged"},
		"purged version listed": {func(h *history) {
			h.purged(func(*purgeRecord) {})
			h.responded(testList, -780, func(r *response) { r.versions = []string{"v1.0.0"} })
		}, "I10 the list"},
		"version served after a lift": {func(h *history) {
			h.purged(func(rec *purgeRecord) { rec.liftBegan, rec.liftEnded = h.at(-785), h.at(-784) })
			h.responded(testZip, -780, nil)
		}, ""},
		"purged version served during a partition": {func(h *history) {
			h.purged(func(*purgeRecord) {})
			h.changeAt(-850, func() {
				h.cuts = append(h.cuts, cut{from: h.gateways(), to: h.nodes("")[:1], both: true, kind: membertest.All})
				h.applyCuts()
			})
			h.responded(testZip, -780, nil)
		}, ""},
		"404 for a purged version": {func(h *history) {
			h.purged(func(*purgeRecord) {})
			h.responded(testZip, -780, absent)
		}, ""},
		"404 long after a lift": {func(h *history) {
			h.purged(func(rec *purgeRecord) { rec.liftBegan, rec.liftEnded = h.at(-885), h.at(-884) })
			h.responded(testZip, -780, absent)
		}, "a false no"},
		"fetched again after the copy was lost": {func(h *history) {
			h.fetched("n1", testZip, -800, -790, nil)
			h.fetched("n2", testZip, -780, -770, nil)
			h.origin.fetches[1].lost = 1
		}, ""},
		"fetched again while disk writes fail": {func(h *history) {
			h.changeAt(-850, func() { h.machines["n1"].disk.failWrites.Store(true) })
			h.fetched("n1", testZip, -700, -690, nil)
			h.fetched("n1", testZip, -680, -670, nil)
		}, ""},
		"fetched while the peer with a copy fails reads": {func(h *history) {
			owner, other := h.replicas()
			h.stored(other, -900)
			h.changeAt(-850, func() { h.machines[other].disk.failReads.Store(true) })
			h.fetched(owner, testZip, -800, -799, nil)
		}, ""},
		"too many hops": {func(h *history) { h.journal.recordCall(rpcCall{node: "n1", target: testZip, hops: 3, at: h.at(-800)}) }, "I6"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHistory(t)
			tt.write(h)
			got := strings.Join(h.journal.check(), "\n")
			if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func (d *disk) corruptAll() error {
	_, err := d.corruptObjects(func() bool { return true })
	return err
}

func TestDiskChecksDetectViolations(t *testing.T) {
	t.Parallel()
	owner := func(w *World) *machine { return w.machines[w.snapshot().replicas("r1", target.MustParse(testZip))[0]] }
	path := func(m *machine) string { return filepath.Join(m.disk.dir, "objects", filepath.FromSlash(testZip)) }
	for name, tt := range map[string]struct {
		violate func(w *World) error
		find    func(w *World) []string
		want    string
	}{
		"no violation": {func(*World) error { return nil }, func(w *World) []string {
			return slices.Concat(w.misplaced(), w.corruptCopies(), w.machines["n1"].disk.violations)
		}, ""},
		"a copy is missing": {func(w *World) error {
			w.storeVersion(owner(w), 1, 0)
			return nil
		}, (*World).misplaced, "lacks example.com/m1/@v/v1.0.0.zip"},
		"a node that is gone is not forgotten": {func(w *World) error {
			w.kill(w.machines["n3"])
			w.machines["n3"].gone = true
			return nil
		}, (*World).misplaced, "not forgotten"},
		"a copy is corrupt": {func(w *World) error {
			w.storeVersion(owner(w), 1, 0)
			return owner(w).disk.flipBit(path(owner(w)))
		}, (*World).corruptCopies, "I7 the copy of example.com/m1/@v/v1.0.0.zip"},
		"a scrub cannot repair": {func(w *World) error {
			w.storeVersion(owner(w), 1, 0)
			w.origin.setState(-1, upstreamFails)
			time.Sleep(time.Minute) // let the other replicas copy the version
			return errors.Join(w.machines["n1"].disk.corruptAll(), w.machines["n2"].disk.corruptAll(), w.machines["n3"].disk.corruptAll())
		}, (*World).scrub, "did not repair"},
		"a node lacks a tombstone": {func(w *World) error {
			w.journal.recordPurge(&purgeRecord{mod: 1})
			w.journal.purges[0].ended = time.Now()
			return nil
		}, (*World).misplaced, "has no tombstone"},
		"a purged file is still on disk": {func(w *World) error {
			w.storeVersion(owner(w), 1, 0)
			w.journal.recordPurge(&purgeRecord{mod: 1})
			w.journal.purges[0].ended = time.Now()
			return nil
		}, (*World).misplaced, "which is purged"},
		"a disk is above its limit": {func(w *World) error {
			d := owner(w).disk
			d.limit = 1 << 20
			err := os.WriteFile(filepath.Join(d.dir, "objects", "big"), make([]byte, 3<<20), 0o600)
			d.recordStored(testZip)
			return err
		}, func(w *World) []string { return owner(w).disk.violations }, "I12"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, ring.DefaultSpec())
				for mod := range zipSizes {
					w.origin.publish(mod)
				}
				for _, id := range []string{"n1", "n2", "n3"} {
					w.run(w.add(id, "r1", "", ring.Node))
				}
				if _, err := w.converge(convergeTimeout); err != nil {
					t.Fatal(err)
				}
				if err := tt.violate(w); err != nil {
					t.Fatal(err)
				}
				got := strings.Join(tt.find(w), "\n")
				if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
					t.Errorf("got %q, want %q", got, tt.want)
				}
				w.shutdown()
			})
		})
	}
}
