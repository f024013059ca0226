package modfolder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/work"
)

// ObjectStore is the part of [archive.Store] that only reads.
type ObjectStore interface {
	Open(ctx context.Context, name string) (*archive.Object, error)
	List(ctx context.Context, prefix, after string) iter.Seq2[archive.Info, error]
}

// ErrUnavailable means that a file could not be read, although it may be intact.
var ErrUnavailable = errors.New("cannot read from the bucket")

const (
	// stallTimeout limits each wait for an object store.
	stallTimeout = time.Minute
	// maxRetries limits the retries of a download or listing that makes no progress.
	maxRetries = 4
	// firstListTimeout ends the retries of a listing that has never worked, most likely because of a wrong setting.
	firstListTimeout = 5 * time.Second
	// maxUnavailable is the number of consecutive files that may be unavailable before a walk ends.
	maxUnavailable = 8
)

var (
	retryBackoff = work.Backoff{Min: 250 * time.Millisecond, Max: 4 * time.Second}
	errStalled   = fmt.Errorf("the store did not respond for %v: check its endpoint and the network", stallTimeout)
)

// watchdog cancels a request if one of its steps takes longer than stallTimeout.
type watchdog struct {
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// startWatchdog returns the context for a request, and starts the timer for its first step.
func startWatchdog(ctx context.Context) (context.Context, watchdog) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, watchdog{cancel, time.AfterFunc(stallTimeout, func() { cancel(errStalled) })}
}

func (w watchdog) resume() { w.timer.Reset(stallTimeout) }

// pause stops the timer. It returns errStalled in place of a non-nil err that the timer has caused.
func (w watchdog) pause(err error) error {
	if !w.timer.Stop() && err != nil {
		return errStalled
	}
	return err
}

func (w watchdog) close() {
	w.timer.Stop()
	w.cancel(nil)
}

// list is like objects.List, but continues after a failure. Stores sort differently, so it skips names until it sees the last one again.
func list(ctx context.Context, objects ObjectStore, prefix string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		last, failures, start := "", 0, time.Now()
		attempt := func() error {
			ctx, dog := startWatchdog(ctx)
			defer dog.close()
			skipping := last != ""
			for info, err := range objects.List(ctx, prefix, "") {
				if err = dog.pause(err); err != nil {
					return err
				}
				if skipping {
					skipping = info.Name != last
				} else if last, failures = info.Name, 0; !yield(info, nil) {
					break
				}
				dog.resume()
			}
			if skipping {
				return fmt.Errorf("the listing was interrupted at %q, which has been deleted since", last)
			}
			return nil
		}
		for err := attempt(); err != nil; err = attempt() {
			hopeless := last == "" && time.Since(start) > firstListTimeout
			if failures++; hopeless || failures > maxRetries || work.Sleep(ctx, retryBackoff.Delay(failures-1)) != nil {
				yield(archive.Info{}, err)
				return
			}
		}
	}
}

// download reads an object, and opens it again if the connection breaks.
type download struct {
	*Bucket

	name   string
	size   int64 // -1 until the object is first opened
	offset int64

	body io.ReadCloser // nil while disconnected
	dog  watchdog
}

func (d *download) open() error {
	ctx, dog := startWatchdog(d.ctx)
	object, err := d.objects.Open(ctx, d.name)
	if err = dog.pause(err); err != nil {
		dog.close()
		return err
	}
	d.body, d.dog = object.Body, dog
	if d.size >= 0 && d.size != object.Size {
		return errors.New("the object changed while it was being read")
	}
	d.size = object.Size
	for skip := d.offset; skip > 0 && err == nil; skip -= 1 << 20 {
		dog.resume()
		_, err = io.CopyN(io.Discard, d.body, min(skip, 1<<20))
		err = dog.pause(err)
	}
	return err
}

func (d *download) retry(step func() error) error {
	for failures := 0; ; failures++ {
		err := step()
		if err == nil {
			return nil
		}
		_ = d.Close()
		if errors.Is(err, fs.ErrNotExist) {
			return simplifyError(err)
		}
		if failures == maxRetries || work.Sleep(d.ctx, retryBackoff.Delay(failures)) != nil {
			d.unavailable.Add(1)
			return fmt.Errorf("%w: %v", ErrUnavailable, err) //nolint:errorlint // a broken connection must not match io.ErrUnexpectedEOF, which means a truncated file
		}
	}
}

func (d *download) Read(p []byte) (n int, err error) {
	if d.offset >= d.size {
		return 0, io.EOF
	}
	err = d.retry(func() (err error) {
		if d.body == nil {
			if err := d.open(); err != nil {
				return err
			}
		}
		d.dog.resume()
		n, err = d.body.Read(p)
		err = d.dog.pause(err)
		if n > 0 {
			if d.offset += int64(n); d.offset == d.size {
				d.unavailable.Store(0)
			}
			return nil // the next read repeats the error
		}
		return err
	})
	return n, err
}

func (d *download) Close() error {
	if d.body != nil {
		_ = d.body.Close()
		d.dog.close()
		d.body = nil
	}
	return nil
}
