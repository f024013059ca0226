package sim

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// script builds a ledger for one file without running a cluster. Times are in seconds; the run ends
// at 1000.
type script struct {
	*history
	*ledger

	file target.Target
}

func (s script) span(from, to float64) period {
	if to == 0 {
		return period{from: s.at(from)}
	}
	return period{s.at(from), s.at(to)}
}

// has records that a source (upstream or the archive) had variant v of the file between from and
// to. An end time of 0 means that the source still has that variant.
func (s script) has(source contents, v variant, from, to float64) {
	source[s.file.String()] = append(source[s.file.String()], contentPeriod{s.span(from, to), v})
}

// lacks records that the sources reported the file as absent.
func (s script) lacks(at float64, sources ...misses) {
	for _, m := range sources {
		m[s.file.String()] = append(m[s.file.String()], s.at(at))
	}
}

func (s script) got(at float64, status int, v variant) {
	s.downloads = append(s.downloads, download{period: s.span(at, at+1), gateway: "g1", target: s.file, status: status, variant: v})
}

func (s script) acked(command string, at float64, v variant) *upload {
	u := &upload{period: s.span(at, at+1), command: command, target: s.file, variant: v, acked: true, exact: true}
	s.uploads = append(s.uploads, u)
	return u
}

func (s script) conflict(at float64, v variant) {
	u := s.acked("publish", at, v)
	u.acked, u.exact, u.conflict = false, false, true
}

// removed records a successful purge at 20 s. The argument is the time at which the purge is
// lifted, or 0 if it never is.
func (s script) removed(lift float64) *removal {
	r := &removal{version: s.file.Module(), purge: s.span(20, 21), complete: true}
	if lift > 0 {
		r.lift, r.lifted = s.span(lift, lift+1), true
	}
	s.removals = append(s.removals, r)
	return r
}

// published records that the file was published at 10 s. It stays in the archive until the given
// time, or permanently if that is 0.
func (s script) published(until float64) {
	s.acked("publish", 10, 1)
	s.has(s.archive, 1, 10, until)
}

func (s script) outage() { s.archiveFaults = periods{s.span(400, 600)} }

