package sumdb

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Why answers are refused.
const (
	Forked  = "forked"  // a signed head whose tree contradicts the one known
	Altered = "altered" // a signature, tile or record that does not fit the signed head
	Older   = "older"   // a head that is older than the one known
)

// Trouble is what is wrong with a database, or the way to it.
type Trouble struct {
	Why  string    // Forked, Altered or Older; "" = nothing is wrong
	Text string    // for an operator
	At   time.Time // of the last contradiction; since when heads are older
}

// troubleKept is how long a contradiction is told of.
const mismatchTTL = 24 * time.Hour

var errForked = errors.New("signed tree heads are inconsistent")

// State returns how many records the newest head known has, and what is wrong: a
// contradiction of the last day, or heads that are older than that one.
func (d *DB) State(ctx context.Context) (records int64, t Trouble) {
	newest, err := d.current(ctx)
	if err != nil {
		return 0, Trouble{Why: Altered, Text: err.Error(), At: time.Now()}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.lastMismatch.Why != "" && time.Since(d.lastMismatch.At) < mismatchTTL:
		return newest.N, d.lastMismatch
	case !d.olderSince.IsZero():
		return newest.N, Trouble{
			Why: Older, At: d.olderSince,
			Text: fmt.Sprintf("returned a tree head of %d records, older than the known head of %d records", d.olderN, newest.N),
		}
	default:
		return newest.N, Trouble{}
	}
}

// contradicted notes an answer that contradicts what the database has committed to.
func (d *DB) recordMismatch(ctx context.Context, work string, err error) {
	d.log.ErrorContext(ctx, "checksum database returned inconsistent data", "work", work, "err", err)
	t := Trouble{Why: Altered, Text: err.Error(), At: time.Now()}
	if errors.Is(err, errForked) {
		t.Why = Forked
	}
	d.cfg.Refused(t.Why)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastMismatch = t
}

// noteAge notes whether h, which the database gives for its newest head, is older than the
// one that was known when it was asked. A cache on the way may be behind for a moment: one
// line in the log for as long as it lasts.
func (d *DB) recordHeadAge(ctx context.Context, h, known *head) {
	older := known != nil && h.N < known.N
	if older {
		d.cfg.Refused(Older)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case !older:
		d.olderSince = time.Time{}
	case d.olderSince.IsZero():
		d.olderSince = time.Now()
		d.log.WarnContext(ctx, "ignoring outdated tree head from checksum database", "records", h.N, "known", known.N)
	}
	d.olderN = h.N
}
