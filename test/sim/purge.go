package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// purgePropagation is how long reachable members may keep serving a version after its purge command
// has returned. It covers their next periodic exchange of tombstones.
const purgePropagation = 90 * time.Second

// purgeRecord records the purge of a version and any attempt to lift that purge.
type purgeRecord struct {
	mod, version         int
	sparesGoMod          bool
	began, ended         time.Time // start and end of the purge command; the end is zero until it succeeds
	unconfirmed          []string
	liftBegan, liftEnded time.Time // start and end of the command that lifts the purge, if any; World.losePurges also sets the start
}

// covers reports whether t is a purged file.
func (rec *purgeRecord) covers(t target.Target) bool {
	mod, version := indexOf(t)
	return !t.Kind.Sumdb() && mod == rec.mod && version == rec.version && !rec.spares(t)
}

func (rec *purgeRecord) spares(t target.Target) bool { return rec.sparesGoMod && t.Kind == target.Mod }

// purge schedules the purge of a random version and, in a third of the cases, a later lift. It does
// nothing if the plan already purges that version.
func (g *generator) purge() {
	mod, version := g.IntN(len(zipSizes)), g.IntN(3)
	at, lifted := g.randomTime(), g.IntN(3) == 0
	after := g.randomDuration(1, 60)
	for _, other := range g.purged {
		if other.mod == mod && other.version == version {
			return
		}
	}
	rec := &purgeRecord{mod: mod, version: version, sparesGoMod: (mod+version)%2 == 0}
	g.purged = append(g.purged, rec)
	name := modulePath(mod) + "@" + versionOf(version)
	g.add(at, "purge "+name, func(w *World) { w.purge(rec) })
	if lifted {
		g.add(at+after, "lift the purge of "+name, func(w *World) { w.lift(rec) })
	}
}

// activeNode returns a running, active node that is not frozen, or nil.
func (w *World) activeNode() *process {
	for _, p := range w.nodesUp("") {
		if !p.m.frozen && p.m.currentState() == ring.Active {
			return p
		}
	}
	return nil
}

func (rec *purgeRecord) names() []purge.Name {
	names, err := purge.Names(module.Version{Path: modulePath(rec.mod), Version: versionOf(rec.version)})
	if err != nil {
		panic(err)
	}
	return names
}

func (w *World) purge(rec *purgeRecord) {
	p := w.activeNode()
	if p == nil {
		return
	}
	w.journal.recordPurge(rec)
	names := slices.DeleteFunc(rec.names(), func(n purge.Name) bool { return rec.spares(target.MustParse(n.Name)) })
	w.clients.running.Go(func() {
		resp, err := p.NodeRole.Purger.Purge(context.WithoutCancel(w.t.Context()), names, false, "sim", false)
		w.journal.mu.Lock()
		defer w.journal.mu.Unlock()
		if err == nil {
			rec.ended, rec.unconfirmed = time.Now(), resp.GetUnconfirmed()
		}
	})
}

// lift undoes a completed purge in the background, at the node that w.activeNode returns. It does
// nothing if there is no such node or that node lacks the tombstone.
func (w *World) lift(rec *purgeRecord) {
	w.journal.mu.Lock()
	ended := !rec.ended.IsZero()
	w.journal.mu.Unlock()
	p := w.activeNode()
	if !ended || p == nil || !p.Purges.Purged(file(rec.mod, rec.version, ".zip").String()) {
		return
	}
	w.journal.mu.Lock()
	rec.liftBegan = time.Now()
	w.journal.mu.Unlock()
	w.clients.running.Go(func() {
		_, err := p.NodeRole.Purger.Purge(context.WithoutCancel(w.t.Context()), rec.names(), true, "sim", false)
		w.journal.mu.Lock()
		defer w.journal.mu.Unlock()
		if err == nil {
			rec.liftEnded = time.Now()
		}
	})
}

// losePurges is called when a machine's disk is lost. It marks a purge as lifted if no other node
// can have its tombstone. Losing such a purge is not a violation, because the purge command
// reported that no other node had confirmed it.
func (w *World) losePurges(lost *machine) {
	others := slices.DeleteFunc(slices.Clone(w.nodes("")), func(m *machine) bool { return m == lost || m.gone })
	w.journal.mu.Lock()
	defer w.journal.mu.Unlock()
	for _, rec := range w.journal.purges {
		if !rec.ended.IsZero() && rec.liftBegan.IsZero() && !slices.ContainsFunc(others, rec.isKnownTo) {
			rec.liftBegan = time.Now()
		}
	}
}

