package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// regionWorld is a World that runs a regionPlan.
type regionWorld struct {
	*World

	plan   *regionPlan
	ledger *ledger             // only its upstream content is used
	joins  map[string][]string // seed addresses of each added region
	lost   map[string]bool     // permanently lost regions
	ending chan struct{}       // closed to stop drain retries and list comparisons
	users  sync.WaitGroup

	mu      sync.Mutex // guards the following fields
	drains  []*drain
	imports []*imported
	changed map[string]time.Time // time of the last event that may have changed a list, by module path
	found   []violation
}

// drain is the record of one drain command.
type drain struct {
	node *machine
	period
	err    error               // result of the last attempt
	copies map[string][]string // for each of the node's objects, the other nodes that had it when the drain ended
}

// regionSource is a member's upstream in a regionPlan. It serves the modules of publicHost from the
// ledger, and all others from the catalog.
type regionSource struct{ ledgerSource }

// Fetch implements node.Source.
func (s regionSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if strings.HasPrefix(t.Path, publicHost+"/") {
		return s.ledgerSource.Fetch(ctx, t, v, o)
	}
	return s.source.Fetch(ctx, t, v, o)
}

func newRegionWorld(t *testing.T, p *regionPlan) *regionWorld {
	t.Helper()
	w := &regionWorld{
		World: worldFor(t, p.plan), plan: p, ledger: newLedger(), ending: make(chan struct{}),
		joins: map[string][]string{}, lost: map[string]bool{}, changed: map[string]time.Time{},
	}
	p.world, w.modes = w, p.modes
	bundles, err := upstream.New(upstream.Config{})
	if err != nil {
		t.Fatal(err)
	}
	w.openOperatorPort()
	w.configure = func(proc *process, o *config.Options, m *daemon.Machine) {
		m.Upstream = regionSource{ledgerSource{proc.source, w.ledger, bundles}}
		if seeds := w.joins[proc.m.region]; seeds != nil {
			o.Join = seeds
		}
		if !o.Node {
			o.CacheDir = proc.m.disk.dir
		}
	}
	w.populateLists()
	return w
}

// runRegionPlan runs a plan in the current synctest bubble and returns its violations.
func runRegionPlan(t *testing.T, p *regionPlan) (*regionWorld, []violation) {
	t.Helper()
	w := newRegionWorld(t, p)
	general := w.launch(p.plan)
	w.users.Go(w.watchLists)
	w.perform(p.plan)
	general = append(general, w.healAndCheck()...)

	// Wait until the routes have recovered, after which each new file must be fetched only once.
	w.sleep(routeRecoveryTime - convergeTimeout + time.Second)
	for range 4 {
		version := w.release(0)
		for i := range w.gatewaysUp() {
			w.build(i, 0, version)
		}
	}
	general = append(general, w.awaitReplication(false)...)
	close(w.ending)
	w.users.Wait()
	w.checkImports()
	general = append(general, w.shutdown()...)
	general = append(general, w.journal.check()...)
	w.check()
	return w, append(w.found, classify(general)...)
}

func (w *regionWorld) violate(invariant, format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found = append(w.found, violation{invariant, fmt.Sprintf(format, args...)})
}

// wait sleeps for d, and reports false if the run ends first.
func (w *regionWorld) wait(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-w.ending:
		return false
	}
}

// release publishes the next version of a module and returns its number.
func (w *regionWorld) release(mod int) int {
	w.origin.publish(mod)
	return w.origin.count(mod) - 1
}

// build requests the files of a version in the background. It uses the nth running gateway,
// wrapping around if there are fewer.
func (w *regionWorld) build(n, mod, version int) {
	gateways := w.gatewaysUp()
	if len(gateways) == 0 {
		return
	}
	w.clients.running.Go(func() {
		for _, ext := range []string{".info", ".mod", ".zip"} {
			w.clients.get(gateways[n%len(gateways)], file(mod, version, ext), requestOptions{})
		}
	})
}

// interruptZip publishes and requests a large zip, and applies fault f to the region that is
// fetching the zip. If no fetch is seen within 4 s, the fault is not applied.
func (w *regionWorld) interruptZip(gateway int, f *routeFault) {
	const large = 2
	version := w.release(large)
	w.build(gateway, large, version)
	zip := file(large, version, ".zip")
	for range 200 {
		time.Sleep(20 * time.Millisecond)
		for _, running := range w.origin.history() {
			if running.target == zip && running.end.IsZero() && time.Since(running.start) > 60*time.Millisecond {
				f.scope = w.machines[running.by].region
				w.logEvent("that region is %s", f.scope)
				w.breakRoute(f)
				return
			}
		}
	}
}

