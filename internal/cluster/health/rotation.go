package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The values of Rotation.kind.
const (
	KindClusterKey = "cluster-key"
	KindCA         = "ca"
	KindGossipKey  = "gossip-key"
)

// Rotations compares the keys of all members and reporting gateways. It returns an entry for the
// cluster key or the CAs, followed by one for the gossip keys, and omits kinds that no member
// reports. A cluster key contains the gossip keys, so they then get an entry only if they alone differ.
func Rotations(r *ringmodv1.StatusResponse) []*ringmodv1.Rotation {
	holders := newCluster(r, time.Time{}).keyHolders()
	peer, gossip := compareAuthorities(holders), compareGossipKeys(holders)
	var all []*ringmodv1.Rotation
	if peer.GetKind() != "" {
		all = append(all, peer)
	}
	switch {
	case peer.GetKind() != KindClusterKey && len(gossip.GetGroups()) > 0:
		all = append(all, gossip)
	case len(peer.GetGroups()) == 1 && len(gossip.GetGroups()) > 1:
		peer.NextStepSafe = false
		all = append(all, gossip)
	}
	for _, rotation := range all {
		rotation.Advice = rotationAdvice(rotation)
	}
	return all
}

// keyHolder is a process with keys. Its certs and keys are nil if it is down or did not respond.
type keyHolder struct {
	id      string
	gossips bool
	certs   []*ringmodv1.CertificateStatus
	keys    *ringmodv1.KeyStatus
}

// keyHolders returns each current member and following gateway once, sorted by ID.
func (c *cluster) keyHolders() []keyHolder {
	var all []keyHolder
	gossiping := make(map[string]*ringmodv1.GatewayReport)
	for _, g := range c.reports {
		isGateway, known := c.gateways[g.GetId()]
		switch {
		case !g.GetFollows():
			gossiping[g.GetId()] = g
		case known && !isGateway && g.GetAge().AsDuration() == 0: // This is a node's own gateway.
		default:
			all = append(all, keyHolder{id: g.GetId(), certs: g.GetCertificates(), keys: g.GetKeys()})
		}
	}
	for _, m := range c.current {
		h := keyHolder{id: m.GetMember().GetId(), gossips: true}
		if isNode(m) {
			h.certs, h.keys = m.GetReport().GetCertificates(), m.GetReport().GetKeys()
		} else if g := gossiping[h.id]; m.GetUp() {
			h.certs, h.keys = g.GetCertificates(), g.GetKeys()
		}
		all = append(all, h)
	}
	unknown := presence.UnmetSeeds(c.StatusResponse)
	for _, g := range presence.DownGateways(c.StatusResponse) {
		unknown = append(unknown, g.GetId())
	}
	for _, id := range unknown {
		if !slices.ContainsFunc(all, func(h keyHolder) bool { return h.id == id }) {
			all = append(all, keyHolder{id: id})
		}
	}
	slices.SortStableFunc(all, func(a, b keyHolder) int { return cmp.Compare(a.id, b.id) })
	return all
}

// compareAuthorities returns a rotation without a kind if no member reports an authority.
func compareAuthorities(holders []keyHolder) *ringmodv1.Rotation {
	r := &ringmodv1.Rotation{}
	for _, h := range holders {
		g := &ringmodv1.RotationGroup{}
		for _, cert := range h.certs {
			if cert.GetUse() != "authority" {
				continue
			}
			r.Kind = cmp.Or(r.GetKind(), KindCA)
			if cert.GetGeneration() > 0 {
				r.Kind = KindClusterKey
			}
			key := &ringmodv1.RotationKey{Id: cert.GetId(), Generation: cert.GetGeneration()}
			g.Trusts = append(g.Trusts, key)
			if cert.GetInUse() {
				g.Uses = proto.CloneOf(key)
			}
		}
		addMember(r, h.id, g)
	}
	return r
}

func compareGossipKeys(holders []keyHolder) *ringmodv1.Rotation {
	r := &ringmodv1.Rotation{Kind: KindGossipKey}
	for _, h := range holders {
		keys := h.keys.GetGossipKeys()
		if !h.gossips || h.keys != nil && len(keys) == 0 {
			continue
		}
		g := &ringmodv1.RotationGroup{}
		for _, id := range keys {
			g.Uses, g.Trusts = &ringmodv1.RotationKey{Id: keys[0]}, append(g.Trusts, &ringmodv1.RotationKey{Id: id})
		}
		addMember(r, h.id, g)
	}
	return r
}

// addMember adds a member with the keys in g to its group in r, or to the unknown members. Keys are
// compared by ID, because a CA has a generation only on members that already have a cluster key.
func addMember(r *ringmodv1.Rotation, id string, g *ringmodv1.RotationGroup) {
	g.Trusts = distinctKeys(g.GetTrusts())
	i := slices.IndexFunc(r.GetGroups(), func(other *ringmodv1.RotationGroup) bool {
		return other.GetUses().GetId() == g.GetUses().GetId() && len(other.GetTrusts()) == len(g.GetTrusts()) &&
			!slices.ContainsFunc(g.GetTrusts(), func(k *ringmodv1.RotationKey) bool { return !trusts(other, k) })
	})
	switch {
	case g.GetUses().GetId() == "":
		r.Unknown = append(r.Unknown, id)
	case i >= 0:
		r.Groups[i].Members = append(r.Groups[i].Members, id)
	default:
		g.Members = []string{id}
		r.Groups = append(r.Groups, g)
	}
	r.NextStepSafe = len(r.GetGroups()) == 1 && len(r.GetUnknown()) == 0
}

// distinctKeys returns one key for each ID, sorted by generation and ID.
func distinctKeys(keys []*ringmodv1.RotationKey) []*ringmodv1.RotationKey {
	byID := make(map[string]*ringmodv1.RotationKey)
	for _, k := range keys {
		byID[k.GetId()] = k
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b *ringmodv1.RotationKey) int {
		return cmp.Or(cmp.Compare(a.GetGeneration(), b.GetGeneration()), cmp.Compare(a.GetId(), b.GetId()))
	})
}

func trusts(g *ringmodv1.RotationGroup, key *ringmodv1.RotationKey) bool {
	return slices.ContainsFunc(g.GetTrusts(), func(k *ringmodv1.RotationKey) bool { return k.GetId() == key.GetId() })
}
