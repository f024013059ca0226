package ring

import (
	"fmt"
	"slices"
	"strings"
)

// FetchMode selects the regions on whose behalf a node fetches from upstream. It has no effect on
// placement. The numeric values are part of the protocol.
type FetchMode uint8

// The fetch modes.
const (
	FetchShared FetchMode = iota // fetches for all regions; a partition's home region is preferred
	FetchLocal                   // fetches its own region's cache misses, and nothing for other regions
	FetchRemote                  // uses upstream only if no other region can fetch for it
)

// fetchModeBits are the bits of Member.Features that hold the fetch mode. Members running older
// releases relay Features unchanged, whereas they would drop a new field.
const fetchModeBits = 0b11

func fetchModeNames() []string { return []string{"shared", "local", "remote"} }

// String returns the lower-case name.
func (f FetchMode) String() string {
	if names := fetchModeNames(); int(f) < len(names) {
		return names[f]
	}
	return "unknown"
}

// UnmarshalText parses the name of a fetch mode, ignoring case.
func (f *FetchMode) UnmarshalText(text []byte) error {
	i := slices.Index(fetchModeNames(), strings.ToLower(strings.TrimSpace(string(text))))
	if i < 0 {
		return fmt.Errorf("must be shared, local or remote, not %q", text)
	}
	*f = FetchMode(i)
	return nil
}

// Fetch returns the member's fetch mode.
func (m Member) Fetch() FetchMode { return FetchMode(m.Features & fetchModeBits) }

// WithFetch returns m with the given fetch mode.
func (m Member) WithFetch(f FetchMode) Member {
	m.Features = m.Features&^fetchModeBits | uint64(f)&fetchModeBits
	return m
}
