package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/node/store"
)

// outAfter is how long a node with a disk that cannot be read waits for it to come back. By
// then the others do without it, and a process that is gone is easier to understand
// than one that answers nothing.
const deadDiskTimeout = 10 * time.Minute

// checkFolder refuses a data folder that is none.
func (o *Options) checkDataDir() error {
	if info, err := os.Stat(o.DataDir); err == nil && !info.IsDir() {
		return fmt.Errorf("--data-dir %s is a file, not a directory", o.DataDir)
	}
	return nil
}

// folderError says what to do about a data folder that does not open.
func dataDirError(err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("--data-dir: %w: the user running ringmod needs write access to it", err)
	case errors.Is(err, store.ErrInUse):
		return fmt.Errorf("--data-dir: %w: stop that process or choose another directory", err)
	default:
		return fmt.Errorf("--data-dir: %w", err)
	}
}

// vital is what is watched; *store.Disk has it.
type diskHealth interface {
	Dead() error
	WatchHealth(ctx context.Context, notify func(readOnly, dead error))
}

// watchDisk lets the other members know what the disk can do, and ends the process when it
// has been dead for too long. When the disk takes things, there may be some to catch up
// with.
func (n *NodeRole) watchDisk(ctx context.Context, catchUp func()) error {
	err := watchDisk(ctx, n.disk, func(readOnly, dead bool) {
		n.server.health.SetServingStatus("", servingStatus(!dead)) // first: the rest may have to wait for the disk
		if dead {
			n.node.Abandon()
		}
		if err := n.Membership.SetReadOnly(ctx, readOnly); err != nil {
			n.log.ErrorContext(ctx, "cannot notify members of the disk state", "err", err)
		}
		if !readOnly {
			catchUp()
		}
	})
	if err != nil { // an orderly stop may hang with the disk
		time.AfterFunc(drainTime+2*FillGrace, func() {
			n.log.ErrorContext(ctx, "exiting immediately", "err", err)
			os.Exit(1)
		})
	}
	return err
}

// watchDisk calls tell at once and after each change until ctx is done, or returns an error
// when d was dead for outAfter.
func watchDisk(ctx context.Context, d diskHealth, notify func(readOnly, dead bool)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var timer *time.Timer
	d.WatchHealth(ctx, func(readOnly, dead error) {
		notify(readOnly != nil, dead != nil)
		switch {
		case dead != nil && timer == nil:
			timer = time.AfterFunc(deadDiskTimeout, func() { cancel(&deadDiskError{dead}) })
		case dead == nil && timer != nil:
			timer.Stop()
			timer = nil
		}
	})
	if timer != nil {
		timer.Stop()
	}
	if err, ok := context.Cause(ctx).(*deadDiskError); ok { //nolint:errorlint // the cause itself
		return err
	}
	return nil
}

// deadError ends a process.
type deadDiskError struct{ err error }

func (e *deadDiskError) Error() string {
	return fmt.Sprintf("--data-dir: %v, for %v: repair or replace the disk, then restart the node", e.err, deadDiskTimeout)
}

func (e *deadDiskError) Unwrap() error { return e.err }