// isKnownTo reports whether m may have the tombstone of this purge.
func (rec *purgeRecord) isKnownTo(m *machine) bool {
	if m.running != nil {
		return m.running.Purges.Purged(file(rec.mod, rec.version, ".zip").String())
	}
	return !slices.Contains(rec.unconfirmed, m.id)
}

func (j *journal) recordPurge(rec *purgeRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	rec.began = time.Now()
	j.purges = append(j.purges, rec)
}

// inForce returns the purges that have completed and have not been lifted.
func (j *journal) inForce() []purgeRecord {
	j.mu.Lock()
	defer j.mu.Unlock()
	var all []purgeRecord
	for _, rec := range j.purges {
		if !rec.ended.IsZero() && rec.liftBegan.IsZero() {
			all = append(all, *rec)
		}
	}
	return all
}

// maybePurged reports whether a purge may have affected responses for t between from and to.
func (j *journal) maybePurged(t target.Target, from, to time.Time) bool {
	mod, version := indexOf(t)
	return slices.ContainsFunc(j.purges, func(rec *purgeRecord) bool {
		same := rec.mod == mod && (rec.version == version || !t.Kind.Immutable()) && !rec.spares(t)
		return same && !t.Kind.Sumdb() && rec.began.Before(to) && (rec.liftEnded.IsZero() || rec.liftEnded.After(from.Add(-purgePropagation)))
	})
}

// checkNotPurged checks invariant I10: a purged version is neither served nor listed once the purge
// has had time to propagate. It applies only if the gateway has been connected to all members for
// at least purgePropagation.
func (j *journal) checkNotPurged(r response) string {
	for _, rec := range j.purges {
		from := rec.ended.Add(purgePropagation)
		if rec.ended.IsZero() || !rec.liftBegan.IsZero() && rec.liftBegan.Before(r.end) || r.start.Before(from) {
			continue
		}
		connected := j.always(r.start.Add(-purgePropagation), r.end, func(e epoch) bool {
			for id := range j.w.machines {
				if e.expected(id) && !e.fullyConnected(r.gateway, id) {
					return false
				}
			}
			return true
		})
		if !connected {
			continue
		}
		if rec.covers(r.target) {
			return "I10 it was purged at " + j.at(rec.began)
		}
		if r.target.Kind == target.List && slices.Contains(r.versions, versionOf(rec.version)) && r.target.Path == modulePath(rec.mod) {
			return "I10 the list has a version that was purged at " + j.at(rec.began)
		}
	}
	return ""
}

// expected reports whether a member has been started and is not permanently gone.
func (e epoch) expected(id string) bool { return !e.gone[id] }

// incompletePurges checks invariant I10 after all faults have ended: it reports members that lack a
// tombstone, and nodes that still have purged files.
func (w *World) incompletePurges() (problems []string) {
	for _, rec := range w.journal.inForce() {
		for _, p := range w.live() {
			for _, ext := range []string{".info", ".mod", ".zip"} {
				t := file(rec.mod, rec.version, ext)
				if rec.spares(t) {
					continue
				}
				name := t.String()
				if !p.Purges.Purged(name) {
					problems = append(problems, fmt.Sprintf("I10 %s has no tombstone for %s", p.m.id, name))
				}
				if p.m.isNode() && p.m.disk.has(name) {
					problems = append(problems, fmt.Sprintf("I10 %s stores %s, which is purged", p.m.id, name))
				}
			}
		}
	}
	return problems
}

// filteredVersionCount is like versionCountOf for a list from which purged versions may have been
// removed. It returns the highest count that explains the list, or -1 if none does or the module
// has no purges.
func (j *journal) filteredVersionCount(t target.Target, body string) int {
	mod, _ := indexOf(t)
	j.mu.Lock()
	defer j.mu.Unlock()
	purged := make(map[int]bool)
	for _, rec := range j.purges {
		if rec.mod == mod {
			purged[rec.version] = true
		}
	}
	if len(purged) == 0 {
		return -1
	}
	listed := make(map[string]bool)
	for v := range strings.FieldsSeq(body) {
		listed[v] = true
	}
	n := 0
	for ; n < maxVersions && (listed[versionOf(n)] || purged[n]); n++ {
		delete(listed, versionOf(n))
	}
	if len(listed) > 0 {
		return -1
	}
	return min(n, max(1, j.w.origin.count(mod)))
}
