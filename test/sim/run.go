package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// runPlan runs a plan in the current synctest bubble, and returns the world and its invariant
// violations.
func runPlan(t *testing.T, p *plan) (*World, []string) {
	t.Helper()
	w := worldFor(t, p)
	violations := w.launch(p)
	w.perform(p)
	violations = append(violations, w.healAndCheck()...)
	violations = append(violations, w.awaitReplication(p.autoForget)...)
	violations = append(violations, w.shutdown()...)
	return w, append(violations, w.journal.check()...)
}

// worldFor returns an empty world with the settings of a plan.
func worldFor(t *testing.T, p *plan) *World {
	t.Helper()
	spec := ring.DefaultSpec()
	spec.Replicas = p.replicas
	w := newWorld(t, p.seed, spec)
	w.memory, w.diskLimit, w.pullRate = p.memory, p.diskLimit, p.pullRate
	w.setDelays(p.near, p.far)
	return w
}

// launch starts the initial members and their clients, and returns the violations so far.
func (w *World) launch(p *plan) []string {
	r := rand.New(rand.NewPCG(p.seed, 1))
	for mod, n := range p.published {
		for range n {
			w.origin.publish(mod)
		}
	}
	for _, m := range p.members {
		w.run(w.add(m.id, m.region, m.zone, m.role))
		time.Sleep(time.Duration(r.Int64N(int64(300 * time.Millisecond))))
	}
	var violations []string
	if _, err := w.converge(convergeTimeout); err != nil {
		violations = append(violations, "I5 in the beginning: "+err.Error())
	}
	w.seedCopies(r, p.cachedShare)
	w.net.SetLoss(p.loss)
	w.journal.resetEpochs()
	for i, gw := range w.gateways() {
		w.clients.load(gw, p.rate, rand.New(rand.NewPCG(p.seed, uint64(i+2))))
	}
	return violations
}

// perform runs the plan's actions at their scheduled times, and returns when p.length has elapsed.
// It skips actions that are scheduled after that.
func (w *World) perform(p *plan) {
	begin := time.Now()
	for _, a := range p.actions {
		if a.at >= p.length {
			break
		}
		w.sleep(a.at - time.Since(begin))
		if a.text != "" {
			w.logEvent("%s", a.text)
		}
		a.do(w)
	}
	w.sleep(p.length - time.Since(begin))
}

// healAndCheck ends all faults, and checks that the members converge (I5) and that every gateway
// then serves every module, unless a purge explains the refusal.
func (w *World) healAndCheck() []string {
	w.logEvent("heal")
	w.net.SetLoss(0)
	w.heal()
	healed := time.Now()
	var violations []string
	took, err := w.converge(convergeTimeout)
	if err != nil {
		violations = append(violations, "I5 "+err.Error())
	} else {
		w.logEvent("converged after %s", took)
	}
	w.sleep(convergeTimeout - time.Since(healed))
	for _, gw := range w.gatewaysUp() {
		for mod := range zipSizes {
			for _, t := range []string{"/@v/list", "/@latest", "/@v/" + versionOf(0) + ".zip", "/@v/" + versionOf(0) + ".info"} {
				if r := w.clients.get(gw, target.MustParse(modulePath(mod)+t), requestOptions{}); (r.status != 200 || !r.complete) && !w.isPurgeRefusal(r) {
					violations = append(violations, "after healing: "+w.journal.describe(r)+fmt.Sprint(" ", r.err))
				}
			}
		}
	}
	return violations
}

// isPurgeRefusal reports whether r is a 404 or 410 that a purge can explain.
func (w *World) isPurgeRefusal(r response) bool {
	w.journal.mu.Lock()
	defer w.journal.mu.Unlock()
	return r.complete && (r.status == 404 || r.status == 410) && w.journal.maybePurged(r.target, r.start, r.end)
}

// seedCopies stores the given fraction of the published versions in each region. A version usually
// goes to all its replicas, and otherwise to one random node in its preference order.
func (w *World) seedCopies(r *rand.Rand, share float64) {
	view := w.placement()
	for mod := range zipSizes {
		for version := range w.origin.count(mod) {
			for _, region := range w.regions() {
				if r.Float64() >= share {
					continue
				}
				t := file(mod, version, ".info")
				ranks := view.Current().Ranks(region, ring.OfTarget(t))
				if len(ranks) == 0 {
					continue
				}
				holders := ranks[:min(len(ranks), w.spec.Replicas)]
				if r.IntN(4) == 0 {
					holders = ranks[r.IntN(len(ranks)):][:1]
				}
				for _, i := range holders {
					w.storeVersion(w.machines[view.Member(i).ID], mod, version)
				}
			}
		}
	}
}

// storeVersion writes the files of a version directly to m's disk.
func (w *World) storeVersion(m *machine, mod, version int) {
	w.t.Helper()
	for _, ext := range []string{".info", ".mod", ".zip"} {
		t := file(mod, version, ext)
		h1, err := hashOf(t.Module(), mod, ext)
		if err == nil {
			err = m.disk.put(t.String(), immutableContent(t, mod), h1)
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

// logEvent adds a line to the timeline.
func (w *World) logEvent(format string, args ...any) {
	w.timeline = append(w.timeline, fmt.Sprintf("%7.1fs ", w.elapsed().Seconds())+fmt.Sprintf(format, args...))
}
