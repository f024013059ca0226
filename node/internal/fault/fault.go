// Package fault defines the errors that a node returns when it cannot serve a request.
package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// What this node is to blame for: ErrDisk is behind all that its disk does not take.
var (
	ErrStopping = errors.New("the node is shutting down")
	ErrDisk     = errors.New("local write failed")
)

// DiskRetry is when to ask again: the disk is probed more often.
const DiskRetry = 30 * time.Second

// NotCached answers a request that forbids fetching t.
func NotCached(t target.Target) error {
	return &cache.Error{Reason: cache.NotCached, Text: t.Describe() + " is not in the cache, and the request disables fetching"}
}

// NotAhead answers a request for t, which is never fetched before a client wants it.
func NotPrefetchable(t target.Target) error {
	return &cache.Error{Reason: cache.NotCached, Text: t.Describe() + " is not eligible for prefetching"}
}

// NoSpare answers what no client waits for when the disk should not take it.
func NoPrefetchSpace(err error) error {
	return &cache.Error{Reason: cache.Busy, Text: "not enough disk space for prefetching", RetryAfter: DiskRetry, Err: err}
}

// Offline answers when there is no source to fetch t from.
func Offline(t target.Target) error {
	return &cache.Error{Reason: cache.NotCached, Text: t.Describe() + " is not in the cache, which is offline (--offline or --upstream off)"}
}

// Stopping answers what is asked while the node stops.
func Stopping() error {
	return &cache.Error{Reason: cache.Busy, Text: "the cache is shutting down", Err: ErrStopping}
}

// Unreadable answers when the disk fails to give what is there.
func Unreadable(err error) error {
	return &cache.Error{Reason: cache.Internal, Text: "the cache cannot read its disk", Err: err}
}

// Disk answers when the disk does not take an object.
func Disk(err error) error {
	if errors.Is(err, fs.ErrClosed) {
		return Stopping()
	}
	return &cache.Error{
		Reason: cache.Busy, Text: "the cache cannot write to its disk", RetryAfter: DiskRetry, Err: fmt.Errorf("%w: %w", ErrDisk, err),
	}
}
