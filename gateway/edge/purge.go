package edge

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
)

// purgesTable has the epoch of each tombstone whose files were deleted.
const purgesTable = "edge-purges"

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
	return name == t.Name.Name || (t.Prefix && strings.HasPrefix(name, t.Name.Name))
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
