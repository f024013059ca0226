// Package feature names the capabilities that nodes announce, where others must make up for a release without them,
// and the other facts that a node announces with them.
package feature

// Set is a set of bits in ring.Member.Features. The lowest two bits hold the fetch mode.
type Set uint64

// WholeModules marks a node that stores a module's list with its first zip, and uses provisional copies.
const WholeModules Set = 1 << 2

// NewDisk marks a run of a node that began with an empty data directory.
const NewDisk Set = 1 << 3

// FetchNearest and FetchShared tell apart the two values of --fetch for which ring.Member.Fetch returns
// ring.FetchShared. See package fetchmode.
const (
	FetchNearest Set = 1 << 4
	FetchShared  Set = 1 << 5
)

// FixesCommits marks a node that builds a private version's files from the commit in its .info.
const FixesCommits Set = 1 << 6
