package ring

import (
	"cmp"
	"fmt"
)

// Limits on the fields of a Member, which must fit in 512 bytes of gossip. Lengths are in bytes.
const (
	MaxIDLen     = 64
	MaxBootLen   = 32
	MaxRegionLen = 32
	MaxZoneLen   = 32
	MaxAddrLen   = 128
	MaxWeight    = 16

	// MaxEpoch is the highest valid epoch. It leaves room to increment even a corrupt entry's epoch
	// without overflow.
	MaxEpoch = 1<<62 - 1
)

// State is a member's stage in its lifecycle. The numeric values are part of the protocol. Between
// two entries with the same epoch, the higher state wins.
type State uint8

// The states. A member sets its own state, except for Forgotten, which only other members set.
const (
	Joining   State = iota + 1 // pulling its share of the data; in View.Next only
	Active                     // storing and serving data; in View.Current and View.Next
	Leaving                    // handing over its data; in View.Current only
	Left                       // left voluntarily; the entry is kept as a record of the departure (see IsTombstone)
	Forgotten                  // removed by another member after a long absence, or by an operator; the entry is kept as a tombstone
)

// String returns the lower-case name, for logs and status pages.
func (s State) String() string {
	names := [...]string{"unknown", "joining", "active", "leaving", "left", "forgotten"}
	if int(s) >= len(names) {
		s = 0
	}
	return names[s]
}

// MarshalText encodes the state as its name.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the name of a state.
func (s *State) UnmarshalText(text []byte) error {
	for known := Joining; known <= Forgotten; known++ {
		if known.String() == string(text) {
			*s = known
			return nil
		}
	}
	return fmt.Errorf("unknown state %q", text)
}

// IsTombstone reports whether s marks a member that is no longer part of the cluster.
func (s State) IsTombstone() bool { return s == Left || s == Forgotten }

// Role is a member's function in the cluster. The numeric values are part of the protocol.
type Role uint8

// The roles of a member.
const (
	Node    Role = iota + 1 // stores partitions
	Gateway                 // serves clients and stores no partitions
)

// String returns the lower-case name, for logs and status pages.
func (r Role) String() string {
	switch r {
	case Node:
		return "node"
	case Gateway:
		return "gateway"
	}
	return "unknown"
}

// Member is an entry of the member table. Each member writes its own entry, with a new epoch every
// time. The only change that other members may make is to mark the latest entry as Forgotten, which
// leaves its epoch unchanged.
type Member struct {
	ID       string // name that determines the member's placement; letters, digits, '.', '_' and '-'
	Boot     string // random for each process start; distinguishes runs of the same ID
	Epoch    uint64 // Lamport time of this entry, from Members.NextEpoch; 1 to MaxEpoch
	State    State
	Role     Role
	Region   string
	Zone     string // failure domain within the region; may be empty
	Weight   int    // relative share of the region's keys, 1 to 16
	Addr     string // gRPC host:port; may be empty for a gateway
	Spec     uint32 // Spec.Hash of the placement parameters that this member uses
	ReadOnly bool   // the disk accepts no new objects; no effect on placement
	Features uint64 // optional capabilities and the fetch mode (see Fetch); no effect on placement

	Replicas ReplicaSetting // the cluster-wide replication factor that this node has adopted
}

// Check returns an error for the first invalid field of m. Members.Put rejects invalid entries.
func (m Member) Check() error {
	if err := m.checkStrings(); err != nil {
		return err
	}
	switch {
	case m.Epoch < 1 || m.Epoch > MaxEpoch:
		return fmt.Errorf("member %s: epoch %d must be between 1 and %d", m.ID, m.Epoch, uint64(MaxEpoch))
	case m.State < Joining || m.State > Forgotten:
		return fmt.Errorf("member %s: unknown state %d", m.ID, m.State)
	case m.Role != Node && m.Role != Gateway:
		return fmt.Errorf("member %s: unknown role %d", m.ID, m.Role)
	case m.Weight < 1 || m.Weight > MaxWeight:
		return fmt.Errorf("member %s: weight must be between 1 and %d, got %d", m.ID, MaxWeight, m.Weight)
	case !m.Replicas.validAt(m.Epoch):
		return fmt.Errorf("member %s: invalid replication factor %d in generation %d", m.ID, m.Replicas.Count, m.Replicas.Generation)
	case m.Addr == "" && m.Role == Node:
		return fmt.Errorf("member %s: a node needs an address", m.ID)
	}
	return nil
}

func (m Member) checkStrings() error {
	if err := CheckName("node id", m.ID, 1, MaxIDLen); err != nil {
		return err
	}
	for _, field := range []struct {
		name, value    string
		minLen, maxLen int
	}{
		{"boot id", m.Boot, 0, MaxBootLen},
		{"region", m.Region, 1, MaxRegionLen},
		{"zone", m.Zone, 0, MaxZoneLen},
	} {
		if err := CheckName(field.name, field.value, field.minLen, field.maxLen); err != nil {
			return fmt.Errorf("member %s: %w", m.ID, err)
		}
	}
	if len(m.Addr) > MaxAddrLen {
		return fmt.Errorf("member %s: address is %d bytes long, the limit is %d", m.ID, len(m.Addr), MaxAddrLen)
	}
	for i := range len(m.Addr) {
		if c := m.Addr[i]; c <= ' ' || c > '~' {
			return fmt.Errorf("member %s: address %q must contain only printable ASCII", m.ID, m.Addr)
		}
	}
	return nil
}

// CheckName returns an error unless s has minLen to maxLen bytes and consists of letters, digits,
// '.', '_' and '-'. This excludes the separators used to join names: '|' on the hash ring, '~' in
// gossip names and '/' in certificates. The error message refers to s by the label in field.
func CheckName(field, s string, minLen, maxLen int) error {
	if len(s) < minLen || len(s) > maxLen {
		return fmt.Errorf("%s %q is %d bytes long, must be %d to %d", field, s, len(s), minLen, maxLen)
	}
	for i := range len(s) {
		c := s[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case c == '.', c == '_', c == '-':
		default:
			return fmt.Errorf("%s %q may contain only letters, digits, '.', '_' and '-'", field, s)
		}
	}
	return nil
}

// compare orders entries with the same ID by precedence: epoch, then state. The other fields only
// break ties, so that all processes pick the same entry if two have the same epoch and state.
func (m Member) compare(o Member) int {
	return cmp.Or(
		cmp.Compare(m.Epoch, o.Epoch),
		cmp.Compare(m.State, o.State),
		cmp.Compare(m.Boot, o.Boot),
		cmp.Compare(m.Role, o.Role),
		cmp.Compare(m.Region, o.Region),
		cmp.Compare(m.Zone, o.Zone),
		cmp.Compare(m.Weight, o.Weight),
		cmp.Compare(m.Addr, o.Addr),
		cmp.Compare(m.Spec, o.Spec),
		cmp.Compare(boolToInt(m.ReadOnly), boolToInt(o.ReadOnly)),
		cmp.Compare(m.Features, o.Features),
		m.Replicas.Compare(o.Replicas),
	)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
