package member

import (
	"cmp"
	"context"
	"net/netip"
	"reflect"
	"time"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// history is what a node remembers of its cluster across restarts.
type history struct {
	founding

	Nodes []savedNode `json:"nodes,omitempty"`
	// Dropped has the epochs of the nodes whose Left or Forgotten entry has expired, by ID.
	Dropped map[string]uint64 `json:"dropped,omitempty"`
	// The node has used its ID at the gossip address Address from the time Since; see table.tenure.
	Address netip.AddrPort `json:"address,omitzero"`
	Since   time.Time      `json:"since,omitzero"`
}

// savedNode is another node's place in the member table.
type savedNode struct {
	Entry   []byte         `json:"entry"` // a ringmodv1.Member
	Gossip  netip.AddrPort `json:"gossip,omitzero"`
	Removed time.Time      `json:"removed,omitzero"` // see record.tombstonedAt
}

// restore adds the remembered nodes, which count as down until gossip finds them.
func (t *table) restore(h history, address netip.AddrPort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.founding = h.founding
	if ahead := time.Until(h.Since); !h.Since.IsZero() && ahead <= yieldTime && (h.Address == address || ahead > 0) {
		t.since = time.Now().Add(ahead) // follows the monotonic clock
	}
	for _, n := range h.Nodes {
		var p ringmodv1.Member
		err := proto.Unmarshal(n.Entry, &p)
		e, invalid := decodeMember(&p)
		if e.ID == t.id {
			continue
		}
		if err = cmp.Or(err, invalid); err == nil {
			err = t.put(e)
		}
		if err != nil {
			t.log.Warn("ignoring a saved member", "err", err)
			continue
		}
		r := t.records[e.ID]
		r.Gossip = n.Gossip
		if !n.Removed.IsZero() && n.Removed.Before(r.tombstonedAt) {
			r.tombstonedAt = n.Removed
		}
	}
	for id, epoch := range h.Dropped {
		t.dropped[id] = droppedTombstone{epoch: epoch, node: true}
	}
}

func (t *table) history(address netip.AddrPort) history {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := history{founding: t.founding, Address: address, Since: t.since, Dropped: make(map[string]uint64)}
	for _, e := range t.members.All() {
		if e.Role == ring.Node && e.ID != t.id {
			entry, _ := proto.Marshal(encodeMember(e)) // a checked entry has only valid strings
			h.Nodes = append(h.Nodes, savedNode{entry, t.records[e.ID].Gossip, t.records[e.ID].tombstonedAt})
		}
	}
	for id, d := range t.dropped {
		if d.node {
			h.Dropped[id] = d.epoch
		}
	}
	return h
}

// keepHistory saves the history whenever it changes, and the members' addresses regularly, until ctx is done.
func (m *Membership) keepHistory(ctx context.Context) {
	for tick := time.Tick(saveInterval); ctx.Err() == nil; {
		changed := m.Changed()
		m.saveHistory(ctx)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-tick:
			m.persister.saveSeeds(ctx, m.liveAddrs())
		}
	}
}

func (m *Membership) saveHistory(ctx context.Context) {
	m.checkSeeds() // may end the node's time as a founder
	m.persister.update(ctx, func(next *Saved) bool {
		before := next.history
		next.history = m.history(m.advertise)
		if live := m.liveAddrs(); len(next.Seeds) == 0 && len(live) > 0 { // a directory without seeds counts as standalone
			next.Seeds = []string{live[0].String()}
		}
		return !reflect.DeepEqual(before, next.history)
	})
}
