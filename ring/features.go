package ring

// Feature is a bit of Member.Features: a capability for whose absence other members must make up,
// or another fact that a node announces. The lowest two bits belong to the fetch mode.
type Feature uint64

// The features. Their values are part of the protocol.
const (
	// WholeModules is set by all nodes, because release 0.9.0 reads it.
	WholeModules Feature = 1 << 2
	// NewDisk marks a run of a node that began with an empty data directory.
	NewDisk Feature = 1 << 3
	// FixesCommits marks a node that builds a private version's files from the commit in its .info.
	FixesCommits Feature = 1 << 6
	// KeepsCreatedTokens marks a node at which applying a file does not drop the tokens from 'ringmod token create'.
	KeepsCreatedTokens Feature = 1 << 7

	fetchLocal, fetchRemote   Feature = 1, 2
	fetchNearest, fetchShared Feature = 1 << 4, 1 << 5
	fetchFeatures                     = fetchLocal | fetchRemote | fetchNearest | fetchShared
)

// Has reports whether m announces any of the features in f.
func (m Member) Has(f Feature) bool { return Feature(m.Features)&f != 0 }

// With returns m with the features in f added.
func (m Member) With(f Feature) Member {
	m.Features |= uint64(f)
	return m
}
