package ring

import (
	"strings"

	"github.com/ringmod/ringmod/internal/target"
)

// Partitions is the number of partitions, a prime. It is part of the placement algorithm and must
// never change, because stored objects would no longer be found.
const Partitions = 4093

// Partition identifies a fixed part of the key space, whose keys are always placed together. Its
// value is from 0 to Partitions-1.
type Partition uint16

// OfVersion returns the partition of a canonical version's .info, .mod and .zip. The three files
// share a partition so that one node can serve them all. Both arguments must be escaped, as in a
// URL path. It does not allocate.
func OfVersion(escapedPath, escapedVersion string) Partition {
	return partitionOf(domainVersion, escapedPath, "@", escapedVersion)
}

// OfModule returns the partition that a module's list, @latest and queries share, so that one node
// refreshes them all. The path must be escaped. It does not allocate.
func OfModule(escapedPath string) Partition {
	return partitionOf(domainModule, escapedPath)
}

// OfSumdb returns the partition of a checksum database file, for example database "sum.golang.org"
// and rest "tile/8/0/x001/234". It does not allocate.
func OfSumdb(database, rest string) Partition {
	return partitionOf(domainSumdb, database, rest)
}

func partitionOf(parts ...string) Partition {
	return Partition(hashStrings(parts...) % Partitions)
}

// OfTarget returns the partition of the object t. It does not allocate.
func OfTarget(t target.Target) Partition {
	name := t.String()
	switch {
	case t.Kind.Sumdb():
		return OfSumdb(t.DB, t.Rest)
	case t.Kind == target.Latest:
		return OfModule(strings.TrimSuffix(name, "/@latest"))
	}
	escapedPath, file, _ := strings.Cut(name, "/@v/")
	if !t.Kind.Immutable() {
		return OfModule(escapedPath)
	}
	return OfVersion(escapedPath, file[:strings.LastIndexByte(file, '.')])
}
