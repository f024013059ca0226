package archiver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
)

// Time limits for archive reads. The first two include retries.
const (
	quickTimeout = time.Second      // until the first byte, if another source can supply the file
	slowTimeout  = 10 * time.Second // until the first byte, if the client's request cannot be served without the archive
	stallTimeout = 10 * time.Second // for each later read of the body

	quickAttempts = 3
	maxBuffered   = 64 << 10 // files up to this size are read into memory, so that a failed read of the body can be retried
)

var (
	errSlow     = errors.New("timeout waiting for a response")
	readBackoff = work.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
)

// Open returns the archived copy of the immutable object t, without verifying it. If no checksum
// database covers t, the result's H1 is the hash recorded in the archive, if any. The error matches
// fs.ErrNotExist only if absence is confirmed. If required is true, Open waits longer and contacts
// the archive even while it is down.
func (k *Keeper) Open(ctx context.Context, t target.Target, required bool) (*cacheapi.Object, error) {
	type result struct {
		file *archive.Object // nil if absent
		h1   string
	}
	got, err := read(ctx, k, t.String(), required, func(ctx context.Context) (r result, err error) {
		if k.database(t.Path).Name == "" {
			if r.h1, err = k.files.Recorded(ctx, t); err != nil {
				return r, err
			}
		}
		if r.file, err = k.open(ctx, t.String()); errors.Is(err, fs.ErrNotExist) && r.h1 != "" {
			err = nil
		}
		return r, err
	}, func(late result) {
		if late.file != nil {
			_ = late.file.Body.Close()
		}
	})
	if err != nil {
		return nil, err
	}
	if got.file == nil {
		k.Refuse(ctx, t, errors.New("the file is missing, but its hash record exists"))
		return nil, &route.DamagedError{Target: t, H1: got.h1}
	}
	k.fetched.Add(t.String(), got.file.Size)
	return &cacheapi.Object{Size: got.file.Size, H1: got.h1, Source: cacheapi.Archive, Body: got.file.Body}, nil
}

// Refuse records that the archived copy of t is damaged, so that the next valid copy replaces it.
func (k *Keeper) Refuse(ctx context.Context, t target.Target, cause error) {
	k.log.ErrorContext(ctx, "archived file is damaged", "key", t.String(), "err", cause)
	k.fetched.Remove(t.String())
	k.problems.add(t.String(), fmt.Errorf("%w: %w", writeonce.ErrDamaged, cause))
}

// Hash returns the recorded or computed hash of an archived go.mod or zip, or "" if it is absent.
func (k *Keeper) Hash(ctx context.Context, t target.Target) (string, error) {
	h1, err := within(ctx, k, fetchTimeout, func(ctx context.Context) (string, error) { return k.files.Hash(ctx, t) })
	if errors.Is(err, writeonce.ErrDamaged) {
		return "", &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "archive", Text: t.String() + " is damaged in the archive and its hash is unknown: " +
			"restore it from a backup, or delete it there and repeat the import"}
	}
	if err != nil {
		return "", unavailable(err)
	}
	return h1, nil
}

// unavailable converts an archive failure to a *cacheapi.Error that never matches fs.ErrNotExist.
func unavailable(err error) error {
	e := &cacheapi.Error{Reason: cacheapi.Broken, Source: "archive", Text: err.Error()}
	if errors.Is(err, errSlow) {
		e.Reason = cacheapi.Slow
	}
	if !errors.Is(err, fs.ErrNotExist) {
		e.Err = err
	}
	return e
}

// read calls do with retries on behalf of a client; see Open for the required parameter. A failure
// does not mark the archive down, but triggers an early check by k.probe.
func read[T any](ctx context.Context, k *Keeper, name string, required bool, do func(context.Context) (T, error), late func(T)) (value T, err error) {
	reason, downFor := k.reading.status()
	limit, attempts := quickTimeout, quickAttempts
	switch {
	case required && downFor < slowTimeout-quickTimeout:
		limit, attempts = slowTimeout-downFor, 0
	case !required && reason != "":
		return value, unavailable(errDown(reason))
	}
	value, err = retry(ctx, k, limit, attempts, do, late)
	k.metrics.read(err)
	conclusive := err == nil || errors.Is(err, fs.ErrNotExist)
	if conclusive == (reason != "") {
		k.recheck.Notify()
	}
	if conclusive {
		k.problems.remove(name)
		return value, err
	}
	if down, _ := k.reading.status(); required && down == "" && ctx.Err() == nil {
		k.problems.add(name, err)
	}
	return value, unavailable(err)
}

