package policy

import (
	"context"
	"time"
)

// Age is the evidence of how long a version's content has existed. The zero Age is unknown,
// which counts as young.
type Age struct {
	// Since is the earliest time at which the content is known to have existed.
	Since time.Time
	Basis AgeBasis
	// NotBefore is the last time at which the version is known not to have been in the checksum
	// database, or zero. If it is long before Since, the version may be older than can be proven.
	NotBefore time.Time
}

// AgeBasis is the kind of evidence for an Age.
type AgeBasis uint8

// The kinds of evidence.
const (
	AgeUnknown   AgeBasis = iota
	AgeFromTree           // a signed checksum tree that contains the version's record
	AgeFirstSeen          // the cluster stored the content
)

// AgeQuery asks for the ages of versions of one module.
type AgeQuery struct {
	Path     string
	Versions []string
	// CachedOnly forbids upstream requests. Versions without stored evidence are then unknown.
	CachedOnly bool
	// Download is set if a client requested the zip. A version without a checksum record is then
	// fetched, so that its age starts to count.
	Download bool
}

// Ages dates module versions.
type Ages interface {
	// Ages returns one Age per version. It returns a *cache.Error, never an unknown Age, if
	// evidence may exist but cannot be reached.
	Ages(ctx context.Context, q AgeQuery) ([]Age, error)
}
