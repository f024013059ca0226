package edge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/store"
)

// The row ownerKey of stateTable is Config.Owner. purgesTable has the epoch of each tombstone whose files were deleted.
const stateTable, ownerKey, purgesTable = "edge", "owner", "edge-purges"

// diskState is the open disk, and the point in the sequence of tombstones up to which their files are deleted.
type diskState struct {
	disk     *store.Disk
	deleting *sync.RWMutex // keeps commits from overlapping with deletions
	purges   *purge.Set
	seq      uint64
	changed  <-chan struct{} // closed once there may be later tombstones
}

// stateFor returns the current state, or nil if the disk must be bypassed for name.
func (c *Cache) stateFor(name string) *diskState {
	if s := c.state.Load(); s != nil && c.Available() && !s.missesPurge(name) {
		return s
	}
	return nil
}

// missesPurge reports whether a purge or lift of name is later than s.
func (s *diskState) missesPurge(name string) bool {
	if !work.IsClosed(s.changed) {
		return false
	}
	later, _ := s.purges.Since(s.seq)
	return slices.ContainsFunc(later, func(t purge.Tombstone) bool { return covers(t, name) })
}

func covers(t purge.Tombstone, name string) bool {
	name, _, _ = strings.Cut(name, suffixSeparator)
	return name == t.Name.Name || t.Prefix && strings.HasPrefix(name, t.Name.Name)
}

func (c *Cache) openDisk(ctx context.Context) (*store.Disk, error) {
	if err := os.MkdirAll(c.cfg.Disk.Dir, 0o700); err != nil {
		return nil, err
	}
	disk, err := store.OpenDisk(c.cfg.Disk) //nolint:contextcheck // its tasks end with Close
	if err != nil {
		return nil, err
	}
	owner, err := disk.Tables().Get(stateTable, ownerKey)
	if err == nil && string(owner[0]) != c.cfg.Owner {
		err = c.takeOver(ctx, disk, len(owner[0]) > 0)
	}
	if err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	return disk, nil
}

var errOtherOwner = errors.New("it was last used with another --cluster, --join or --http-addr, and no node has responded yet")

// takeOver deletes the files whose content may differ between clusters. If they have an owner, it first
// waits for a node, so that a mistaken setting costs nothing during an outage.
func (c *Cache) takeOver(ctx context.Context, disk *store.Disk, owned bool) error {
	for owned && !c.cfg.Connected() {
		if time.Since(c.started) > startupWait {
			c.setFailure(ctx, errOtherOwner)
		}
		if err := work.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	if owned {
		c.cfg.Logger.WarnContext(ctx, "deleting the files without a checksum record from the disk cache, because --cluster, --join or --http-addr has changed")
	}
	_, err := disk.Purge(ctx, "", func(name string) bool {
		e, _ := disk.Stat(name)
		return !e.Verified
	})
	if err != nil {
		return err
	}
	return disk.Tables().Apply(table.Put(stateTable, ownerKey, []byte(c.cfg.Owner)))
}

// followPurges deletes the files of each tombstone and advances c.state, until ctx ends.
func (c *Cache) followPurges(ctx context.Context, disk *store.Disk) {
	done := diskState{disk: disk, deleting: new(sync.RWMutex), purges: c.cfg.Purges}
	for ctx.Err() == nil {
		changed := c.cfg.Purges.Changed()
		all, seq := c.cfg.Purges.Since(done.seq)
		if err := done.apply(ctx, all); err != nil {
			c.setFailure(ctx, err)
			_ = work.Sleep(ctx, retryDelay)
			continue
		}
		done.seq, done.changed = seq, changed
		c.state.Store(new(done))
		c.facts.Purge()
		c.setFailure(ctx, nil)
		work.Await(ctx, changed)
	}
}

// apply deletes the files of the tombstones that it has not applied before.
func (s *diskState) apply(ctx context.Context, all []purge.Tombstone) error {
	s.deleting.Lock()
	defer s.deleting.Unlock()
	var applied []table.Change
	for _, t := range all {
		key, epoch := fmt.Sprintf("%s;%t", t.Name.Name, t.Prefix), strconv.FormatUint(t.Epoch, 10)
		if known, err := s.disk.Tables().Get(purgesTable, key); err == nil && string(known[0]) == epoch {
			continue
		}
		if _, err := s.disk.Purge(ctx, t.Name.Name, func(name string) bool { return covers(t, name) }); err != nil {
			return fmt.Errorf("deleting purged files: %w", err)
		}
		applied = append(applied, table.Put(purgesTable, key, []byte(epoch)))
	}
	if len(applied) > 0 {
		_ = s.disk.Tables().Apply(applied...) // after a failure, the next process deletes the files again
	}
	return nil
}
