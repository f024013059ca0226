package member

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxEntries   = 4096
	maxEpochJump = 1 << 32 // above the highest epoch seen
	tombstoneTTL = 24 * time.Hour
)

var errFull = fmt.Errorf("the member table is full (%d entries)", maxEntries)

// table is the roster of a process that gossips. It is changed from within memberlist's
// callbacks, so no method may call memberlist.
type table struct {
	*roster

	id, boot string // the own ones
	spec     ring.Spec
	started  time.Time
	guard    work.Signal // the own entry or a rival needs attention

	// What follows is guarded by mu.

	own         ring.Member // as written last; members may hold what others made of it
	provisional bool        // own was written before the others' epochs were known
	mayInherit  bool        // own may still be given the state of an earlier life
	// ancestor is the last entry of an earlier life that others have told of, also if own
	// has outranked it from the start.
	previous ring.Member
	replicas ring.ReplicaSetting         // the newest seen in any entry; zero on a gateway
	merged   bool                        // a table was merged
	alive    map[string]*instance        // by gossip name, what memberlist takes for alive
	dropped  map[string]droppedTombstone // by id
}

type instance struct {
	id, boot string
	gossip   netip.AddrPort
	since    time.Time
	dup      duplicate // used if it bears the own id
}

// tombstone is what is left of a dropped one.
type droppedTombstone struct {
	epoch uint64
	at    time.Time
}

func newTable(log *slog.Logger, own ring.Member, spec ring.Spec, version string) *table {
	t := &table{
		roster: newRoster(log), id: own.ID, boot: own.Boot, spec: spec, started: time.Now(), guard: work.NewSignal(),
		own: own, provisional: true, mayInherit: own.State == ring.Joining, alive: make(map[string]*instance), dropped: make(map[string]droppedTombstone),
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.put(own) // has passed Check
	t.records[own.ID].Version = version
	return t
}

// put merges one entry. The caller holds mu.
func (t *table) put(m ring.Member) error {
	old, known := t.members.Get(m.ID)
	switch {
	case !known && t.members.Len() >= maxEntries:
		return errFull
	case !t.plausible(m.Epoch):
		return fmt.Errorf("member %q: epoch %d is implausibly high", m.ID, m.Epoch)
	case m.Epoch <= t.dropped[m.ID].epoch:
		return nil
	}
	if m.ID == t.id && m.Boot != t.own.Boot && (m.Epoch > t.previous.Epoch || m.Epoch == t.previous.Epoch && m.State > t.previous.State) {
		t.previous = m
		t.guard.Notify()
	}
	changed, err := t.members.Put(m)
	if err != nil {
		return err
	}
	t.noteReplicas(m.Replicas)
	if !changed {
		return nil
	}
	t.entriesChanged.Notify()
	if m.Role == ring.Node && !m.State.IsTombstone() && !t.spec.Places(m) && (!known || old.Spec != m.Spec) {
		t.log.Warn("member has different placement settings and owns no partitions", "member", m.ID)
	}
	r := t.records[m.ID]
	if r == nil {
		r = &record{Status: Status{Since: time.Now(), Up: m.ID == t.id}}
		t.records[m.ID] = r
	}
	r.downFor = 0
	if !m.State.IsTombstone() {
		r.tombstonedAt = time.Time{}
	} else if r.tombstonedAt.IsZero() {
		r.tombstonedAt = time.Now()
	}
	if m.ID == t.id {
		t.guard.Notify()
	}
	t.updateLiveness(m.ID)
	return nil
}

// plausible keeps others from using up the epochs. A process that knows no other has nothing
// to compare with, but must keep room for its own.
func (t *table) plausible(epoch uint64) bool {
	if !t.merged {
		return epoch <= ring.MaxEpoch/2
	}
	return epoch <= t.members.Seq()+maxEpochJump
}

// refresh works out anew whether a member is up. The caller holds mu.
func (t *table) updateLiveness(id string) {
	e, known := t.members.Get(id)
	if !known {
		return
	}
	r := t.records[id]
	in := t.alive[gossipName(id, e.Boot)]
	if in != nil {
		r.Gossip = in.gossip
	}
	if !t.setUp(id, in != nil || id == t.id) {
		return
	}
	msg := "member is down"
	if r.Up {
		msg = "member is up"
	}
	t.log.Info(msg, "member", id, "state", e.State.String(), "gossip", r.Gossip.String()) //nolint:sloglint // two constants
}

func (t *table) join(name string, gossip netip.AddrPort, m meta) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	in, ok := t.alive[name]
	if !ok {
		in = &instance{id: m.entry.ID, boot: m.entry.Boot, since: time.Now()}
		t.alive[name] = in
	}
	in.gossip = gossip
	err := t.put(m.entry)
	if r := t.records[in.id]; r != nil && in.id != t.id {
		r.Gossip, r.Disk, r.Load, r.Version = gossip, int(m.disk), int(m.load), m.version
	}
	t.updateLiveness(in.id)
	if in.id == t.id && in.boot != t.boot {
		t.guard.Notify()
	}
	return err
}

