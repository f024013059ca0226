// Package content decides which bytes a version has if no checksum database covers it: the first
// content that the cluster stores remains the only one until the version is purged.
//
// Before a node stores a .mod or zip, package fill gathers the [Evidence] and calls [Accept]. After
// that, package recordlog records the file's hash under its [Key] on every node. The record outlives
// the copies, so a moved tag is also refused after eviction.
//
// This package only prevents conflicts, and does no I/O. Package scrub chooses between copies that nodes have
// already stored, and package writeonce decides what the archive keeps.
//
// The two sides of a network partition can still store different contents. Scrub chooses one when they reconnect.
package content

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/target"
)

// Records has the recorded hashes. *recordlog.Log implements it.
//
// A hash is recorded asynchronously, about half a second after its file is stored. Until then only
// the stored copy shows the content, so a caller must also look for copies.
type Records interface {
	// Hashes returns the hashes that the .mod or zip t has had on any node since its last purge. There are
	// several only after a conflict, as between the sides of a network partition. An error means that
	// they are unknown, not that there are none.
	Hashes(ctx context.Context, t target.Target) ([]string, error)
	// Record adds the hash of an accepted file that is served without being on disk. It does not block.
	Record(t target.Target, h1 string)
}

// Origin is where a new file comes from.
type Origin uint8

// The origins.
const (
	Fetched   Origin = iota // from upstream
	Imported                // from an operator
	Archived                // from the archive, whose content prevails over that of any node unless it was purged
	Forwarded               // from another coordinator or region, which has compared it with the nodes that it could reach
)

// Sibling is the result of comparing a new file with a stored copy of the version's other file:
// the zip for a .mod, and the .mod for a zip. Both must have the same go.mod.
type Sibling uint8

// The results of the comparison.
const (
	SiblingAbsent Sibling = iota // no reachable node has a copy
	SiblingAgrees
	SiblingDiffers
	SiblingUnreadable // there may be a copy, but it could not be read
)

// Evidence is what a node has found out about a .mod or zip that it is about to store.
type Evidence struct {
	Kind   target.Kind
	Origin Origin
	Hash   string

	Copies      []string // the hashes of the other nodes' copies of the file
	Concurrent  bool     // a fill, import or publication is storing the first copy of the file or its sibling
	Unreachable bool     // a node that did not respond may have a copy

	Sibling   Sibling
	Record    Record
	WasPurged bool // set only for an archived file
}

// Record is the recorded hashes of one file, with the hash to compare with them. That file is normally
// the new one. If it has no record and its sibling has no readable copy, it is the sibling.
type Record struct {
	Hashes  []string
	Hash    string // of the new file or, if Hashes are the sibling's, of the sibling at the same source
	Unknown bool   // Hashes or Hash could not be determined
}

// Verdict is the result of Accept.
type Verdict uint8

// The verdicts. All except Accepted refuse the file, and so does the zero value. A conflict means that the
// cluster has other content. After the remaining verdicts, a later attempt can succeed.
const (
	Accepted Verdict = iota + 1

	ConflictsWithCopy
	ConflictsWithSibling
	ConflictsWithRecord

	WriteInProgress
	CopiesUnknown
	SiblingUnknown
	RecordUnknown
)

// Accept decides whether a node may store a file.
func Accept(e Evidence) Verdict {
	switch e.Origin {
	case Imported:
		return acceptImported(e)
	case Fetched:
		return acceptFetched(e)
	}
	if e.Sibling == SiblingDiffers {
		return ConflictsWithSibling
	}
	// An archive that was restored from an older copy can have content that has been purged and replaced.
	if e.Origin == Archived && e.WasPurged && !slices.Contains(e.Record.Hashes, e.Record.Hash) {
		return compareRecord(e)
	}
	return Accepted
}

// acceptImported requires complete evidence, because an operator can repeat an import.
func acceptImported(e Evidence) Verdict {
	switch {
	case e.hasDifferentCopy():
		return ConflictsWithCopy
	case e.Concurrent:
		return WriteInProgress
	case len(e.Copies) > 0:
		return Accepted
	case e.Unreachable:
		return CopiesUnknown
	case e.Sibling == SiblingUnreadable:
		return SiblingUnknown
	case e.Sibling == SiblingDiffers:
		return ConflictsWithSibling
	}
	return compareRecord(e)
}

// acceptFetched relies on the record in place of unreachable copies, because a build must not fail while a node is down.
func acceptFetched(e Evidence) Verdict {
	switch {
	case e.Sibling == SiblingDiffers:
		return ConflictsWithSibling
	case e.hasDifferentCopy():
		return ConflictsWithCopy
	}
	return compareRecord(e)
}

func compareRecord(e Evidence) Verdict {
	r := e.Record
	switch {
	case r.Unknown:
		return RecordUnknown
	case len(r.Hashes) == 0:
		return Accepted
	case !slices.Contains(r.Hashes, r.Hash):
		return ConflictsWithRecord
	case len(r.Hashes) == 1:
		return Accepted
	}
	// There was a conflict, and the record does not show which content won. An operator may choose,
	// and a stored zip determines its .mod.
	matchesStoredZip := e.Kind == target.Mod && e.Sibling == SiblingAgrees
	if e.Origin == Imported || matchesStoredZip {
		return Accepted
	}
	return ConflictsWithRecord
}

func (e Evidence) hasDifferentCopy() bool {
	return slices.ContainsFunc(e.Copies, func(h1 string) bool { return h1 != e.Hash })
}