// retry calls do until it returns nil or fs.ErrNotExist, within the given limits on time and
// attempts (0 means any number). A hung file system cannot be interrupted, so each call runs on its
// own goroutine. If an abandoned call succeeds, the late callback gets its result.
func retry[T any](ctx context.Context, k *Keeper, limit time.Duration, attempts int, do func(context.Context) (T, error), late func(T)) (T, error) {
	deadline := time.Now().Add(limit)
	for n := 1; ; n++ {
		attempt, cancel := context.WithCancel(ctx)
		value, err := work.Within(time.Until(deadline), func() (value T, err error) {
			defer work.Recover(ctx, k.log, "accessing the archive", &err)
			return do(attempt)
		}, func(value T, err error) {
			if err == nil && late != nil {
				late(value)
			}
		})
		cancel()
		if errors.Is(err, work.ErrTimeout) {
			return value, errSlow
		}
		delay := readBackoff.Delay(n - 1)
		conclusive := err == nil || errors.Is(err, fs.ErrNotExist)
		lastAttempt := n == attempts || time.Until(deadline) <= delay
		if conclusive || lastAttempt {
			return value, err
		}
		k.recheck.Notify()
		if work.Sleep(ctx, delay) != nil {
			return value, err
		}
	}
}

// within calls do once, and gives up when limit has elapsed.
func within[T any](ctx context.Context, k *Keeper, limit time.Duration, do func(context.Context) (T, error)) (T, error) {
	return retry(ctx, k, limit, 1, do, nil)
}

// open opens a file whose body outlives ctx. Small files are read completely.
func (k *Keeper) open(ctx context.Context, name string) (*archive.Object, error) {
	readCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, cancel)
	file, err := k.store.Open(readCtx, name)
	if err == nil && file.Size > maxBuffered {
		detach()
		file.Body = newStallReader(file.Body, cancel)
		return file, nil
	}
	defer cancel()
	if err != nil {
		return nil, err
	}
	defer file.Body.Close()
	data := make([]byte, file.Size)
	if _, err := io.ReadFull(file.Body, data); err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}
	return &archive.Object{Info: file.Info, Body: io.NopCloser(bytes.NewReader(data))}, nil
}

const (
	probeName     = ".ringmod/probe" // the file that the health check reads; it never exists
	probeInterval = 15 * time.Second
)

// probe checks the archive's health until ctx is done: periodically, and early if a read fails
// while the archive is marked up, or vice versa. Only probe marks it up or down for reads.
func (k *Keeper) probe(ctx context.Context) {
	passes := task.Periodic(ctx, "archive-probe")
	for ctx.Err() == nil {
		_, err := retry(ctx, k, slowTimeout, quickAttempts+2, func(ctx context.Context) ([]byte, error) {
			return archive.Read(ctx, k.store, probeName, maxBuffered)
		}, nil)
		delay := probeInterval
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			k.reading.succeeded(ctx)
			passes.Succeeded()
			k.createMarker(ctx)
		} else {
			k.reading.failed(ctx, err)
			delay = min(delay, k.reading.pause())
		}
		_ = work.Sleep(ctx, minBackoff)
		work.AwaitFor(ctx, k.recheck, delay-minBackoff)
	}
}

// createMarker creates a new directory archive's marker file, whose absence reveals an unmount.
func (k *Keeper) createMarker(ctx context.Context) {
	if k.cfg.ReadOnly || !k.store.mountable || k.catalog.contains(factMarked) {
		return
	}
	if _, err := within(ctx, k, slowTimeout, func(ctx context.Context) (any, error) { return nil, k.store.check(ctx, true) }); err != nil {
		k.writing.failed(ctx, err)
	} else {
		k.writing.succeeded(ctx)
	}
}
