package archiver

import (
	"context"
	"errors"
	"io/fs"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// purgeCheckDelay gives the node that received a purge time to delete its files, before other
	// nodes look for leftovers. If all nodes deleted immediately, a slow one could remove a version
	// that was republished after the purge was lifted.
	purgeCheckDelay = 30 * time.Second
	purgeTimeout    = 10 * time.Minute
)

// deletion is a purge that may still have files in the archive.
type deletion struct {
	tombstone purge.Tombstone
	due       time.Time
	failures  int
	local     bool // this node received the purge command
}

type deletions struct {
	wake work.Signal

	mu      sync.Mutex
	pending map[purge.Name]deletion
}

func (d *deletions) add(next deletion) {
	d.mu.Lock()
	defer d.mu.Unlock()
	old, ok := d.pending[next.tombstone.Name]
	isNewer := old.tombstone.Epoch < next.tombstone.Epoch
	winsTie := old.tombstone.Epoch == next.tombstone.Epoch && next.local
	if !ok || isNewer || winsTie {
		d.pending[next.tombstone.Name] = next
		d.wake.Notify()
	}
}

// take removes and returns the deletions that are due, along with the time until the next one.
func (d *deletions) take() (due []deletion, delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delay = time.Hour
	for name, del := range d.pending {
		if left := time.Until(del.due); left > 0 {
			delay = min(delay, left)
			continue
		}
		due = append(due, del)
		delete(d.pending, name)
	}
	return due, delay
}

// Purge deletes the archived files that the tombstones cover. After an error, it retries in the
// background, unless the archive is read-only.
func (k *Keeper) Purge(ctx context.Context, tombstones []purge.Tombstone) error {
	err := k.deleteNow(ctx, tombstones, true, func(context.Context, purge.Tombstone) error { return nil })
	if err != nil && !k.cfg.ReadOnly {
		for _, t := range tombstones {
			k.deletions.add(deletion{tombstone: t, due: time.Now(), local: true})
		}
	}
	return err
}

// Lift prepares the archive for undoing the given purges. It deletes any remaining purged files,
// then writes a fence (see fenceName) so that nodes unaware of the lift do not delete republished
// files. It deletes nothing for a purge that was lifted before and has come back from a backup.
// It does nothing if the archive is read-only.
func (k *Keeper) Lift(ctx context.Context, tombstones []purge.Tombstone) error {
	if k.cfg.ReadOnly {
		return nil
	}
	return k.deleteNow(ctx, tombstones, false, func(ctx context.Context, t purge.Tombstone) error {
		return k.store.Update(ctx, fenceName(t.Name), func([]byte) []byte { return append(strconv.AppendUint(nil, t.Epoch, 10), '\n') })
	})
}

func (k *Keeper) deleteNow(ctx context.Context, tombstones []purge.Tombstone, local bool, then func(context.Context, purge.Tombstone) error) error {
	limit := purgeTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline)
	}
	_, err := retry(ctx, k, limit, quickAttempts+2, func(ctx context.Context) (any, error) {
		for _, t := range tombstones {
			if err := k.delete(ctx, t, local); err != nil {
				return nil, err
			}
			if err := then(ctx, t); err != nil {
				return nil, err
			}
		}
		return nil, nil // no value is needed
	}, nil)
	return err
}

// watchPurges drops cached state for each purge or lift. If the archive is writable, it also
// schedules the deletion of each purge's leftover files. At startup it handles all known purges.
func (k *Keeper) watchPurges(ctx context.Context) {
	for seq := uint64(0); ctx.Err() == nil; {
		changed := k.cfg.Purges.Changed()
		var updates []purge.Tombstone
		updates, seq = k.cfg.Purges.Since(seq)
		for _, t := range updates {
			k.forget(t.Name)
			if !t.Lifted && !k.cfg.ReadOnly {
				k.deletions.add(deletion{tombstone: t, due: time.Now().Add(purgeCheckDelay)})
			}
		}
		work.AwaitFor(ctx, changed, time.Hour)
	}
}

