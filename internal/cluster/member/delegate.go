package member

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/work"
)

const msgRejectedTable = "rejected member table"

// delegate implements memberlist's callbacks. Most of them run with memberlist's lock held, so they
// must not call memberlist. They must not retain their arguments either.
type delegate struct{ m *Membership }

var (
	_ memberlist.Delegate      = delegate{}
	_ memberlist.EventDelegate = delegate{}
	_ memberlist.AliveDelegate = delegate{}
	_ memberlist.PingDelegate  = delegate{}
)

// NodeMeta returns the encoded local entry. New has checked that it fits the size limit.
func (d delegate) NodeMeta(int) []byte { return d.encode(d.m.ownMeta().encode()) }

func (d delegate) encode(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		d.m.log.Error("failed to encode gossip state", "err", err)
	}
	return b
}

// NotifyAlive rejects a node with an invalid address or metadata.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	_, _, err := decodeNode(n)
	if err != nil {
		d.m.refused.Add(1)
	}
	return err
}

func (d delegate) NotifyJoin(n *memberlist.Node) { d.NotifyUpdate(n) }

func (d delegate) NotifyUpdate(n *memberlist.Node) {
	addr, md, err := decodeNode(n)
	if err != nil {
		return // already counted by NotifyAlive
	}
	if err := d.m.join(n.Name, addr, md); err != nil {
		d.m.reject("rejected member entry", err)
	}
}

func (d delegate) NotifyLeave(n *memberlist.Node) { d.m.leave(n.Name) }

// NotifyMsg handles a claim, the message from a process that may have the same node ID.
func (d delegate) NotifyMsg(b []byte) {
	c, ok := decodeClaim(b)
	if !ok {
		d.m.refused.Add(1)
		return
	}
	if err := d.m.handleClaim(c, d.m.tenure()); err != nil {
		work.TrySend(d.m.fatal, err)
	}
}

func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }

func (d delegate) LocalState(bool) []byte { return d.encode(d.m.Snapshot()) }

func (d delegate) MergeRemoteState(b []byte, _ bool) {
	v, err := decodeView(b)
	if err != nil {
		d.m.reject(msgRejectedTable, err)
		return
	}
	if err := d.m.Merge(v); err != nil {
		d.m.warnLimited(msgRejectedTable, err)
	}
}

func (d delegate) AckPayload() []byte { return nil }

func (d delegate) NotifyPingComplete(n *memberlist.Node, rtt time.Duration, _ []byte) {
	d.m.setRTT(n.Name, rtt)
	d.m.ports.noteAck(n.Name)
}

func decodeNode(n *memberlist.Node) (netip.AddrPort, meta, error) {
	ip, ok := netip.AddrFromSlice(n.Addr)
	ip = ip.Unmap()
	if !ok || n.Port == 0 || ip.IsUnspecified() || ip.IsMulticast() {
		return netip.AddrPort{}, meta{}, fmt.Errorf("invalid gossip address %s port %d", n.Addr, n.Port)
	}
	md, err := decodeMeta(n.Name, n.Meta)
	return netip.AddrPortFrom(ip, n.Port), md, err
}
