package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/ring"
)

// Limits on how long replication may take after all faults have ended (invariant I7).
const (
	// replicationTimeout covers two anti-entropy rounds, which are at most 6 min apart. A pull that
	// failed during the faults is not retried for up to 4 min, and then waits for the next round.
	replicationTimeout = 15 * time.Minute
	// forgetTimeout is how long the cluster may take to forget a lost node without an operator:
	// member.Config.OutAfter plus one minute.
	forgetTimeout = 11 * time.Minute
)

// awaitReplication checks invariant I7: it scrubs all running nodes and waits until every replica
// has its objects. It first makes the cluster forget lost nodes, unless autoForget is set and their
// region has the quorum to do that automatically.
func (w *World) awaitReplication(autoForget bool) []string {
	limit := replicationTimeout
	for _, m := range w.nodes("") {
		if m.gone && !m.forgotten && m.boots.Load() > 0 {
			if autoForget && w.hasQuorum(m.region) {
				limit = replicationTimeout + forgetTimeout
			} else {
				w.forget(m)
			}
		}
	}
	violations := w.scrub()
	for began := time.Now(); ; w.sleep(5 * time.Second) {
		problems := w.misplaced()
		if len(problems) == 0 {
			w.logEvent("copies in place after %s", time.Since(began))
			return append(violations, w.corruptCopies()...)
		}
		if time.Since(began) > limit {
			for _, text := range problems[:min(len(problems), 10)] {
				violations = append(violations, fmt.Sprintf("I7 %s after healing: %s (1 of %d)", limit, text, len(problems)))
			}
			return violations
		}
	}
}

// hasQuorum reports whether at least half of a region's current nodes are running. Fewer could be
// the minority side of a network partition, so they would not forget unreachable nodes
// automatically.
func (w *World) hasQuorum(region string) bool {
	total, up := 0, 0
	for _, m := range w.nodes(region) {
		switch {
		case m.running != nil:
			total, up = total+1, up+1
		case m.boots.Load() > 0 && !m.forgotten && !m.currentState().IsTombstone():
			total++
		}
	}
	return 2*up >= total
}

// scrub runs a full scrub on all running nodes concurrently. It reports failures and, if the disks
// have no limit, unrepaired files.
func (w *World) scrub() (violations []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range w.nodesUp("") {
		wg.Go(func() {
			var text []string
			err := p.NodeRole.Scrubber.ScrubNow(w.t.Context(), 0, true, func(at scrub.Progress) error {
				for _, f := range at.Findings {
					// Checksum database files need no repair, because they are fetched again on
					// demand.
					if !f.Repaired && !strings.HasPrefix(f.Name, "sumdb/") {
						text = append(text, f.Name+": "+f.Text)
					}
				}
				return nil
			})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				violations = append(violations, fmt.Sprintf("I7 scrub of %s: %v", p.m.id, err))
			}
			if len(text) > 0 && w.diskLimit == 0 {
				violations = append(violations, fmt.Sprintf("I7 scrub of %s did not repair %d, %s", p.m.id, len(text), text[0]))
			}
		})
	}
	wg.Wait()
	return violations
}

// nodesUp returns the running node processes of a region, or of all regions if region is "".
func (w *World) nodesUp(region string) []*process {
	var all []*process
	for _, m := range w.nodes(region) {
		if m.running != nil {
			all = append(all, m.running)
		}
	}
	return all
}

// misplaced returns the reasons why replication has not finished: running nodes that are not active
// yet, lost nodes that are not forgotten yet, incomplete purges, or missing copies.
func (w *World) misplaced() (problems []string) {
	for _, m := range w.nodes("") {
		switch {
		case m.running != nil && m.currentState() != ring.Active:
			problems = append(problems, fmt.Sprintf("%s is %s", m.id, m.currentState()))
		case m.gone && !m.forgotten && !m.currentState().IsTombstone():
			problems = append(problems, m.id+" is not forgotten")
		}
	}
	if problems = append(problems, w.incompletePurges()...); len(problems) > 0 {
		return problems
	}
	view := w.live()[0].Membership.View()
	for _, region := range w.regions() {
		stored := make(map[string]map[string]bool) // by node ID and object name
		for _, p := range w.nodesUp(region) {
			stored[p.m.id] = make(map[string]bool)
			for _, name := range p.handle.names() {
				stored[p.m.id][name] = true
			}
		}
		for id, names := range stored {
			for name := range names {
				if lacking := w.replicaWithout(view, region, name, stored); lacking != "" {
					problems = append(problems, fmt.Sprintf("%s lacks %s, which %s has", lacking, name, id))
				}
			}
		}
	}
	slices.Sort(problems)
	return problems
}

// replicaWithout returns a replica that lacks the named object, or "" if there is none or the
// object is mutable. It ignores running replicas that are full or have evicted the object.
func (w *World) replicaWithout(view *ring.View, region, name string, stored map[string]map[string]bool) string {
	t, err := target.Parse(name)
	if err != nil || !t.Kind.Immutable() {
		return ""
	}
	for _, i := range view.Next().Replicas(region, ring.OfTarget(t)) {
		id := view.Member(i).ID
		if stored[id][name] {
			continue
		}
		p := w.machines[id].running
		if p == nil || p.handle.HasRoom() && p.handle.Evicted(name).IsZero() {
			return id
		}
	}
	return ""
}

// corruptCopies reads every object on the running nodes, and reports those with wrong content.
func (w *World) corruptCopies() (violations []string) {
	for _, p := range w.nodesUp("") {
		for _, name := range p.handle.names() {
			if why := verifyCopy(p, name); why != "" {
				violations = append(violations, fmt.Sprintf("I7 the copy of %s at %s: %s", name, p.m.id, why))
			}
		}
	}
	return violations
}

func verifyCopy(p *process, name string) string {
	t := target.MustParse(name)
	obj, err := p.handle.Open(p.w.t.Context(), name)
	if corrupt, ok := errors.AsType[*store.CorruptError](err); ok {
		return corrupt.Error()
	}
	if err != nil {
		return "" // probably evicted in the meantime
	}
	defer obj.File.Close()
	data, err := io.ReadAll(obj.File)
	mod, version := indexOf(t)
	if err != nil || !t.Kind.Sumdb() && version >= 0 && !bytes.Equal(data, immutableContent(t, mod)) {
		return fmt.Sprintf("wrong content (%v)", err)
	}
	return ""
}
