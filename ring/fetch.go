package ring

import (
	"fmt"
	"slices"
	"strings"
)

// FetchMode is a value of --fetch. It selects the regions on whose behalf a node fetches from upstream, and has
// no effect on placement. The zero value is the default, and greater ones are less willing.
type FetchMode uint8

// The fetch modes.
const (
	FetchNearest FetchMode = iota // like FetchShared, but the region comes first for its own misses
	FetchShared                   // fetches for all regions; a partition's home region is preferred
	FetchLocal                    // fetches its own region's cache misses, and nothing for other regions
	FetchRemote                   // uses upstream only if no other region can fetch for it
)

func fetchModeNames() []string { return []string{"nearest", "shared", "local", "remote"} }

// String returns the lower-case name.
func (f FetchMode) String() string { return fetchModeNames()[f] }

// UnmarshalText parses the name of a fetch mode, ignoring case.
func (f *FetchMode) UnmarshalText(text []byte) error {
	i := slices.Index(fetchModeNames(), strings.ToLower(strings.TrimSpace(string(text))))
	if i < 0 {
		return fmt.Errorf("must be nearest, shared, local or remote, not %q", text)
	}
	*f = FetchMode(i)
	return nil
}

// FetchesForAll reports whether a region with this mode fetches for any region on request.
func (f FetchMode) FetchesForAll() bool { return f <= FetchShared }

// FetchesOwnMisses reports whether a region with this mode comes first for its own misses while its route works.
func (f FetchMode) FetchesOwnMisses() bool { return f == FetchNearest || f == FetchLocal }

// ForOthers returns the mode as other regions act on it, for which nearest and shared are the same.
func (f FetchMode) ForOthers() FetchMode { return max(f, FetchShared) }

// Fetch returns the member's fetch mode. That is FetchShared if it announces none.
func (m Member) Fetch() FetchMode {
	switch {
	case m.Has(fetchLocal):
		return FetchLocal
	case m.Has(fetchRemote):
		return FetchRemote
	case m.Has(fetchNearest):
		return FetchNearest
	}
	return FetchShared
}

// AnnouncesFetch reports whether the member announces a fetch mode. A node without a source does not announce the default.
func (m Member) AnnouncesFetch() bool { return m.Has(fetchFeatures) }

// WithFetch returns m with the given fetch mode.
func (m Member) WithFetch(f FetchMode) Member {
	m.Features &^= uint64(fetchFeatures)
	return m.With([]Feature{fetchNearest, fetchShared, fetchLocal, fetchRemote}[f])
}
