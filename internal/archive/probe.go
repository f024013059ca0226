package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// auxDir holds temporary files, the lock file and probe objects.
	auxDir = ".ringmod/"
	// probeName is the name, or name prefix, of the objects that TryCreate's writers race to
	// create.
	probeName = auxDir + "trial"
	// deleteCheck names an object that each probe deletes first, to test if deletes are allowed.
	deleteCheck = auxDir + "delete-check"
	// probeSize is the size of the first writer's object in a probe. It is meant to exceed the
	// network buffers.
	probeSize = 256 << 10
	// maxStall limits how long a probe's first writer waits for the second, because some stores
	// block the second until the first is done.
	maxStall = time.Second + headStart
	// headStart delays a probe's second writer, so that the first writer's request has reached the
	// server.
	headStart = 250 * time.Millisecond
)

// ErrOverwrites means that a store lets a second writer replace a file that the first created.
var ErrOverwrites = errors.New("the store ignores If-None-Match and overwrites existing files")

// TryCreate probes whether a store lets exactly one Create of a name succeed, and returns
// ErrOverwrites if it does not. Any other error is inconclusive. If the store denies deletes, the
// probe reuses one object.
func TryCreate(ctx context.Context, s Store) error {
	var err error
	if s.Remove(ctx, deleteCheck) == nil {
		name := probeName + "-" + rand.Text()
		err = race(ctx, s, name)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if s.Remove(ctx, name) != nil {
			_, _ = s.Create(ctx, deleteCheck, Bytes(nil)) // create the object so that the next probe's delete check fails too; some stores deny only deletes of existing objects
		}
	} else {
		err = raceInPlace(ctx, s)
	}
	if b, ok := s.(*bucket); ok && (err == nil || errors.Is(err, ErrOverwrites)) {
		b.unconditional.Store(err != nil)
		b.verified.Store(err == nil)
	}
	return err
}

// raceInPlace calls race on a store that denies deletes. The probe object cannot be removed, so
// only the first race is conclusive. An ErrOverwrites result is therefore saved in the object for
// later calls.
func raceInPlace(ctx context.Context, s Store) error {
	const overwrites = "overwrites\n"
	recorded, err := Read(ctx, s, probeName, probeSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if string(recorded) == overwrites {
		return fmt.Errorf("%w; to probe it again, delete %s", ErrOverwrites, probeName)
	}
	if err = race(ctx, s, probeName); errors.Is(err, ErrOverwrites) {
		err = errors.Join(err, s.Update(ctx, probeName, func([]byte) []byte { return []byte(overwrites) }))
	}
	return err
}

// race tries to create name with up to three writers, and returns ErrOverwrites if more than one
// succeeds or the store rejects conditional writes. The second starts while the first is still
// writing, because a store may check the condition only when a request begins. The third runs last.
func race(ctx context.Context, s Store, name string) error {
	var wins atomic.Int32
	create := func(content *io.SectionReader) error {
		existing, err := s.Create(ctx, name, content)
		if err == nil && existing == nil {
			wins.Add(1)
		}
		return err
	}
	first := &stallingReader{stalled: make(chan struct{}), resumed: make(chan struct{})}
	failed := make(chan error, 1)
	go func() {
		err := create(io.NewSectionReader(first, 0, probeSize))
		first.once.Do(func() { close(first.stalled) }) // unblock the receive below if Create returned before the stall
		failed <- err
	}()
	<-first.stalled
	if _, remote := s.(*bucket); remote {
		_ = work.Sleep(ctx, headStart) // the error is ignored: if ctx ends, the write below fails
	}
	second := create(Bytes([]byte("second")))
	close(first.resumed)
	err := cmp.Or(<-failed, second)
	if wins.Load() == 1 {
		err = cmp.Or(err, create(Bytes([]byte("third"))))
	}
	if b, ok := s.(*bucket); wins.Load() > 1 || ok && b.unconditional.Load() {
		return errors.Join(ErrOverwrites, err)
	}
	return err
}

// stallingReader reads as zeros. A read at offset probeSize/2 or beyond blocks until the resumed
// channel is closed, for at most maxStall.
type stallingReader struct {
	once             sync.Once
	stalled, resumed chan struct{}
}

func (h *stallingReader) ReadAt(p []byte, off int64) (int, error) {
	if off >= probeSize/2 {
		h.once.Do(func() { close(h.stalled) })
		select {
		case <-h.resumed:
		case <-time.After(maxStall):
		}
	}
	return zeros{}.ReadAt(p, off)
}

func isStalling(r io.ReaderAt) bool {
	_, ok := r.(*stallingReader)
	return ok
}

// zeros has the same content as stallingReader, without the delay.
type zeros struct{}

func (zeros) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}
