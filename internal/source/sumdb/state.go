package sumdb

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Reasons for rejecting a response.
const (
	Forked  = "forked"  // a signed head is inconsistent with the known tree
	Altered = "altered" // a signature, tile or record failed verification
	Older   = "older"   // a head is older than the known one
)

// Trouble describes a problem with the responses of a database, or of an intermediary.
type Trouble struct {
	Why  string    // Forked, Altered or Older; empty if there is no problem
	Text string    // description for the operator
	At   time.Time // time of the last rejected response or, for Older, of the first outdated head
}

// mismatchTTL is how long DB.State keeps reporting an inconsistent response.
const mismatchTTL = 24 * time.Hour

var errForked = errors.New("signed tree heads are inconsistent")

// State returns the size of the newest known tree and the current problem, if any. A verification
// failure in the last day is reported in preference to an outdated tree head.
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

// recordHeadAge records whether the database returned an outdated head. h is the head that it
// returned as its latest, and known is the newest head from before the request. An intermediate
// cache may lag briefly, so only the first of several consecutive outdated heads is logged.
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
