// Package fault defines the errors that a node returns when it cannot serve a request.
package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// Errors caused by this node. Errors that report a failed write to the local disk wrap ErrDisk.
var (
	ErrStopping = errors.New("the node is shutting down")
	ErrDisk     = errors.New("local write failed")
)

// DiskRetry is the retry delay after a disk error. The disk is probed at least once in that time.
const DiskRetry = 30 * time.Second

// NotCached returns the error for a cache miss in a request that may not fetch t.
func NotCached(t target.Target) error {
	return &cacheapi.Error{Reason: cacheapi.NotCached, Text: t.Describe() + " is not in the cache, and the request disables fetching"}
}

// NotPrefetchable returns the error for a request to prefetch a target that is never prefetched.
func NotPrefetchable(t target.Target) error {
	return &cacheapi.Error{Reason: cacheapi.NotCached, Text: t.Describe() + " is not eligible for prefetching"}
}

// NoPrefetchSpace returns the error for a prefetch that the disk has no room for.
func NoPrefetchSpace(err error) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "not enough disk space for prefetching", RetryAfter: DiskRetry, Err: err}
}

// Offline returns the error for a cache miss when there is no source for t.
func Offline(t target.Target) error {
	return &cacheapi.Error{Reason: cacheapi.NotCached, Text: t.Describe() + " is not in the cache, which is offline (--offline or --upstream off)"}
}

// Stopping returns the error for a request that arrives during shutdown.
func Stopping() error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the cache is shutting down", Err: ErrStopping}
}

// Unreadable returns the error for a failed read from the local disk.
func Unreadable(err error) error {
	return &cacheapi.Error{Reason: cacheapi.Internal, Text: "the cache cannot read its disk", Err: err}
}

// Disk returns the error for a failed write to the local disk, or Stopping if the store is closed.
func Disk(err error) error {
	if errors.Is(err, fs.ErrClosed) {
		return Stopping()
	}
	return &cacheapi.Error{
		Reason: cacheapi.Busy, Text: "the cache cannot write to its disk", RetryAfter: DiskRetry, Err: fmt.Errorf("%w: %w", ErrDisk, err),
	}
}

// ErrConcurrent means that an import cannot be compared yet, because another node is fetching the same version.
var ErrConcurrent = errors.New("another node is fetching this version")

// Prefetch returns the error for a prefetch that has ended with err.
func Prefetch(err error) error {
	if _, ok := errors.AsType[*cacheapi.Error](err); ok {
		return err
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the prefetch was abandoned", Err: err}
}
