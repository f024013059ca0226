package cacheapi

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
)

// Reason classifies a failure. It determines the HTTP status, whether the failure is cached, and
// which party is at fault.
type Reason uint8

// The reasons. Only NotFound, Gone, NotCached, Malformed and Purged result in HTTP status 404 or
// 410, so that an upstream failure never looks like a missing module.
const (
	Internal  Reason = iota // a fault in ringmod; the zero value, so that an unclassified error is never blamed on others
	NotFound                // no source has the object
	Gone                    // like NotFound, but a source returned 410
	NotCached               // not cached, and a fill is not allowed (Disable-Module-Fetch, --offline)
	Malformed               // the name is invalid
	Denied                  // a source or a policy refused the request
	Busy                    // this process or a source is overloaded or unavailable; retry after RetryAfter
	Broken                  // a source is unreachable or sent an invalid response
	Slow                    // a source did not respond in time
	Mismatch                // the content differs from the checksum database, the archive, a cached copy or a recorded hash
	Purged                  // removed by an operator; final, so no other node is tried
)

var reasonNames = [...]string{
	Internal: "internal", NotFound: "not_found", Gone: "gone", NotCached: "not_cached", Malformed: "malformed",
	Denied: "denied", Busy: "busy", Broken: "upstream_broken", Slow: "upstream_slow", Mismatch: "checksum_mismatch", Purged: "purged",
}

// Reasons returns the names of all reasons.
func Reasons() []string { return slices.Clone(reasonNames[:]) }

// String returns the name of r in logs and metrics.
func (r Reason) String() string {
	if int(r) < len(reasonNames) {
		return reasonNames[r]
	}
	return "unknown"
}

// Absent reports whether r means that the object does not exist, is not cached or was purged.
func (r Reason) Absent() bool { return r == NotFound || r == Gone || r == NotCached || r == Purged }

// Missing reports whether r means that upstream itself does not have the object.
func (r Reason) Missing() bool { return r == NotFound || r == Gone }

// Error describes a failed Request.
type Error struct {
	Reason Reason
	// Source is the upstream host, checksum database or node that failed, or empty for this
	// process. It never contains credentials.
	Source       string
	SourceIsNode bool // the node itself failed, not its upstream
	// Text describes the failure for a terminal, in one line without control characters.
	Text string
	// RetryAfter is how long to wait before retrying, or 0 if unknown.
	RetryAfter time.Duration
	// Unreachable marks a Broken or Slow error that was caused by the node's route to Source, not
	// by the object. A node with another route may succeed.
	Unreachable bool
	// Uncertain marks a NotCached error that does not speak for the other replicas, because the cluster
	// has stored the version or the node is catching up.
	Uncertain bool
	// Assumed marks a NotFound error that not every source has confirmed. Clients must not cache it.
	Assumed bool
	// NoCopy marks a NotFound or Gone error after a search of all nodes, which the caller need not repeat.
	NoCopy bool
	// PartlyAbsent marks the failure of one source after another has reported the object missing.
	PartlyAbsent bool
	// Mistyped marks a failure that the requested path has probably caused, such as by naming a host that
	// has never supplied a module. Clients get the same response, but it is no reason for an alarm.
	Mistyped bool
	// ModuleOnly marks a Busy error that says nothing about the other modules of Source.
	ModuleOnly bool
	// MissingProof is set if a file was refused because its checksum could not be verified.
	MissingProof MissingProof
	// Err is the cause, for logs and errors.Is; may be nil.
	Err error
}

// ErrWrongHash is wrapped by a Mismatch error if the checksum database is sound, and contradicts the content.
var ErrWrongHash = errors.New("the content has the wrong hash")

// MissingProof identifies the checksum database data that was needed to verify a file.
type MissingProof struct {
	Database string
	Part     ProofPart
}

// ProofPart is a part of a checksum proof. Its values are those of ringmodv1.ProofPart.
type ProofPart int

// The parts of a proof that can be missing. The zero ProofPart means that nothing is missing.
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

// Is reports whether err is fs.ErrNotExist and e.Reason.Absent() is true.
func (e *Error) Is(err error) bool { return err == fs.ErrNotExist && e.Reason.Absent() }

// ReasonOf returns the Reason of the *Error in err's chain, or Internal if there is none.
func ReasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	return Internal
}

// Details returns a copy of the *Error in err's chain, or else an Internal error that wraps err.
func Details(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return new(*e)
	}
	return &Error{Err: err}
}

// IsUnreachable reports whether err is an *Error with Unreachable set.
func IsUnreachable(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Unreachable
}

// NoNodeRetryAfter is the Retry-After delay for requests that need a node while none is reachable.
const NoNodeRetryAfter = 3 * time.Second

// UnreachableCopy returns the error for an object that only unresponsive nodes may have.
func UnreachableCopy() error {
	return &Error{Reason: Busy, RetryAfter: NoNodeRetryAfter, Text: "only a node that did not respond may have it: " +
		"start the nodes that 'ringmod status' reports as down, or remove lost ones with 'ringmod forget'"}
}

// IsOutage reports whether err says nothing about the requested object.
func IsOutage(err error) bool {
	return err != nil && slices.Contains([]Reason{Internal, Busy, Broken, Slow}, ReasonOf(err))
}
