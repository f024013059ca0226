package outcomes

import (
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// skipFor is how long a file is not requested again from a source that sent it wrong, if there is another.
const skipFor = 5 * time.Minute

// Delivery is a file from a source that has yet to be verified. The methods of a nil Delivery do nothing.
type Delivery struct {
	Record *Record
	File   string // also identifies the entry of the upstream list, because a host can have several
	// HasAlternative is set if the upstream list allows another source after any error of this one.
	HasAlternative bool
}

// Accept records that the file has passed verification.
func (d *Delivery) Accept() {
	if d == nil {
		return
	}
	r := d.Record
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delivered = time.Now()
	delete(r.problems, problemKey{WrongContent, d.File})
}

// Refuse records that the file has failed verification, and reports whether another request would go to another source.
func (d *Delivery) Refuse(err *cacheapi.Error) (retry bool) {
	if d == nil {
		return false
	}
	d.Record.Note(Event{Kind: WrongContent, Subject: d.File, Certain: true, Err: err})
	return d.HasAlternative
}

// Skip returns the error of a recent Refuse if the file should be requested from the alternative instead, or else nil.
func (d *Delivery) Skip() *cacheapi.Error {
	if d == nil || !d.HasAlternative {
		return nil
	}
	if p, ok := d.Record.Problem(WrongContent, d.File); ok && time.Since(p.Last) < skipFor {
		return new(*p.Err)
	}
	return nil
}

// IsSuspect reports whether the source has recently sent any wrong file. Clients should then get no
// byte before the verification, because a response that has begun can neither give a reason nor change its source.
func (d *Delivery) IsSuspect() bool {
	return d != nil && slices.ContainsFunc(d.Record.certainProblems(), func(p Problem) bool { return p.Kind == WrongContent })
}

// Delivered returns when a file from the source last passed verification.
func (r *Record) Delivered() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.delivered
}
