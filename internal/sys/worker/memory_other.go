//go:build !linux || race

package worker

// limitAddressSpace does nothing. This file also serves race builds on Linux, whose shadow memory
// does not fit an address space limit.
func limitAddressSpace(int64) error { return nil }