func (t *table) leave(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if in, ok := t.alive[name]; ok {
		delete(t.alive, name)
		t.updateLiveness(in.id)
		if in.id == t.id {
			t.guard.Notify()
		}
	}
}

// merge takes in a whole table, but for what is wrong with it.
func (t *table) merge(cluster string, v *ringmodv1.View) error {
	if v.GetCluster() != cluster {
		t.refused.Add(1)
		return fmt.Errorf("the member table belongs to cluster %q, not %q", v.GetCluster(), cluster)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range v.GetMembers() {
		m, err := decodeMember(p)
		if err == nil {
			err = t.put(m)
		}
		if err != nil {
			t.reject("rejected entry in member table", err)
		}
	}
	if t.plausible(v.GetViewSeq()) {
		t.members.Observe(v.GetViewSeq())
	}
	t.merged = true
	t.guard.Notify()
	return nil
}

// observe notes an epoch that was written in an earlier life.
func (t *table) observe(epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.plausible(epoch) {
		t.members.Observe(epoch)
	}
}

// next returns the local entry with an epoch above all others and the newest replica setting.
func (t *table) next() ring.Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.own
	own.Epoch, own.Replicas = t.members.NextEpoch(), t.replicas
	return own
}

// writeOwn replaces the own entry and puts it above all others, with the epoch it has
// if that is high enough still.
func (t *table) writeOwn(own ring.Member) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	own.Epoch = max(own.Epoch, t.members.NextEpoch())
	if own.State == ring.Forgotten {
		return ErrSelf
	}
	if err := t.put(own); err != nil {
		return err
	}
	t.own, t.provisional = own, false
	return nil
}

// Entry returns the own entry.
func (t *table) Entry() ring.Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.own
}

func (t *table) ownMeta() meta {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[t.id]
	return meta{t.own, uint32(r.Disk), uint32(r.Load), r.Version}
}

// inherit gives e the state in which it goes on, once, when others have told of an
// earlier life.
func (t *table) inherit(e *ring.Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.previous.Epoch > 0 {
		e.State = t.inheritedState(e.State)
		t.mayInherit = false
	}
}

// settle says that the state is no longer that of an earlier life.
func (t *table) disableInherit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayInherit = false
}

// legacy returns the state in which a member goes on that has begun in state: one that was
// forgotten joins anew, one that has lost its data folder is what it was. The caller holds
// mu.
func (t *table) inheritedState(state ring.State) ring.State {
	prevState := t.previous.State
	switch {
	case !t.mayInherit:
	case state == ring.Active && prevState.IsTombstone():
		return ring.Joining
	case state == ring.Joining && (prevState == ring.Active || prevState == ring.Leaving):
		return prevState
	}
	return state
}

func (t *table) setLoad(disk, load int) (changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[t.id]
	changed = r.Disk != disk || r.Load != load
	r.Disk, r.Load = disk, load
	return changed
}

