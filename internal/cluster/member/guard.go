package member

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/ring"
)

const (
	guardTick          = time.Second
	duplicateGrace     = 3 * time.Second  // time allowed for another process with this node ID to send its claim message
	claimRetryInterval = 15 * time.Second // time between claim messages once duplicateGrace has passed
	ageMargin          = 5 * time.Second  // the longest expected delay of a claim
	tieClaims          = 3                // claims sent without a decision before the smaller boot ID wins
	yieldTime          = time.Hour        // after losing a conflict, a data directory loses all others for this long
	claimKind          = 1
	claimHeaderLen     = 25 // bytes before the node ID in an encoded claim
)

// duplicate tracks the conflict with another process that uses this process's node ID.
type duplicate struct {
	lastClaim time.Time // when the last claim was sent to the other process
	sent      int       // claims sent since the first one was received
	lost      bool      // the other process lost the conflict and must stop
}

// claim is the message by which two processes with the same node ID decide which one keeps running.
// It is encoded as 0x01, three big-endian uint64 values (sender's boot ID, receiver's boot ID,
// sender's age in ms) and the node ID.
type claim struct {
	id       string
	from, to uint64 // boot IDs of the sender and the receiver
	age      time.Duration
}

func (c claim) encode() []byte {
	b := []byte{claimKind}
	b = binary.BigEndian.AppendUint64(b, c.from)
	b = binary.BigEndian.AppendUint64(b, c.to)
	b = binary.BigEndian.AppendUint64(b, uint64(c.age.Milliseconds()))
	return append(b, c.id...)
}

func decodeClaim(b []byte) (claim, bool) {
	if len(b) <= claimHeaderLen || len(b) > claimHeaderLen+ring.MaxIDLen || b[0] != claimKind {
		return claim{}, false
	}
	return claim{
		id:   string(b[claimHeaderLen:]),
		from: binary.BigEndian.Uint64(b[1:]),
		to:   binary.BigEndian.Uint64(b[9:]),
		age:  time.Duration(min(binary.BigEndian.Uint64(b[17:]), 1<<43)) * time.Millisecond,
	}, true
}

// tenure returns for how long the node has used its ID at its present address, including earlier
// runs. A copy of its data directory on another machine starts at zero.
func (t *table) tenure() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(0, time.Since(t.since))
}

// handleClaim decides which of two processes with the same node ID keeps running, by comparing the
// sender's tenure (c.age) with this process's (age). It returns an error matching ErrDuplicate if
// this process must stop, and ignores messages meant for another process.
func (t *table) handleClaim(c claim, age time.Duration) error {
	own := bootNumber(t.boot)
	if c.id != t.id || c.to != own || c.from == own {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	in := t.alive[gossipName(t.id, bootString(c.from))]
	// The delay of a claim makes its sender look newer, so both processes can appear to win, but never to lose.
	tie := in != nil && in.dup.sent >= tieClaims && age-c.age <= ageMargin
	if age < c.age || tie && own > c.from {
		t.since = time.Now().Add(yieldTime)
		where := "another address"
		if in != nil {
			where = in.gossip.String()
		}
		return fmt.Errorf("%w: %s at %s has had it for %s: stop that process or, to add this one, give it another --node-id and an empty --data-dir",
			ErrDuplicate, t.id, where, c.age.Round(time.Second))
	}
	if in != nil && !in.dup.lost {
		in.dup.lost = true
		t.guard.Notify()
		t.log.Error("another process uses this node ID and must stop",
			"member", t.id, "gossip", in.gossip.String())
	}
	return nil
}

// dueDuplicates returns, by boot ID, the other processes with this node ID to which a claim should
// be sent now. It records those claims as sent.
func (t *table) dueDuplicates(ctx context.Context) map[uint64]memberlist.Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	due := make(map[uint64]memberlist.Node)
	for name, in := range t.alive {
		interval := guardTick
		if time.Since(in.since) > duplicateGrace && (!in.dup.lost || in.dup.sent > 2*tieClaims) {
			interval = claimRetryInterval
		}
		if in.id != t.id || in.boot == t.boot || time.Since(in.dup.lastClaim) < interval {
			continue
		}
		if in.dup.lastClaim.IsZero() {
			level := slog.LevelWarn
			if time.Since(t.started) < time.Minute { // the duplicate may be a stale record of this node's previous run
				level = slog.LevelInfo
			}
			t.log.Log(ctx, level, "another process with this node ID appears to be running", "member", t.id, "gossip", in.gossip.String())
		}
		in.dup.lastClaim = time.Now()
		if in.dup.lost {
			in.dup.sent++
		}
		due[bootNumber(in.boot)] = memberlist.Node{Name: name, Addr: net.IP(in.gossip.Addr().AsSlice()), Port: in.gossip.Port()}
	}
	return due
}