func (k *Keeper) deletePurged(ctx context.Context) {
	failing := map[purge.Name]bool{}
	for ctx.Err() == nil {
		due, delay := k.deletions.take()
		for _, d := range due {
			name := d.tombstone.Name
			delete(failing, name)
			if !k.isActive(d.tombstone) {
				continue
			}
			if _, err := within(ctx, k, purgeTimeout, func(ctx context.Context) (any, error) { return nil, k.delete(ctx, d.tombstone, d.local) }); err != nil {
				k.deleting.failed(ctx, err)
				failing[name] = true
				d.due, d.failures = time.Now().Add(backoff.Delay(d.failures)), d.failures+1
				k.deletions.add(d)
			}
		}
		if len(failing) == 0 {
			k.deleting.succeeded(ctx)
		}
		work.AwaitFor(ctx, k.deletions.wake, delay)
	}
}

func (k *Keeper) isActive(t purge.Tombstone) bool {
	current, _ := k.cfg.Purges.Get(t.Name)
	return !current.Lifted && k.cfg.Purges.Purged(t.Name.Name)
}

// delete removes the files that t covers and takes their versions out of the module's list, unless
// the purge has been lifted. If local is set, this node received the purge command, so any fence
// file (see fenceName) is obsolete.
func (k *Keeper) delete(ctx context.Context, t purge.Tombstone, local bool) error {
	names, err := k.covered(ctx, t.Name)
	if err != nil || (k.cfg.ReadOnly && len(names) == 0) {
		return err
	}
	// Read the fence after the listing. Lift writes it before any file can be republished, so if
	// the listing has a republished file, the fence is visible too.
	lifted, err := k.fence(ctx, t.Name)
	switch {
	case err != nil:
		return err
	case !k.isActive(t), lifted >= t.Epoch && !local:
		return nil
	case lifted >= t.Epoch:
		if err := k.store.Update(ctx, fenceName(t.Name), func([]byte) []byte { return []byte("0\n") }); err != nil {
			return err
		}
	}
	var group errgroup.Group
	group.SetLimit(writers)
	for _, name := range names {
		group.Go(func() (err error) {
			defer work.Recover(ctx, k.log, "purging the archive", &err, "key", name)
			return k.files.Remove(ctx, name)
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	defer k.forget(t.Name)
	escaped, _, ofModule := strings.Cut(t.Name.Name, "/@v/")
	path, err := module.UnescapePath(escaped)
	if !ofModule || err != nil {
		return nil // t covers whole modules, including their lists
	}
	return k.rebuildList(ctx, path)
}

func (k *Keeper) rebuildList(ctx context.Context, path string) error {
	return archive.DropVersions(ctx, k.store, path, func(version string) bool {
		return k.cfg.Purges.CheckVersion(module.Version{Path: path, Version: version}) != nil
	})
}

// covered returns the names of the archived files that n covers. If n names a file that is gone but
// whose recorded hash remains, it returns that name.
func (k *Keeper) covered(ctx context.Context, n purge.Name) (names []string, err error) {
	for file, err := range k.store.List(ctx, n.Name, "") {
		if err != nil {
			return nil, err
		}
		if covers(n, file.Name) {
			names = append(names, file.Name)
		}
	}
	if t, parseErr := target.Parse(n.Name); parseErr == nil && len(names) == 0 {
		if h1, err := k.files.Recorded(ctx, t); err != nil || h1 != "" {
			return []string{n.Name}, err
		}
	}
	return names, nil
}

func covers(n purge.Name, name string) bool {
	return name == n.Name || (n.Prefix && strings.HasPrefix(name, n.Name))
}

// fenceName returns the name of n's fence: a file that holds the epoch of its last lifted purge.
func fenceName(n purge.Name) string {
	return ".ringmod-lifted/" + strconv.FormatUint(xxhash.Sum64String(n.Name+" "+strconv.FormatBool(n.Prefix)), 16)
}

func (k *Keeper) fence(ctx context.Context, n purge.Name) (epoch uint64, err error) {
	data, err := archive.Read(ctx, k.store, fenceName(n), maxBuffered)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	epoch, _ = strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64) // an invalid fence reads as epoch 0, which blocks no deletion
	return epoch, err
}

// forget drops the cached state of the files that n covers, and all cached directory listings,
// version lists and @latest files.
func (k *Keeper) forget(n purge.Name) {
	for _, name := range k.fetched.Keys() {
		if covers(n, name) {
			k.fetched.Remove(name)
		}
	}
	k.problems.removeFunc(func(name string) bool { return covers(n, name) })
	k.listings.cache.Purge()
	k.texts.Purge()
}
