package sumdb_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A lookup takes one round trip for the record and one for all its tiles, whether the record's tree
// head is older than, newer than or equal to the known one.
func TestColdLookupTakesTwoRoundTrips(t *testing.T) {
	t.Parallel()
	const roundTrip = 200 * time.Millisecond
	for _, test := range []struct {
		name          string
		known, signed int // tree sizes of the newest known head and of the record's head
	}{
		{"first head", 0, 2000},
		{"same head", 2000, 2000},
		{"newer head", 2000, 3000},
		{"older head", 3000, 2000},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var record []byte
				for _, size := range []int{2000, 3000} {
					r.db.grow(t, 0, size)
					if size == test.known {
						r.lookup(0)
					}
					if size == test.signed {
						record, _ = r.db.get("lookup/" + mod(700).String())
					}
				}
				r.remote.set(func(rest string, data []byte, err error) ([]byte, error) {
					time.Sleep(roundTrip)
					if strings.HasPrefix(rest, "lookup/") {
						return record, nil
					}
					return data, err
				})
				start := time.Now()
				r.lookup(700)
				if got := time.Since(start); got != 2*roundTrip {
					t.Errorf("the lookup took %d round trips, want 2", got/roundTrip)
				}
				for rest, n := range r.remote.counts {
					if n != 1 {
						t.Errorf("%s was fetched %d times, want 1", rest, n)
					}
				}
				r.checkStored()
			})
		})
	}
}