// addRegion starts the nodes and the gateway of a new region. Their seeds are all existing nodes
// that are not permanently gone.
func (w *regionWorld) addRegion(region string, nodes int) {
	for _, m := range w.nodes("") {
		if !m.gone {
			w.joins[region] = append(w.joins[region], netip.AddrPortFrom(m.host, gossipPort).String())
		}
	}
	for range nodes {
		w.run(w.add(fmt.Sprint("n", len(w.nodes(""))+1), region, "", ring.Node))
	}
	gw := w.add(fmt.Sprint("g", len(w.gateways())+1), region, "", ring.Gateway)
	w.run(gw)
	w.clients.load(gw, w.plan.rate, rand.New(rand.NewPCG(w.plan.seed, 0)))
}

// loseRegion permanently powers off all members of a region.
func (w *regionWorld) loseRegion(region string) {
	w.mu.Lock()
	w.lost[region] = true
	w.mu.Unlock()
	for _, id := range w.order {
		if m := w.machines[id]; m.region == region {
			if m.gone = true; m.running != nil {
				w.crash(m)
			}
		}
	}
	w.journal.beginEpoch(0)
}

// drain removes nodes one after another in the background, with the drain command. It retries
// failed commands as an operator would.
func (w *regionWorld) drain(ids ...string) {
	nodes, handedOver := w.machinesByID(ids), map[*machine]func() time.Time{}
	for _, m := range nodes {
		handedOver[m] = watchHandover(m)
	}
	w.users.Go(func() {
		for _, m := range nodes {
			d := &drain{node: m, period: period{from: time.Now()}}
			w.mu.Lock()
			w.drains = append(w.drains, d)
			w.mu.Unlock()
			for d.err = w.sendDrain(m); d.err != nil && !w.journal.current().gone[m.id]; d.err = w.sendDrain(m) {
				if !w.wait(5 * time.Second) {
					return
				}
			}
			d.to = time.Now()
			d.copies = w.otherCopies(d, handedOver[m]())
		}
	})
}

// watchHandover starts polling m's state. The returned function reports when m was last seen before
// it left the cluster. The drain command cannot supply that time, because it waits for open streams
// and so can return much later.
func watchHandover(m *machine) func() time.Time {
	var last atomic.Int64
	last.Store(time.Now().UnixNano())
	if p := m.running; p != nil {
		go func() {
			for p.Membership.Entry().State != ring.Left {
				last.Store(time.Now().UnixNano())
				select {
				case <-p.done:
					return
				case <-time.After(250 * time.Millisecond):
				}
			}
		}()
	}
	return func() time.Time { return time.Unix(0, last.Load()) }
}

// sendDrain sends a drain command to m, and returns nil once the node reports that it has left.
func (w *regionWorld) sendDrain(m *machine) error {
	return w.admin(m, func(ctx context.Context, client ringmodv1.AdminServiceClient) error {
		stream, err := client.Drain(ctx, &ringmodv1.DrainRequest{NodeId: m.id})
		for err == nil {
			var resp *ringmodv1.DrainResponse
			if resp, err = stream.Recv(); resp.GetState() == ringmodv1.MemberState_MEMBER_STATE_LEFT {
				break
			}
		}
		return err
	})
}

// otherCopies returns, for each object that a drained node had to hand over, the other nodes that
// have it.
func (w *regionWorld) otherCopies(d *drain, handedOver time.Time) map[string][]string {
	const tooNew = 11 * time.Second // a busy node need not hand over objects that it fetched in its last 10 s
	w.journal.mu.Lock()
	nodes := w.journal.nodes
	w.journal.mu.Unlock()
	copies := map[string][]string{}
	for _, name := range d.node.disk.storedBefore(slices.MaxFunc([]time.Time{d.from, handedOver.Add(-tooNew)}, time.Time.Compare)) {
		copies[name] = nil
		for _, m := range nodes {
			if m != d.node && m.disk.has(name) {
				copies[name] = append(copies[name], m.id)
			}
		}
	}
	return copies
}