func TestArchiveChecksDetectViolations(t *testing.T) {
	t.Parallel()
	private, public := filesOf(publishedFamily.version(0, 0))[2], filesOf(upstreamFamily.version(0, 0))[2]
	for _, tt := range []struct {
		name  string
		file  target.Target
		write func(s script)
		want  string // "" for no violation
	}{
		{"published and served", private, func(s script) { s.published(0); s.got(500, 200, 1) }, ""},
		{"import never archived", private, func(s script) { s.acked("import", 10, 0) }, invariantLoss},
		{"failed import never archived", private, func(s script) { u := s.acked("import", 10, 0); u.acked, u.exact = false, false }, ""},
		{"download of a published file fails", private, func(s script) { s.published(0); s.got(500, 502, 0) }, invariantLoss},
		{"download of a published file fails in an archive outage", private, func(s script) { s.published(0); s.outage(); s.got(500, 502, 0) }, ""},
		{"late delete removes the republished version", private, func(s script) {
			s.published(20.5)
			s.removed(30)
			s.acked("publish", 40, 2)
			s.has(s.archive, 2, 40, 50)
		}, invariantLoss},
		{"list lacks a published version", private, func(s script) {
			for _, s.file = range filesOf(private.Module()) {
				s.published(0)
			}
			s.file = listOf(private.Path)
			s.got(500, 200, 0)
		}, invariantLoss},

		{"corrupt bytes", private, func(s script) { s.got(500, 200, corrupt) }, invariantContents},
		{"two publishers win", private, func(s script) { s.published(20.5); s.acked("publish", 10, 2); s.removed(0) }, invariantContents},
		{"moved tag replaces the archived content", private, func(s script) {
			s.has(s.archive, 0, -1, 0)
			s.has(s.upstream, 1, 100, 0)
			s.got(500, 200, 1)
		}, invariantContents},
		{"tag moves before the file is archived", private, func(s script) {
			s.has(s.upstream, 0, 0, 100)
			s.has(s.upstream, 1, 100, 0)
			s.got(99, 200, 0)
			s.got(500, 200, 1)
		}, ""},
		{"republished after a lift", private, func(s script) {
			s.published(20.5)
			s.removed(30)
			s.acked("publish", 40, 2)
			s.has(s.archive, 2, 40, 0)
			s.got(500, 200, 2)
		}, ""},

		{"404 confirmed by upstream and the archive", private, func(s script) { s.lacks(500, s.upstreamMisses, s.archiveMisses); s.got(500, 404, 0) }, ""},
		{"404 not confirmed by the archive", private, func(s script) { s.lacks(500, s.upstreamMisses); s.got(500, 404, 0) }, invariantAbsence},
		{"410 not confirmed by upstream", private, func(s script) { s.lacks(500, s.archiveMisses); s.got(500, 410, 0) }, invariantAbsence},
		{"404 confirmed too long ago", private, func(s script) { s.lacks(100, s.upstreamMisses, s.archiveMisses); s.got(500, 404, 0) }, invariantAbsence},
		{"404 cached across a publish", private, func(s script) {
			s.lacks(9, s.upstreamMisses, s.archiveMisses)
			s.published(0)
			s.got(20, 404, 0)
		}, invariantAbsence},
		{"404 for an archived public module", public, func(s script) {
			s.has(s.archive, 0, -1, 0)
			s.outage()
			s.lacks(500, s.upstreamMisses)
			s.got(500, 404, 0)
		}, invariantAbsence},
		{"404 for a public module that was never archived", public, func(s script) { s.outage(); s.lacks(500, s.upstreamMisses); s.got(500, 404, 0) }, ""},
		{"410 for a purged version", private, func(s script) { s.published(20.5); s.removed(0); s.got(500, 410, 0) }, ""},
		{"410 long after a lift", private, func(s script) { s.removed(30); s.got(500, 410, 0) }, invariantAbsence},

		{"purge succeeds without the delete", private, func(s script) { s.published(100); s.removed(0) }, invariantPurge},
		{"purge reports the refused delete", private, func(s script) { s.published(100); s.removed(0).complete = false }, ""},
		{"served while purged", public, func(s script) { s.has(s.upstream, 0, 0, 0); s.removed(0); s.got(500, 200, 0) }, invariantPurge},
		{"fetched again after a lift", public, func(s script) { s.has(s.upstream, 0, 0, 0); s.removed(30); s.got(500, 200, 0) }, ""},
		{"served after a lift", private, func(s script) { s.published(20.5); s.removed(30); s.got(500, 200, 1) }, invariantPurge},
		{"archived again after a lift", private, func(s script) { s.published(20.5); s.removed(30); s.has(s.archive, 1, 40, 0) }, invariantPurge},
		{"purged content blocks a publish", private, func(s script) { s.published(20.5); s.removed(30); s.conflict(40, 2) }, invariantPurge},
		{"published content blocks a publish", private, func(s script) { s.published(0); s.conflict(40, 2) }, ""},

		{"public module fails in an outage", public, func(s script) { s.has(s.upstream, 0, 0, 0); s.outage(); s.got(500, 502, 0) }, invariantPublic},
		{"probe fails in an outage", listOf(probedPath), func(s script) { s.outage(); s.got(500, 502, 0) }, invariantPublic},
		{"public module fails in an upstream outage", public, func(s script) {
			s.has(s.upstream, 0, 0, 0)
			s.upstreamFaults = periods{s.span(400, 600)}
			s.got(500, 502, 0)
		}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := script{newHistory(t), newLedger(), tt.file}
				tt.write(s)
				found := checkLedger(s.ledger, s.journal, s.at(1000))
				if (len(found) == 0) != (tt.want == "") || slices.ContainsFunc(found, func(v violation) bool { return v.invariant != tt.want }) {
					t.Errorf("got %q, want only %q", found, tt.want)
				}
			})
		})
	}
}

// The simulations with an archive would prove little if uploads always failed, or if nothing were
// evicted or prefetched.
func TestArchiveSimulationExercisesUploadsEvictionAndReadahead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &archivePlan{readahead: true, plan: &plan{replicas: 1, diskLimit: smallDisk, rate: 0.01, length: time.Minute}}
		p.addMember(0, false, false)
		p.addMember(0, true, false)
		var prefetched, evicted bool
		p.actions = []action{{do: func(*World) {
			w, node, gw := p.world, p.world.machines["n1"], p.world.machines["g1"]
			w.build(gw, 0)
			w.publish(gw, publishedFamily.version(0, 0), 1)
			w.importVersions(node, slices.Concat(retiredFamily.all(), importedFamily.all()), 0)
			evicted = slices.ContainsFunc(importedFamily.all(), func(m module.Version) bool { return !node.disk.has(filesOf(m)[2].String()) })
		}}}
		w, found := runArchivePlan(t, p)
		for _, d := range w.ledger.downloads {
			prefetched = prefetched || strings.Contains(d.detail, "detail=readahead")
		}
		failed := slices.ContainsFunc(w.ledger.uploads, func(u *upload) bool { return !u.acked })
		if len(found) > 0 || failed || !evicted || !prefetched {
			t.Errorf("violations %q, an upload failed: %v, evicted: %v, prefetched: %v\n%s", found, failed, evicted, prefetched, strings.Join(w.events, "\n"))
		}
	})
}
