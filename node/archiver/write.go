package archiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/writeonce"
)

const (
	// fetchTimeout limits a step that may fetch or hash files.
	fetchTimeout = 5 * time.Minute
	maxText      = 16 << 20 // size limit for reading a .info, .mod, list, @latest or checksum database file
)

var (
	errConflict = errors.New("the archive has different content")
	jobBackoff  = work.Backoff{Min: minBackoff, Max: sweepInterval}
)

func (k *Keeper) writeLoop(ctx context.Context) {
	for ctx.Err() == nil {
		if pause := k.writePause(); pause > 0 {
			_ = work.Sleep(ctx, pause)
			continue
		}
		j, delay := k.queue.take()
		if j == nil {
			work.AwaitFor(ctx, k.queue.wake, delay)
			continue
		}
		k.queue.wake.Notify() // wake another writer for the next job
		var err error
		func() {
			defer work.Recover(ctx, k.log, "archiving", &err, "key", j.key)
			err = k.runJob(ctx, j)
		}()
		k.recordWrite(ctx, j.key, err)
		if err == nil {
			k.queue.done(j, 0)
		} else {
			k.queue.done(j, jobBackoff.Delay(j.tries))
		}
	}
}

func (k *Keeper) recordWrite(ctx context.Context, key string, err error) {
	if err == nil {
		k.failedJob.Store(nil)
		k.writesDown.Store(false)
		k.writing.succeeded(ctx)
		return
	}
	k.log.DebugContext(ctx, "failed to archive version, retrying", "key", key, "err", err)
	if last := k.failedJob.Swap(&key); last != nil && *last != key {
		k.writesDown.Store(true)
	}
	k.writing.failed(ctx, err)
}

// writePause returns how long all writers must wait. It is 0 if only one version is failing.
func (k *Keeper) writePause() time.Duration {
	if !k.writesDown.Load() {
		return 0
	}
	return k.writing.pause()
}

// runJob archives the files and proofs of j, then calls addToList for their version.
func (k *Keeper) runJob(ctx context.Context, j *job) error {
	var done []store.Entry
	var version target.Target
	proven, changed := false, false
	for _, name := range slices.Sorted(maps.Keys(j.files)) { // the zip comes last
		e := j.files[name]
		t, err := target.Parse(name)
		if err != nil {
			return err
		}
		if size, ok := k.fetched.Peek(name); ok && k.fetched.Remove(name) && size == e.Size {
			done = append(done, e)
			continue
		}
		version, changed = t, true
		if j.maybeArchived {
			if same, err := k.hasSame(ctx, t, e); err != nil {
				return err
			} else if same {
				done = append(done, e)
				continue
			}
		}
		if !proven {
			if err := k.archiveProofs(ctx, t); err != nil {
				return err
			}
			proven = true
		}
		if e, err = k.putCached(ctx, t); err == nil {
			done = append(done, e)
		} else if !errors.Is(err, errNotCached) && !errors.Is(err, errConflict) {
			return err
		}
	}
	if changed {
		if err := k.addToList(ctx, version, done, true); err != nil {
			return err
		}
	}
	return k.mark(done...)
}

// hasSame reports whether the archive already has an undamaged copy of e. It compares the sizes
// and, for an unverified zip or .mod, the hashes.
func (k *Keeper) hasSame(ctx context.Context, t target.Target, e store.Entry) (bool, error) {
	size, listed, err := k.listings.size(ctx, e.Name)
	if err != nil || !listed || size != e.Size || k.problems.isDamaged(e.Name) {
		return false, err
	}
	if e.Verified || t.Kind == target.Info {
		return true, nil
	}
	ctx, cancel := withTransferTimeout(ctx, 0)
	defer cancel()
	h1, err := k.files.Recorded(ctx, t)
	return h1 != "" && h1 == e.H1, err
}

func withTransferTimeout(ctx context.Context, size int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, archive.Patience(size))
}

var errNotCached = errors.New("no longer cached")

