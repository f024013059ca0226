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
	duplicateGrace     = 3 * time.Second  // within which a rival that lives has sent a claim
	claimRetryInterval = 15 * time.Second // once it had its chance
	ageMargin          = 5 * time.Second  // ages closer than this are equal, the smaller boot id stays
	claimKind          = 1
	claimHeaderLen     = 25 // bytes before the id
)

// rival is what is known of an instance that bears the own node id.
type duplicate struct {
	lastClaim time.Time // when the last claim was sent
	lost      bool      // it has shown to be younger
}

// claim is what a process says to another one with its node id: 0x01, three big-endian uint64
// (boot id of the sender, boot id of the receiver, age of the sender in ms) and the node id.
type claim struct {
	id       string
	from, to uint64 // boot ids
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

// judge answers a claim: an error if this process is the one to stop.
func (t *table) handleClaim(c claim, age time.Duration) error {
	own := bootNumber(t.boot)
	if c.id != t.id || c.to != own || c.from == own {
		return nil
	}
	wins := own < c.from
	if d := age - c.age; d > ageMargin || d < -ageMargin {
		wins = d > 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	in := t.alive[gossipName(t.id, bootString(c.from))]
	if !wins {
		where := "unknown address"
		if in != nil {
			where = in.gossip.String()
		}
		return fmt.Errorf("%w: %s at %s has been running for %s: stop it, or use a different --node-id",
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

// rivals returns the instances that are due for a claim, each with the boot id in it.
func (t *table) dueDuplicates(ctx context.Context) map[uint64]memberlist.Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	due := make(map[uint64]memberlist.Node)
	for name, in := range t.alive {
		interval := guardTick
		if time.Since(in.since) > duplicateGrace {
			interval = claimRetryInterval
		}
		if in.id != t.id || in.boot == t.boot || time.Since(in.dup.lastClaim) < interval {
			continue
		}
		if in.dup.lastClaim.IsZero() {
			level := slog.LevelWarn
			if time.Since(t.started) < time.Minute { // it may be what is left of the last life
				level = slog.LevelInfo
			}
			t.log.Log(ctx, level, "another process with this node ID appears to be running", "member", t.id, "gossip", in.gossip.String())
		}
		in.dup.lastClaim = time.Now()
		due[bootNumber(in.boot)] = memberlist.Node{Name: name, Addr: net.IP(in.gossip.Addr().AsSlice()), Port: in.gossip.Port()}
	}
	return due
}

// mustRewrite reports whether the table holds something else than the own entry and
// this process should say so. A rival that is alive gets time to show itself first, so
// that two processes do not write the entry in turns.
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
	return !alive || in.dup.lost || time.Since(in.since) >= duplicateGrace
}

// guardOwn keeps the own entry standing, and others informed of it.
func (m *Membership) maintainLocalEntry(ctx context.Context, list *memberlist.Memberlist) {
	var claims sync.WaitGroup
	defer claims.Wait()
	tick := time.NewTicker(guardTick)
	defer tick.Stop()
	for alone := true; ; {
		select {
		case <-ctx.Done():
			return
		case <-m.announce:
			m.broadcastMeta(ctx, list, time.Nanosecond)
			continue
		case <-m.guard:
		case <-tick.C:
		}
		for boot, to := range m.dueDuplicates(ctx) {
			msg := claim{m.id, bootNumber(m.boot), boot, time.Since(m.started)}.encode()
			claims.Go(func() { // either way may be cut; it is repeated while both are alive
				_ = list.SendBestEffort(&to, msg)
				_ = list.SendReliable(&to, msg)
			})
		}
		merged := m.hasMerged()
		if m.mustRewrite() {
			m.rewrite(ctx)
		}
		if merged && alone { // and the state of an earlier life is the own one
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

// update gives memberlist the metadata of now. Waiting longer than a moment is of
// use only to a process that stops afterwards.
func (m *Membership) broadcastMeta(ctx context.Context, list *memberlist.Memberlist, wait time.Duration) {
	m.updating.lock()
	defer m.updating.unlock()
	if err := list.UpdateNode(wait); err != nil && wait > time.Nanosecond {
		m.log.WarnContext(ctx, "failed to broadcast the local member entry", "err", err)
	}
}
