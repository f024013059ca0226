package edge

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	stateTable  = "edge"
	ownerKey    = "owner"    // Config.Owner
	idKey       = "id"       // the random part of Cache.ID, in decimal
	releasedKey = "released" // present after Release
)

var (
	errOtherOwner = errors.New("it was last used with another --cluster or --join, and no node has responded yet")
	errReleased   = errors.New("it was last used with --disk-cache-ephemeral, and no node has responded yet")
)

// ID returns a random number that identifies the directory, or 0 if it has not been opened yet.
// A copy of the directory has another ID, unless it also has the same inode number, as in a disk image.
func (c *Cache) ID() uint64 { return c.id.Load() }

// Release makes the next process wait for a node before it uses the disk, so that purges need not wait for this
// edge. It does nothing and returns false if the disk is unusable or no node is reachable.
func (c *Cache) Release() bool {
	s := c.state.Load()
	if s == nil || !c.cfg.Connected() {
		return false
	}
	done, err := within(c, func() (bool, error) {
		return true, s.disk.Tables().Apply(table.Put(stateTable, releasedKey, []byte{1}))
	}, func(bool) {})
	return done && err == nil
}

func (c *Cache) openDisk(ctx context.Context) (*store.Disk, error) {
	disk, err := store.OpenDisk(c.cfg.Disk) //nolint:contextcheck // its tasks end with Close
	if err != nil {
		return nil, err
	}
	if err := c.adopt(ctx, disk); err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	return disk, nil
}

// adopt returns when this process may serve from disk.
func (c *Cache) adopt(ctx context.Context, disk *store.Disk) error {
	rows, err := disk.Tables().Get(stateTable, idKey, releasedKey, ownerKey)
	if err != nil {
		return err
	}
	id, err := strconv.ParseUint(string(rows[0]), 10, 64)
	if err != nil {
		id = max(rand.Uint64(), 1)
		_ = disk.Tables().Apply(table.Put(stateTable, idKey, strconv.AppendUint(nil, id, 10))) // nodes also recognize an unchanged address
	}
	c.id.Store(id ^ sysfile.Inode(c.cfg.Disk.Dir))
	if rows[1] != nil {
		if err := c.awaitNode(ctx, errReleased); err != nil {
			return err
		}
		_ = disk.Tables().Apply(table.Delete(stateTable, releasedKey)) // after a failure, the next process waits too
	}
	if owner := string(rows[2]); owner != c.cfg.Owner {
		return c.takeOver(ctx, disk, owner != "")
	}
	return nil
}

// awaitNode waits until a node has sent its purges. If that takes long, it reports cause as the disk's failure.
func (c *Cache) awaitNode(ctx context.Context, cause error) error {
	for !c.cfg.Connected() {
		if time.Since(c.started) > startupWait {
			c.setFailure(ctx, cause)
		}
		if err := work.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}

// takeOver deletes the files whose content may differ between clusters. If they have an owner, it first
// waits for a node, so that a mistaken setting costs nothing during an outage.
func (c *Cache) takeOver(ctx context.Context, disk *store.Disk, owned bool) error {
	if owned {
		if err := c.awaitNode(ctx, errOtherOwner); err != nil {
			return err
		}
		c.cfg.Logger.WarnContext(ctx, "deleting the files without a checksum record from the disk cache, because --cluster or --join has changed")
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
