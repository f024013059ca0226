// Package checktimes is the format of the times at which a store's objects were last scrubbed or audited.
//
//	time = seconds since 1970(varint)
package checktimes

import (
	"encoding/binary"
	"time"
)

// Table has the times of scrubs, by object name. Only the store may write it.
const Table = "checks"

// Encode returns the value for a time.
func Encode(at time.Time) []byte { return binary.AppendVarint(nil, at.Unix()) }

// Last returns the time in value or, if that is absent or earlier, the time at which the object was stored.
func Last(value []byte, stored time.Time) time.Time {
	if seconds, n := binary.Varint(value); n > 0 && time.Unix(seconds, 0).After(stored) {
		return time.Unix(seconds, 0)
	}
	return stored
}