// mustRewrite reports whether the local entry needs a new epoch: the table has lost or replaced it,
// or it must adopt a replica setting or its previous run's state. If a live process with the same
// node ID replaced the entry, the rewrite is delayed by up to duplicateGrace, so that the two
// processes do not keep overwriting each other's entry.
func (t *table) mustRewrite() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	cur, ok := t.members.Get(t.id)
	switch {
	case t.own.State == ring.Left:
		return false
	case !ok:
		return true
	case cur == t.own:
		return t.own.Replicas != t.replicas || t.merged && (t.provisional && t.members.Seq() > t.own.Epoch || t.inheritedState(t.own.State) != t.own.State)
	case cur.Boot == t.own.Boot:
		return true
	}
	in, alive := t.alive[gossipName(t.id, cur.Boot)]
	self := t.alive[gossipName(t.id, t.boot)]
	ended := !alive || (self != nil && self.gossip == in.gossip) // two processes cannot share an address
	return ended || in.dup.lost || time.Since(in.since) >= duplicateGrace
}

// maintainLocalEntry runs until ctx is done. It broadcasts metadata changes, sends claims (see type
// claim) to other processes that use this node ID, rewrites the local entry when necessary, and
// closes Joined after the first merge.
func (m *Membership) maintainLocalEntry(ctx context.Context, list *memberlist.Memberlist) {
	var claims sync.WaitGroup
	defer claims.Wait()
	tick := time.Tick(guardTick)
	for alone := true; ; {
		select {
		case <-ctx.Done():
			return
		case <-m.announce:
			m.broadcastMeta(ctx, list, time.Nanosecond)
			continue
		case <-m.guard:
		case <-tick:
		}
		for boot, to := range m.dueDuplicates(ctx) {
			msg := claim{m.id, bootNumber(m.boot), boot, m.tenure()}.encode()
			claims.Go(func() { // use both UDP and TCP, as one may be blocked; ignore errors, as claims are repeated
				_ = list.SendBestEffort(&to, msg)
				_ = list.SendReliable(&to, msg)
			})
		}
		merged := m.hasMerged()
		if m.mustRewrite() {
			m.rewrite(ctx)
		}
		if merged && alone { // any state inherited from a previous run has been applied by now
			alone = false
			m.joined.Open()
			m.firstMerge.Notify()
		}
	}
}

func (m *Membership) rewrite(ctx context.Context) {
	oldEpoch := m.Entry().Epoch
	if err := m.write(ctx, m.inherit); err != nil {
		m.log.ErrorContext(ctx, "failed to update the local member entry", "err", err)
		return
	}
	own := m.Entry()
	m.log.InfoContext(ctx, "local member entry updated", "state", own.State.String(), "epoch", own.Epoch, "epoch_before", oldEpoch)
}

// broadcastMeta broadcasts the metadata and blocks until it is sent or timeout elapses. Only a
// leaving process needs to block; others pass 1 ns, because 0 means no limit.
func (m *Membership) broadcastMeta(ctx context.Context, list *memberlist.Memberlist, timeout time.Duration) {
	m.updating.lock()
	defer m.updating.unlock()
	if err := list.UpdateNode(timeout); err != nil && timeout > time.Nanosecond {
		m.log.WarnContext(ctx, "failed to broadcast the local member entry", "err", err)
	}
}