// putCached archives the node's copy of t and returns its entry.
func (k *Keeper) putCached(ctx context.Context, t target.Target) (store.Entry, error) {
	lastPurge := k.cfg.Purges.Ordered(t.Module())
	obj, err := k.cfg.Disk.Open(ctx, t.String())
	if errors.Is(err, fs.ErrNotExist) {
		err = errNotCached
	}
	if err != nil {
		return store.Entry{}, err
	}
	defer obj.File.Close()
	return obj.Entry, k.put(ctx, t, obj.Entry, obj.File, lastPurge)
}

// put archives the content of e. If the archive keeps different content, put replaces the node's
// copy and returns errConflict. lastPurge is the time of the version's last purge or lift, read
// before content was opened. If a purge or lift has happened since, put removes what it wrote.
func (k *Keeper) put(ctx context.Context, t target.Target, e store.Entry, content io.ReaderAt, lastPurge time.Time) error {
	ctx, cancel := withTransferTimeout(ctx, 2*e.Size)
	defer cancel()
	result, err := k.files.Put(ctx, writeonce.File{
		Target: t, Content: io.NewSectionReader(content, 0, e.Size), H1: e.H1, Verified: e.Verified, Cached: true, Suspect: k.problems.isDamaged(e.Name),
	})
	if result.Written && (k.cfg.Purges.Purged(e.Name) || !k.cfg.Purges.Ordered(t.Module()).Equal(lastPurge)) {
		if err := k.files.Remove(ctx, e.Name); err != nil {
			return err
		}
		return errNotCached
	}
	if err != nil {
		return err
	}
	if result.H1 != e.H1 {
		return k.replaceCached(ctx, t, fmt.Errorf("%w: %s, not %s", errConflict, result.H1, e.H1))
	}
	k.problems.remove(e.Name)
	if result.Written {
		k.metrics.wrote(e.Size)
	}
	return nil
}

// replaceCached tries to replace the node's copy of t with the archived one. Whether or not that
// succeeds, it records and returns the given conflict error.
func (k *Keeper) replaceCached(ctx context.Context, t target.Target, conflict error) error {
	k.log.ErrorContext(ctx, "cached file differs from the archive, replacing the cached copy", "key", t.String(), "err", conflict)
	obj, err := k.Open(ctx, t, true)
	if err == nil {
		obj.H1 = "" // make the node compute the hash
		err = k.node.Get().Replace(ctx, t, obj)
	}
	if err != nil {
		k.log.WarnContext(ctx, "cannot replace the cached copy", "key", t.String(), "err", err)
	}
	k.problems.add(t.String(), conflict)
	return conflict
}

// Secure synchronously archives obj, which must have the complete content of t. It works even if
// the node has evicted the file meanwhile. Errors are *cacheapi.Error.
func (k *Keeper) Secure(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	content, ok := cacheapi.RandomAccess(obj.Body)
	if !ok {
		return &cacheapi.Error{Reason: cacheapi.Internal, Text: t.Describe() + " is not completely cached"}
	}
	e := store.Entry{Name: t.String(), Size: obj.Size, SHA256: obj.SHA256, Proof: store.Proof{H1: obj.H1, Verified: obj.Verified}}
	lastPurge := k.cfg.Purges.Ordered(t.Module())
	_, err := within(ctx, k, fetchTimeout+archive.Patience(2*e.Size), func(ctx context.Context) (any, error) {
		if t.Kind != target.Info {
			if err := k.archiveProofs(ctx, t); err != nil {
				return nil, err
			}
		}
		if err := k.put(ctx, t, e, content, lastPurge); err != nil {
			return nil, err
		}
		return nil, k.addToList(ctx, t, []store.Entry{e}, false)
	})
	switch {
	case errors.Is(err, errConflict):
		return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: "archive", Text: err.Error()}
	case errors.Is(err, errNotCached):
		return &cacheapi.Error{Reason: cacheapi.Purged, Text: t.Describe() + " was purged while it was being archived"}
	}
	k.recordWrite(ctx, keyOf(e.Name), err)
	if err != nil {
		return unavailable(err)
	}
	k.queue.remove(e.Name)
	if err := k.mark(e); err != nil {
		k.log.WarnContext(ctx, "cannot record that a file is archived", "key", e.Name, "err", err)
	}
	return nil
}

