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
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxEntries   = 4096
	maxEpochJump = 1 << 32 // how far an epoch may exceed the highest one seen
	tombstoneTTL = 24 * time.Hour
	forgetRetry  = time.Minute // after which sweep returns an overdue member again
)

var errFull = fmt.Errorf("the member table is full (%d entries)", maxEntries)

// table is the member table of a process that gossips. memberlist's callbacks call its methods, so
// those methods must not call memberlist.
type table struct {
	*roster

	id, boot string // node ID and boot ID of this process
	spec     ring.Spec
	started  time.Time
	guard    work.Signal // wakes maintainLocalEntry to check the local entry and any process with the same node ID

	// The remaining fields are guarded by mu.

	own         ring.Member // the local entry as last written; a merge may have replaced the copy in t.members
	provisional bool        // the local entry still has the initial epoch set by New
	founding    founding
	since       time.Time // see tenure
	mayInherit  bool      // the local entry may still take the state that other members report for a previous run
	// previous is the newest entry received for an earlier run of this member, even if outdated.
	previous ring.Member
	replicas ring.ReplicaSetting         // the newest replication factor setting seen in any entry; zero on a gateway
	merged   bool                        // a table from another member has been merged
	alive    map[string]*instance        // instances that memberlist considers alive, by gossip name
	dropped  map[string]droppedTombstone // expired Left and Forgotten entries, by member ID
}

// instance is one run of a member, as seen by memberlist.
type instance struct {
	id, boot string
	gossip   netip.AddrPort
	since    time.Time
	dup      duplicate // used only if the instance has this process's node ID
}

type droppedTombstone struct {
	epoch uint64
	at    time.Time
	node  bool // kept indefinitely, because a stopped node remembers the entry that it replaced
}

func newTable(log *slog.Logger, own ring.Member, spec ring.Spec, version string) *table {
	t := &table{
		roster: newRoster(log), id: own.ID, boot: own.Boot, spec: spec, started: time.Now(), since: time.Now(), guard: work.NewSignal(),
		own: own, provisional: true, mayInherit: own.State == ring.Joining, alive: make(map[string]*instance), dropped: make(map[string]droppedTombstone),
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.put(own) // the caller has validated the entry
	t.records[own.ID].Version = version
	return t
}

// put merges one entry. The caller must hold mu.
func (t *table) put(m ring.Member) error {
	old, known := t.members.Get(m.ID)
	switch {
	case !known && t.members.Len() >= maxEntries:
		return errFull
	case !t.plausible(m.Epoch):
		return fmt.Errorf("member %q: epoch %d is implausibly high", m.ID, m.Epoch)
	case m.Epoch > t.dropped[m.ID].epoch:
	case m.State.IsTombstone() || m.Role != ring.Node:
		return nil
	default: // the sender has missed the removal, and needs a tombstone to learn of it
		m.Epoch, m.State = t.dropped[m.ID].epoch, ring.Left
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
		t.log.Warn("member has different placement settings and owns no partitions: run the same release on all members", "member", m.ID)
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

// plausible reports whether epoch is low enough to accept, so that no member can exhaust the
// epochs. Before the first merge there is no baseline, so it accepts up to ring.MaxEpoch/2.
func (t *table) plausible(epoch uint64) bool {
	if !t.merged {
		return epoch <= ring.MaxEpoch/2
	}
	return epoch <= t.members.Seq()+maxEpochJump
}

// updateLiveness recomputes whether a member is up and logs any change. The caller must hold mu.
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
	t.log.Info(msg, "member", id, "state", e.State.String(), "gossip", r.Gossip.String()) //nolint:sloglint // msg is one of two constants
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

// observe raises the table's sequence number to the previous run's saved epoch, if plausible.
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

// writeOwn replaces the local entry, raising its epoch if necessary so that it exceeds all others.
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

// Entry returns the local entry.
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

// inherit sets e.State to the result of t.inheritedState if other members have reported a previous
// run of this node. A state is inherited at most once.
func (t *table) inherit(e *ring.Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.previous.Epoch > 0 {
		e.State = t.inheritedState(e.State)
		t.mayInherit = false
	}
}

func (t *table) disableInherit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayInherit = false
}

// inheritedState returns the state in which to continue, given the current state and the entry of
// the previous run. An Active node that had left or was forgotten must join again. A Joining node
// that was Active or Leaving has lost its data directory and resumes that state. The caller must
// hold mu.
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

func (t *table) setRTT(name string, rtt time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if in, ok := t.alive[name]; ok && t.records[in.id] != nil {
		r := t.records[in.id]
		r.RTT = cmp.Or(r.RTT, rtt)
		r.RTT += (rtt - r.RTT) / 8
	}
}

// RTT returns the smoothed round-trip time of gossip probes to a member, or 0 if there were none.
func (t *table) RTT(id string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.records[id]; r != nil {
		return r.RTT
	}
	return 0
}

// sweep adds dt to each down member's downtime, returns the members whose total has reached
// outAfter, and drops expired Left and Forgotten entries. While most nodes of a region are down,
// its members' downtime is reset, because the cause is probably a network partition.
func (t *table) sweep(dt, outAfter time.Duration) (overdue []ring.Member) {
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
				r.downFor, overdue = max(0, outAfter-forgetRetry), append(overdue, e)
			}
		}
	}
	maps.DeleteFunc(t.dropped, func(_ string, d droppedTombstone) bool {
		return time.Since(d.at) >= tombstoneTTL && (!d.node || len(t.dropped) > maxEntries)
	})
	return overdue
}

// forgetOverdue marks a member from sweep as Forgotten, unless it has returned since.
func (t *table) forgetOverdue(ctx context.Context, e ring.Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if current, _ := t.members.Get(e.ID); current == e && !t.records[e.ID].Up {
		_ = t.forget(ctx, e, "member forgotten after being down too long") // on failure, sweep returns it again
	}
}

// forget marks a member as Forgotten and logs msg. The caller must hold mu.
func (t *table) forget(ctx context.Context, e ring.Member, msg string) error {
	e.State = ring.Forgotten
	if err := t.put(e); err != nil {
		return err
	}
	identity.LogOf(t.log, identity.OperatorOf(ctx)).WarnContext(ctx, msg, "member", e.ID, "epoch", e.Epoch) //nolint:sloglint // all callers pass a constant message
	return nil
}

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

// drop removes a Left or Forgotten entry after tombstoneTTL. Its epoch is kept,
// so that other members cannot bring the entry back. The caller must hold mu.
func (t *table) drop(e ring.Member, r *record) {
	if e.ID == t.id || time.Since(r.tombstonedAt) < tombstoneTTL || !t.members.Drop(e.ID, e.Epoch) {
		return
	}
	t.dropped[e.ID] = droppedTombstone{e.Epoch, time.Now(), e.Role == ring.Node}
	delete(t.records, e.ID)
	t.entriesChanged.Notify()
}

// downMinusUp returns each region's count of down nodes minus up nodes. The caller must hold mu.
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

// others returns all member processes that memberlist considers alive, except this one.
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

func (t *table) liveAddrs() []netip.AddrPort {
	addrs := sliceutil.Map(t.others(), func(in instance) netip.AddrPort { return in.gossip })
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs
}

// downAddrs returns the last gossip addresses of members that are down and have not left. It
// includes Forgotten ones, so that two halves of a cluster can reconnect without their seeds.
func (t *table) downAddrs() []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, s := range t.Members() {
		if s.Entry.State != ring.Left && !s.Up && s.Gossip.IsValid() {
			addrs = append(addrs, s.Gossip)
		}
	}
	return addrs
}
