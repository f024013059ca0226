package store

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// brokenError means that the index file is corrupt and must be replaced.
type brokenError struct{ cause any }

func (e *brokenError) Error() string { return fmt.Sprintf("index is corrupt: %v", e.cause) }

var errTree = errors.New("invalid B-tree page")

// guard runs fn, which uses bbolt, and converts panics and memory faults to a *brokenError. bbolt
// trusts its memory-mapped file, so a corrupt file can cause either. fn must not call unrelated
// code, whose panics would be mistaken for corruption.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = &brokenError{cause}
		}
	}()
	return fn()
}
