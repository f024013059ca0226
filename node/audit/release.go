package audit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	releaseConcurrency = 8               // versions; this leaves most of a host's slots to clients
	minPassInterval    = 5 * time.Second // between passes over the rechecks
	// A version that stays is checked again when its mark is twice as old, but after at most Period.
	minRecheckAfterFailure = time.Minute
	minRecheckAfterRefusal = time.Hour
	// samplePrefix is how much of a zip is compared if its size is unchanged, so that the release of
	// an import does not download all of it again.
	samplePrefix = 128 << 10
)

// KeptVersions stores the versions that must not be evicted. It is implemented by *store.Disk.
type KeptVersions interface {
	Open(ctx context.Context, name string) (*store.Object, error)
	Kept(name string) (store.Kept, error)
	KeepAdded() <-chan struct{}
	Rechecks(from string, limit int) (all []store.Recheck, next string, err error)
	Reschedule(r store.Recheck) error
	Release(ctx context.Context, k store.Kept) error
}

// Fetcher requests files from the configured sources, as a fill would. It is implemented by *upstream.Client.
type Fetcher interface {
	Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error)
}

// Releaser makes kept versions evictable again once a source serves all their files. An imported version
// must also be verified by the checksum database, because nothing else shows that the source will keep it unchanged.
// Each node releases its own copies, so that no node acts on evidence that it has not seen.
type Releaser struct {
	Disk     KeptVersions
	Source   Fetcher
	Private  *privacy.Modules // optional
	Verifier *verify.Verifier
	Logger   *slog.Logger
}

// Run checks the kept versions as they become due, until ctx is done.
func (r *Releaser) Run(ctx context.Context) error {
	for work.Sleep(ctx, minPassInterval) == nil {
		next, err := r.checkDue(ctx)
		if err != nil && ctx.Err() == nil {
			r.Logger.WarnContext(ctx, "failed to release kept versions", "err", err)
			next = time.Now().Add(minRecheckAfterFailure)
		}
		work.AwaitFor(ctx, r.Disk.KeepAdded(), time.Until(next))
	}
	return nil
}

// checkDue checks the versions that are due, and returns when the next one is.
func (r *Releaser) checkDue(ctx context.Context) (next time.Time, err error) {
	next = time.Now().Add(Period)
	var mu sync.Mutex // guards next and err
	for from, more := "", true; more && err == nil; more = from != "" {
		var page []store.Recheck
		page, from, err = r.Disk.Rechecks(from, pageSize)
		work.Each(ctx, releaseConcurrency, page, func(recheck store.Recheck) {
			var checkErr error
			if wait := time.Until(recheck.Due); wait <= 0 || wait > Period { // the clock may have been ahead
				recheck.Due, checkErr = r.check(ctx, recheck.Name)
			}
			mu.Lock()
			defer mu.Unlock()
			if err = cmp.Or(err, checkErr); !recheck.Due.IsZero() && recheck.Due.Before(next) {
				next = recheck.Due
			}
		})
		err = cmp.Or(err, ctx.Err())
	}
	return next, err
}

// check releases a version, or schedules and returns its next check, if any. Errors concern the disk.
func (r *Releaser) check(ctx context.Context, name string) (due time.Time, err error) {
	defer work.Recover(ctx, r.Logger, "checking a kept version", &err, "key", name)
	kept, err := r.Disk.Kept(name)
	if err != nil {
		return due, err
	}
	if kept.Mark.IsZero() || r.mustStay(kept) {
		return due, r.Disk.Reschedule(store.Recheck{Name: name})
	}
	sourceErr := r.checkSource(ctx, kept.Files)
	if ctx.Err() != nil {
		return due, ctx.Err()
	}
	if sourceErr == nil {
		return due, r.Disk.Release(ctx, kept)
	}
	r.Logger.DebugContext(ctx, "keeping version", "key", name, "err", sourceErr)
	delay := minRecheckAfterFailure
	if isAbsent(sourceErr) || errors.Is(sourceErr, errChanged) {
		delay = minRecheckAfterRefusal
	}
	due = time.Now().Add(min(max(delay, time.Since(time.Unix(0, kept.Mark.Since))), Period))
	return due, r.Disk.Reschedule(store.Recheck{Name: name, Due: due})
}

// mustStay reports whether no response of a source could release a version.
func (r *Releaser) mustStay(kept store.Kept) bool {
	return kept.Mark.Imported && slices.ContainsFunc(kept.Files, func(e store.Entry) bool {
		t, err := target.Parse(e.Name)
		return err != nil || r.Private.Contains(t.Path) || (t.Kind != target.Info && !e.Verified)
	})
}

var errChanged = errors.New("the source has other content")

// checkSource returns nil if a source serves each of the files.
func (r *Releaser) checkSource(ctx context.Context, files []store.Entry) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for _, e := range files {
		if err := r.checkFile(ctx, e.Name); err != nil {
			return err
		}
	}
	return nil
}

func (r *Releaser) checkFile(ctx context.Context, name string) error {
	t, err := target.Parse(name)
	if err != nil {
		return err
	}
	theirs, err := r.Source.Fetch(ctx, t, upstream.Validators{}, cacheapi.Options{Purpose: purpose.Sample})
	if err != nil {
		return err
	}
	defer theirs.Body.Close()
	ours, err := r.Disk.Open(ctx, name)
	if err != nil {
		return err
	}
	defer ours.File.Close()
	var isSame bool
	switch t.Kind {
	case target.Info:
		isSame, err = isSameCommit(ours.File, theirs.Body)
	case target.Mod:
		isSame, err = isSameMod(t, ours, theirs)
	default:
		isSame, err = r.isSameZip(ctx, t, ours, theirs)
	}
	if err == nil && !isSame {
		return errChanged
	}
	return err
}

// isSameCommit compares two .info files. It is true if either names no commit.
func isSameCommit(ours, theirs io.Reader) (bool, error) {
	cached, err := readOrigin(ours)
	if err != nil {
		return false, err
	}
	current, err := readOrigin(theirs)
	return cached.Hash == current.Hash || cached.Hash == "" || current.Hash == "", err
}

func isSameMod(t target.Target, ours *store.Object, theirs *upstream.Response) (bool, error) {
	data, err := io.ReadAll(io.LimitReader(theirs.Body, cacheapi.MaxText))
	if err != nil {
		return false, err
	}
	h1, err := verify.Mod(t, data)
	return h1 == ours.H1, err
}

func (r *Releaser) isSameZip(ctx context.Context, t target.Target, ours *store.Object, theirs *upstream.Response) (bool, error) {
	ourPrefix, ourErr := io.ReadAll(io.LimitReader(ours.File, samplePrefix))
	prefix, err := io.ReadAll(io.LimitReader(theirs.Body, samplePrefix))
	if err = cmp.Or(ourErr, err); err != nil || (theirs.Size == ours.Size && bytes.Equal(prefix, ourPrefix)) {
		return true, err
	}
	// The same files may be compressed differently.
	file, size, err := sysfile.CopyToTemp(io.LimitReader(io.MultiReader(bytes.NewReader(prefix), theirs.Body), upstream.Limit(target.Zip)))
	if err != nil {
		return false, err
	}
	defer func() { _ = file.Close() }()
	h1, err := r.Verifier.Zip(ctx, t.Module(), file, size, cacheapi.Options{Purpose: purpose.Sample})
	return h1 == ours.H1, err
}
