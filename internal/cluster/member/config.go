package member

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/ring"
)

// complete validates the configuration, fills in the entry and returns the address to advertise.
func (c *Config) complete() (netip.AddrPort, error) {
	var zero netip.AddrPort
	if n := len(c.Cluster); n < 1 || n > memberlist.LabelMaxSize {
		return zero, fmt.Errorf("cluster name %q is %d bytes long, must be 1 to %d", c.Cluster, n, memberlist.LabelMaxSize)
	}
	if c.Transport == nil {
		return zero, errors.New("membership needs a transport")
	}
	if err := c.Spec.Validate(); err != nil {
		return zero, err
	}
	c.Entry.Boot = bootString(max(rand.Uint64(), 1))
	c.Entry.Epoch = 1
	c.Entry.Spec = c.Spec.Hash()
	c.Entry.Weight = cmp.Or(c.Entry.Weight, 1)
	if err := c.Entry.Check(); err != nil {
		return zero, err
	}
	if c.Entry.State.IsTombstone() {
		return zero, fmt.Errorf("member %s: cannot start in state %s", c.Entry.ID, c.Entry.State)
	}
	c.Version = c.Version[:min(len(c.Version), maxVersionLen)]
	if err := checkMetaSize(c.Entry, c.Version); err != nil {
		return zero, err
	}
	return c.advertise()
}

func (c *Config) advertise() (netip.AddrPort, error) {
	listen := c.Transport.Addr()
	addr := listen.Addr()
	if c.Advertise.IsValid() {
		addr = c.Advertise
	}
	addr = addr.Unmap().WithZone("")
	if !addr.IsValid() || addr.IsUnspecified() || addr.IsMulticast() {
		return netip.AddrPort{}, fmt.Errorf(
			"gossip listens on %s and %s is not reachable by other members: set --advertise-addr to an IP address of this machine",
			listen, addr)
	}
	return netip.AddrPortFrom(addr, listen.Port()), nil
}

// maxVersionLen limits the length in bytes of the binary's version in the gossip metadata.
const maxVersionLen = 48

// checkMetaSize rejects an entry that could outgrow the metadata limit and make memberlist panic.
func checkMetaSize(e ring.Member, version string) error {
	e.Epoch, e.ReadOnly, e.State = ring.MaxEpoch, true, ring.Forgotten
	e.Replicas = ring.ReplicaSetting{Count: ring.MaxReplicas, Generation: ring.MaxEpoch}
	b, err := proto.Marshal(meta{e, maxClass, maxClass, version}.encode())
	if err != nil {
		return fmt.Errorf("encoding the local member entry: %w", err)
	}
	if len(b) > memberlist.MetaMaxSize {
		return fmt.Errorf("member %s: gossip metadata is %d bytes, the limit is %d: shorten the ID, region, zone or address",
			e.ID, len(b), memberlist.MetaMaxSize)
	}
	return nil
}
