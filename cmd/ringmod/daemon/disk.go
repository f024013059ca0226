package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/store"
)

// deadDiskTimeout is how long a node waits for an unreadable disk before it exits. By then other
// nodes have taken over, and an exit is easier to diagnose than a node that fails every request.
const deadDiskTimeout = 10 * time.Minute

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

// diskHealth reports the state of a disk. *store.Disk implements it.
type diskHealth interface {
	Dead() error
	WatchHealth(ctx context.Context, notify func(readOnly, dead error))
}

// watchDisk publishes the disk's state to the other members, and stops the process if the disk
// stays unreadable for deadDiskTimeout. It calls catchUp when the disk is or becomes writable,
// because the node may have missed objects.
func (n *NodeRole) watchDisk(ctx context.Context, catchUp func()) error {
	err := watchDisk(ctx, n.disk, func(readOnly, dead bool) {
		n.server.health.SetServingStatus("", servingStatus(!dead)) // do this first, because the calls below may block on the disk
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
	if err != nil { // force an exit later, because a graceful stop may block on the dead disk
		time.AfterFunc(drainTime+2*FillGrace, func() {
			n.log.ErrorContext(ctx, "exiting immediately", "err", err)
			os.Exit(1)
		})
	}
	return err
}

// watchDisk calls notify immediately and after each change of d's state. It returns nil when ctx is
// done, or an error when d has been dead for deadDiskTimeout.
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
	if err, ok := context.Cause(ctx).(*deadDiskError); ok { //nolint:errorlint // the cause is never wrapped
		return err
	}
	return nil
}

type deadDiskError struct{ err error }

func (e *deadDiskError) Error() string {
	return fmt.Sprintf("--data-dir: %v, for %v: repair or replace the disk, then restart the node", e.err, deadDiskTimeout)
}

func (e *deadDiskError) Unwrap() error { return e.err }