// setRTT smooths the times of probes, an eighth at a time.
func (t *table) setRTT(name string, rtt time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if in, ok := t.alive[name]; ok && t.records[in.id] != nil {
		r := t.records[in.id]
		r.RTT = cmp.Or(r.RTT, rtt)
		r.RTT += (rtt - r.RTT) / 8
	}
}

// RTT returns the round trip of the last probe of a member by gossip, 0 if there
// was none.
func (t *table) RTT(id string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.records[id]; r != nil {
		return r.RTT
	}
	return 0
}

// sweep ages what it has watched for dt since the last sweep: members that are
// down for too long are forgotten, unless most of their region is, and old tombstones dropped.
func (t *table) sweep(ctx context.Context, dt, outAfter time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	excessDown := t.downMinusUp()
	for _, e := range t.members.All() {
		switch r := t.records[e.ID]; {
		case e.State.IsTombstone():
			t.drop(e, r)
		case r.Up, excessDown[e.Region] > 0:
			r.downFor = 0
		default:
			if r.downFor += dt; r.downFor >= outAfter {
				_ = t.forget(ctx, e, "member forgotten after being down too long") // or at the next sweep
			}
		}
	}
	maps.DeleteFunc(t.dropped, func(_ string, d droppedTombstone) bool { return time.Since(d.at) >= tombstoneTTL })
}

// forget writes that a member is gone. The caller holds mu.
func (t *table) forget(ctx context.Context, e ring.Member, msg string) error {
	e.State = ring.Forgotten
	if err := t.put(e); err != nil {
		return err
	}
	identity.LogOf(t.log, identity.OperatorOf(ctx)).WarnContext(ctx, msg, "member", e.ID, "epoch", e.Epoch) //nolint:sloglint // constants of the callers
	return nil
}

// forgetByOrder forgets a member because an operator says so.
func (t *table) forgetByOperator(ctx context.Context, id string, force bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.members.Get(id)
	switch {
	case id == t.id:
		return ErrSelf
	case !ok:
		return ErrUnknown
	case e.State.IsTombstone():
		return nil
	case t.records[id].Up && !force:
		return ErrUp
	}
	return t.forget(ctx, e, "member forgotten by operator")
}

// drop ends a tombstone. Its epoch stays known for as long again, or else others
// that drop it a little later would bring it back.
func (t *table) drop(e ring.Member, r *record) {
	if e.ID == t.id || time.Since(r.tombstonedAt) < tombstoneTTL || !t.members.Drop(e.ID, e.Epoch) {
		return
	}
	t.dropped[e.ID] = droppedTombstone{e.Epoch, time.Now()}
	delete(t.records, e.ID)
	t.entriesChanged.Notify()
}

// cutOff returns by region how many more of the nodes that are in are down than up.
func (t *table) downMinusUp() map[string]int {
	diff := make(map[string]int)
	for _, e := range t.members.All() {
		switch {
		case e.Role != ring.Node || e.State.IsTombstone():
		case t.records[e.ID].Up:
			diff[e.Region]--
		default:
			diff[e.Region]++
		}
	}
	return diff
}

func (t *table) hasMerged() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.merged
}

// others returns the instances that are alive, but for this one.
func (t *table) others() []instance {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []instance
	for _, in := range t.alive {
		if in.boot != t.boot || in.id != t.id {
			all = append(all, *in)
		}
	}
	return all
}

// living returns where others that are alive gossip.
func (t *table) liveAddrs() []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, in := range t.others() {
		addrs = append(addrs, in.gossip)
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs
}

// missing returns where members that are down gossiped last: those that are in, and
// those that were forgotten in the last day, or else two halves of a cluster that have
// forgotten each other would depend on their seeds.
func (t *table) downAddrs() []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, s := range t.Members() {
		if s.Entry.State != ring.Left && !s.Up && s.Gossip.IsValid() {
			addrs = append(addrs, s.Gossip)
		}
	}
	return addrs
}
