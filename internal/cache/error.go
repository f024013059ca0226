package cache

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

// Reason is the identity of a failure: it alone decides status, caching and blame.
type Reason uint8

// The reasons. NotFound and Gone are upstream's own word, every configured
// source having said so; nothing else but an operator's Purged may ever be
// answered with 404 or 410 to a client that may fill.
const (
	Internal  Reason = iota // our own fault; the zero value, so that nothing is excused by omission
	NotFound                // every source says 404
	Gone                    // a source says 410 and the others 404
	NotCached               // not here, and filling was not allowed (Disable-Module-Fetch, --offline)
	Malformed               // no such name can exist
	Denied                  // a source or a policy refuses
	Busy                    // too much to do here or there; come back after RetryAfter
	Broken                  // a source cannot be reached or answers nonsense
	Slow                    // a source did not answer in time
	Mismatch                // the bytes are not what the checksum database says
	Purged                  // an operator has removed it: final, no other node is asked
)

var reasonNames = [...]string{
	Internal: "internal", NotFound: "not_found", Gone: "gone", NotCached: "not_cached", Malformed: "malformed",
	Denied: "denied", Busy: "busy", Broken: "upstream_broken", Slow: "upstream_slow", Mismatch: "checksum_mismatch", Purged: "purged",
}

// Reasons returns the words for all reasons.
func Reasons() []string { return slices.Clone(reasonNames[:]) }

// String returns the word for r in logs and metrics.
func (r Reason) String() string {
	if int(r) < len(reasonNames) {
		return reasonNames[r]
	}
	return "unknown"
}

// Absent reports whether r says that there is no such object.
func (r Reason) Absent() bool { return r == NotFound || r == Gone || r == NotCached || r == Purged }

// Missing reports whether r is upstream's own word that there is no such object.
func (r Reason) Missing() bool { return r == NotFound || r == Gone }

// Error is a failure to answer a Request.
type Error struct {
	Reason Reason
	// Source names what failed: an upstream's host, a checksum database, a node.
	// Empty for this process. Never holds credentials.
	Source string
	// Text is what Source said or did, one line without control characters,
	// made to be shown in the developer's terminal.
	Text string
	// RetryAfter is when asking again makes sense; 0 where that is not known.
	RetryAfter time.Duration
	// Unreachable is set with Broken or Slow if the node's route to Source is at fault, rather than
	// the object, so that a node with another route may succeed.
	Unreachable bool
	// MissingProof is set if a file was refused because its checksum could not be verified.
	MissingProof MissingProof
	// Err is the cause, for logs and errors.Is; may be nil.
	Err error
}

// MissingProof describes the data of a checksum database that a verification lacked.
type MissingProof struct {
	Database string
	Part     ProofPart
}

// ProofPart is a part of a checksum proof. Its values are those of ringmodv1.ProofPart.
type ProofPart int

// The zero ProofPart means that nothing is missing.
const (
	ProofTree           ProofPart = iota + 1 // a tile or the tree head was not supplied
	ProofRecord                              // the version's record was not supplied
	ProofUnknownVersion                      // the database has no record of the version
)

// MissingFile returns the MissingProof for a checksum database file that was not supplied.
func MissingFile(t target.Target) MissingProof {
	switch {
	case t.Kind == target.SumdbLookup:
		return MissingProof{t.DB, ProofRecord}
	case t.Kind.Sumdb():
		return MissingProof{t.DB, ProofTree}
	}
	return MissingProof{}
}

func (e *Error) Error() string {
	text := e.Text
	if text == "" && e.Err != nil {
		text = e.Err.Error()
	}
	text = cmp.Or(text, e.Reason.String())
	if e.Source == "" {
		return text
	}
	return e.Source + ": " + text
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is makes every kind of absence match fs.ErrNotExist.
func (e *Error) Is(err error) bool { return err == fs.ErrNotExist && e.Reason.Absent() }

// ReasonOf returns the reason of err, Internal when it has none.
func ReasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	return Internal
}

// IsUnreachable reports whether err is an *Error with Unreachable set.
func IsUnreachable(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Unreachable
}