// addToList adds t's version to its module's list if its .info, .mod and .zip are archived and it
// is not purged. If a file is missing, it only applies the version's retractions. The done slice
// holds the files just archived. If fetch is set, a missing .mod or .info is fetched and archived.
func (k *Keeper) addToList(ctx context.Context, t target.Target, done []store.Entry, fetch bool) error {
	var info target.Target
	for _, kind := range []target.Kind{target.Zip, target.Mod, target.Info} {
		file, err := t.Sibling(kind)
		if err != nil {
			return err
		}
		has, err := k.has(ctx, file, done)
		mayFetch := fetch && kind != target.Zip
		if err == nil && !has && mayFetch {
			has, err = k.ensureArchived(ctx, file)
		}
		if err != nil {
			return err
		}
		if !has {
			return k.applyRetractions(ctx, t, done)
		}
		info = file
	}
	if k.cfg.Purges.CheckVersion(t.Module()) != nil {
		return nil
	}
	ctx, cancel := withTransferTimeout(ctx, 0)
	defer cancel()
	data, err := archive.Read(ctx, k.store, info.String(), maxText)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the .info was deleted from the archive; the next complete listing queues it again
	}
	if err != nil {
		return err
	}
	defer k.texts.forget(t.Path)
	return archive.AddVersion(ctx, k.store, t.Module(), data)
}

// applyRetractions updates the module's list if the go.mod of t's version has retractions. They
// apply even if the zip is not archived, because the go command reads them without it.
func (k *Keeper) applyRetractions(ctx context.Context, t target.Target, done []store.Entry) error {
	mod, err := t.Sibling(target.Mod)
	if err != nil {
		return err
	}
	if has, err := k.has(ctx, mod, done); err != nil || !has {
		return err
	}
	ctx, cancel := withTransferTimeout(ctx, 0)
	defer cancel()
	var data []byte
	if obj, notCached := k.cfg.Disk.Open(ctx, mod.String()); notCached == nil {
		data, err = io.ReadAll(obj.File)
		_ = obj.File.Close()
	} else if data, err = archive.Read(ctx, k.store, mod.String(), maxText); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !resolve.Retracts(data) {
		return err
	}
	defer k.texts.forget(t.Path)
	return k.rebuildList(ctx, t.Path)
}

func (k *Keeper) has(ctx context.Context, t target.Target, done []store.Entry) (bool, error) {
	name := t.String()
	if slices.ContainsFunc(done, func(e store.Entry) bool { return e.Name == name }) || k.cfg.Disk.IsArchived(name) {
		return true, nil
	}
	if !k.catalog.contains(name) {
		return false, nil
	}
	ctx, cancel := withTransferTimeout(ctx, 0)
	defer cancel()
	for file, err := range k.store.List(ctx, name, "") {
		if err != nil || file.Name == name {
			return err == nil, err
		}
	}
	return false, nil
}

// ensureArchived archives a .mod or .info. It reports false if the file cannot be obtained.
func (k *Keeper) ensureArchived(ctx context.Context, t target.Target) (bool, error) {
	_, err := k.putCached(ctx, t)
	if errors.Is(err, errNotCached) {
		err = k.putFetched(ctx, t)
	}
	if errors.Is(err, errNotCached) {
		return false, nil
	}
	if errors.Is(err, errConflict) {
		return true, nil
	}
	return err == nil, err
}

func (k *Keeper) putFetched(ctx context.Context, t target.Target) error {
	lastPurge := k.cfg.Purges.Ordered(t.Module())
	fetchCtx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	obj, err := k.node.Get().Get(fetchCtx, cacheapi.Request{Target: t, Whole: true})
	data, err := cacheapi.ReadAtMost(obj, err, maxText)
	if err != nil {
		k.log.DebugContext(ctx, "version archived with a file missing", "key", t.String(), "err", err)
		return errNotCached
	}
	e := store.Entry{Name: t.String(), Size: int64(len(data)), Proof: store.Proof{H1: obj.H1, Verified: obj.Verified}}
	if err := k.put(ctx, t, e, archive.Bytes(data), lastPurge); err != nil {
		return err
	}
	k.fetched.Add(e.Name, e.Size) // the node is about to cache the file, and need not archive it again
	return nil
}
