package sim

import (
	"fmt"
	"math/rand/v2"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/ring"
)

// storageEvents chooses the plan's disk and replication limits, and schedules events that
// replication must handle.
func (g *generator) storageEvents() {
	if g.IntN(6) == 0 {
		g.plan.diskLimit = []int64{2 << 20, 3 << 20}[g.IntN(2)]
	}
	if g.IntN(4) == 0 {
		g.plan.pullRate = 512 << 10
	}
	g.plan.autoForget = g.IntN(8) == 0
	for range max(0, g.IntN(8)-3) {
		g.storageEvent()
	}
}

// storageEvent schedules one random event that destroys, moves or adds copies.
func (g *generator) storageEvent() {
	switch g.IntN(13) {
	case 0, 1:
		g.loseNode()
	case 2:
		g.wipe()
	case 3, 4:
		g.diskFailure()
	case 5, 6:
		g.corruption()
	case 7:
		for range 1 + g.IntN(3) {
			g.join()
		}
	case 8, 9:
		g.drain()
	case 10, 11:
		g.purge()
	default:
		g.hotObject()
	}
}

// expendableNode picks a random node for permanent removal, except the first, which is a seed. It
// returns "" if the plan already removes the picked node or all others in that node's region.
func (g *generator) expendableNode() string {
	id := pick(g, g.plan.memberIDs(ring.Node, "")[1:])
	for _, m := range g.plan.members {
		if m.id != id {
			continue
		}
		remaining := len(g.plan.memberIDs(ring.Node, m.region))
		for _, removed := range g.removed {
			if removed.id == id {
				return ""
			}
			if removed.region == m.region {
				remaining--
			}
		}
		if remaining < 2 {
			return ""
		}
		g.removed = append(g.removed, m)
	}
	return id
}

// loseNode schedules the permanent loss of a node, if one is expendable. In half of the cases, an
// operator later forgets it.
func (g *generator) loseNode() {
	if len(g.plan.memberIDs(ring.Node, "")) < 2 {
		return
	}
	id, at := g.expendableNode(), g.randomTime()
	forget, after := g.IntN(2) == 0, g.randomDuration(1, 60)
	if id == "" {
		return
	}
	g.add(at, "lose "+id, func(w *World) {
		m := w.machines[id]
		if m.running != nil {
			w.kill(m)
		}
		m.gone = true
		w.losePurges(m)
	})
	if forget {
		g.add(at+after, "an operator forgets "+id, func(w *World) { w.forget(w.machines[id]) })
	}
}

// wipe schedules a node restart with an empty disk.
func (g *generator) wipe() {
	id, at := pick(g, g.plan.memberIDs(ring.Node, "")), g.randomTime()
	g.add(at, "kill "+id+", its disk is lost", func(w *World) {
		m := w.machines[id]
		if m.running != nil {
			w.kill(m)
		}
		w.wipe(m)
		w.losePurges(m)
	})
	g.start(at+g.randomDuration(0.5, 60), id)
}

// diskFailure schedules a period during which a node's disk fails reads, writes or both.
func (g *generator) diskFailure() {
	id, at, kind := pick(g, g.plan.memberIDs(ring.Node, "")), g.randomTime(), g.IntN(4)
	what := []string{"writes", "writes", "reads", "reads and writes"}[kind]
	g.add(at, what+" fail at "+id, func(w *World) { w.setDiskFaults(w.machines[id], kind != 2, kind >= 2) })
	g.add(at+g.randomDuration(1, 60), what+" succeed again at "+id, func(w *World) { w.setDiskFaults(w.machines[id], false, false) })
}

// corruption schedules the corruption of a share of the objects on one node's disk.
func (g *generator) corruption() {
	id, share, seed := pick(g, g.plan.memberIDs(ring.Node, "")), []float64{0.05, 0.3, 1}[g.IntN(3)], g.Uint64()
	g.add(g.randomTime(), fmt.Sprintf("corrupt %.0f %% of the copies at %s", share*100, id), func(w *World) {
		r := rand.New(rand.NewPCG(seed, 0))
		n, err := w.machines[id].disk.corruptObjects(func() bool { return r.Float64() < share })
		if err != nil {
			w.t.Error(err)
		}
		w.logEvent("%d copies were corrupted", n)
	})
}

// drain schedules a node to be drained, if one is expendable.
func (g *generator) drain() {
	if len(g.plan.memberIDs(ring.Node, "")) < 2 {
		return
	}
	id, at := g.expendableNode(), g.randomTime()
	if id == "" {
		return
	}
	g.add(at, "drain "+id, func(w *World) {
		if p := w.machines[id].running; p != nil {
			if err := p.NodeRole.Life.Drain(w.t.Context(), 0); err != nil {
				w.logEvent("%s is not drained: %v", id, err)
			}
		}
	})
}

// hotObject schedules 3 s during which every gateway receives 66 requests per second for the same
// zip.
func (g *generator) hotObject() {
	t, at := file(pick(g, []int{1, 3, 4}), 0, ".zip"), g.randomTime()
	g.add(at, "all gateways receive many requests for "+t.String(), func(w *World) {
		for _, gw := range w.gateways() {
			w.clients.running.Go(func() {
				for range 200 {
					time.Sleep(15 * time.Millisecond)
					w.clients.running.Go(func() { w.clients.get(gw, t, requestOptions{}) })
				}
			})
		}
	})
}

// start schedules the restart of a member. The restart is skipped if the member is running or
// permanently gone by then.
func (g *generator) start(at time.Duration, id string) {
	g.add(at, "start "+id, func(w *World) {
		if m := w.machines[id]; m.running == nil && !m.gone {
			w.restart(m)
		}
	})
}

// forget removes a lost node from the cluster, as an operator would.
func (w *World) forget(m *machine) {
	for _, p := range w.live() {
		if p.m.isNode() && !p.m.frozen {
			if err := p.Membership.Forget(w.t.Context(), m.id, true); err != nil {
				w.logEvent("%s is not forgotten: %v", m.id, err)
			}
			w.journal.beginEpoch(1) // World.watch begins further epochs as the other members learn of the removal
			return
		}
	}
}

// wipe deletes the data directory of a stopped machine.
func (w *World) wipe(m *machine) {
	if n := len(m.ended); n > 0 {
		<-m.ended[n-1].down
	}
	synctest.Wait() // let the killed process finish its writes
	if err := m.disk.wipe(); err != nil {
		w.t.Error(err)
	}
}

// setDiskFaults sets whether writes and reads fail on m's disk.
func (w *World) setDiskFaults(m *machine, writes, reads bool) {
	m.disk.failWrites.Store(writes)
	m.disk.failReads.Store(reads)
	w.journal.beginEpoch(1)
}
