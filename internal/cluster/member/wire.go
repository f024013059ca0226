package member

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	protocolVersion = 1
	maxClass        = 8       // disk usage and load are reported in eighths
	maxStateSize    = 4 << 20 // limit in bytes on an encoded table; enough for maxEntries
)

func bootString(boot uint64) string { return fmt.Sprintf("%016x", boot) }

func bootNumber(boot string) uint64 {
	n, _ := strconv.ParseUint(boot, 16, 64)
	return n
}

func encodeMember(m ring.Member) *ringmodv1.Member {
	weight := uint32(m.Weight)
	if m.Role == ring.Gateway {
		weight = 0
	}
	var setting *ringmodv1.ReplicaSetting
	if m.Replicas.Generation > 0 {
		setting = &ringmodv1.ReplicaSetting{Count: uint32(m.Replicas.Count), Generation: m.Replicas.Generation}
	}
	return &ringmodv1.Member{
		Id: m.ID, BootId: bootNumber(m.Boot), Epoch: m.Epoch, State: ringmodv1.MemberState(m.State), Role: ringmodv1.Role(m.Role),
		Region: m.Region, Zone: m.Zone, Weight: weight, GrpcAddress: m.Addr, SpecHash: m.Spec, ReplicaSetting: setting,
		Features: m.Features, ReadOnly: m.ReadOnly, ProtocolMin: protocolVersion, ProtocolMax: protocolVersion,
	}
}

func decodeMember(p *ringmodv1.Member) (ring.Member, error) {
	var zero ring.Member
	switch {
	case p == nil:
		return zero, errors.New("entry is missing")
	case p.GetBootId() == 0:
		return zero, fmt.Errorf("member %q has no boot id", p.GetId())
	case p.GetState() < 0 || p.GetState() > math.MaxUint8 || p.GetRole() < 0 || p.GetRole() > math.MaxUint8:
		return zero, fmt.Errorf("member %q: unknown state %d or role %d", p.GetId(), p.GetState(), p.GetRole())
	}
	m := ring.Member{
		ID: p.GetId(), Boot: bootString(p.GetBootId()), Epoch: p.GetEpoch(), State: ring.State(p.GetState()), Role: ring.Role(p.GetRole()),
		Region: p.GetRegion(), Zone: p.GetZone(), Weight: int(p.GetWeight()), Addr: p.GetGrpcAddress(), Spec: p.GetSpecHash(),
		Features: p.GetFeatures(), ReadOnly: p.GetReadOnly(),
	}
	m.Replicas = ring.ReplicaSetting{Count: int(p.GetReplicaSetting().GetCount()), Generation: p.GetReplicaSetting().GetGeneration()}
	if m.Role == ring.Gateway && m.Weight == 0 {
		m.Weight = 1
	}
	return m, m.Check()
}

type meta struct {
	entry      ring.Member
	disk, load uint32
	version    string
}

func (m meta) encode() *ringmodv1.NodeMeta {
	return &ringmodv1.NodeMeta{Member: encodeMember(m.entry), DiskClass: m.disk, LoadClass: m.load, Version: m.version}
}

// decodeMeta decodes and validates a node's gossip metadata, which must match its gossip name.
func decodeMeta(name string, b []byte) (meta, error) {
	var zero meta
	if len(b) > memberlist.MetaMaxSize {
		return zero, fmt.Errorf("metadata is %d bytes, the limit is %d", len(b), memberlist.MetaMaxSize)
	}
	var p ringmodv1.NodeMeta
	if err := proto.Unmarshal(b, &p); err != nil {
		return zero, fmt.Errorf("reading metadata: %w", err)
	}
	minVersion, maxVersion := p.GetMember().GetProtocolMin(), p.GetMember().GetProtocolMax()
	if minVersion > protocolVersion || maxVersion < protocolVersion {
		return zero, fmt.Errorf("the member supports protocol versions %d to %d, but this process uses %d", minVersion, maxVersion, protocolVersion)
	}
	e, err := decodeMember(p.GetMember())
	if err != nil {
		return zero, err
	}
	if gossipName(e.ID, e.Boot) != name {
		return zero, fmt.Errorf("metadata belongs to %s", gossipName(e.ID, e.Boot))
	}
	return meta{e, min(p.GetDiskClass(), maxClass), min(p.GetLoadClass(), maxClass), p.GetVersion()}, nil
}

func gossipName(id, boot string) string { return id + "~" + boot }

// encodeView converts a member table to its wire format. It leaves the digest unset, because that
// requires a built view.
func encodeView(cluster string, spec ring.Spec, members *ring.Members) *ringmodv1.View {
	return &ringmodv1.View{Cluster: cluster, Spec: encodeSpec(spec.Agree(members)), ViewSeq: members.Seq(), Members: sliceutil.Map(members.All(), encodeMember)}
}

func encodeSpec(s ring.Spec) *ringmodv1.RingSpec {
	p := &ringmodv1.RingSpec{
		Algorithm: uint32(s.Algorithm), Partitions: uint32(s.Partitions), VirtualNodes: uint32(s.VirtualNodes),
		LoadPerMille: uint32(s.LoadPermille), Replicas: uint32(s.Replicas),
	}
	for _, region := range slices.Sorted(maps.Keys(s.HomeWeights)) {
		p.HomeWeights = append(p.HomeWeights, &ringmodv1.HomeWeight{Region: region, Weight: uint32(s.HomeWeights[region])})
	}
	return p
}

func decodeSpec(p *ringmodv1.RingSpec) (ring.Spec, error) {
	if p == nil {
		return ring.Spec{}, errors.New("placement settings are missing")
	}
	s := ring.Spec{
		Algorithm: int(p.GetAlgorithm()), Partitions: int(p.GetPartitions()), VirtualNodes: int(p.GetVirtualNodes()),
		LoadPermille: int(p.GetLoadPerMille()), Replicas: int(p.GetReplicas()), HomeWeights: map[string]int{},
	}
	for _, w := range p.GetHomeWeights() {
		s.HomeWeights[w.GetRegion()] = int(w.GetWeight())
	}
	return s, s.Validate()
}

func decodeView(b []byte) (*ringmodv1.View, error) {
	if len(b) > maxStateSize {
		return nil, fmt.Errorf("member table is %d bytes, the limit is %d", len(b), maxStateSize)
	}
	var v ringmodv1.View
	if err := proto.Unmarshal(b, &v); err != nil {
		return nil, fmt.Errorf("decoding member table: %w", err)
	}
	return &v, nil
}
