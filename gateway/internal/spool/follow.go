package spool

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// spool is one download of a zip and its clients. Its fields are guarded by Spools.mu.
type spool struct {
	state

	key       key
	cancel    context.CancelFunc
	changed   chan struct{} // closed and replaced at each change of state
	clients   int
	shared    bool // prevents direct streaming; set if a second client joined or Spools.mayPass returned false
	reserved  int64
	idleSince time.Time // when the last client left
}

// state is a snapshot of a spool. obj is nil until the response header has arrived.
type state struct {
	obj     *cache.Object // metadata only; Body is nil
	data    []byte        // content of a small zip, which needs no file
	stream  io.ReadCloser // body of a zip that is streamed directly to its only client, without a file
	file    *os.File
	written int64
	done    bool  // the download has completed or failed, or the client now owns the stream
	err     error // why the download failed; errSpool if the spool file is the cause
}

// readable returns how many bytes of the file clients may read. If the size is known, the last byte
// is withheld until the download succeeds, so that an unverified zip never looks complete.
func (st state) readable() int64 {
	if complete := st.done && st.err == nil; !complete && st.obj != nil && st.written == st.obj.Size {
		return st.written - 1
	}
	return st.written
}

// isIdle reports whether s is retained only for later requests.
func (s *spool) isIdle() bool { return s.done && s.clients == 0 }

// update applies a state change and wakes all clients. Spools.mu must be held.
func (s *spool) update(apply func()) {
	apply()
	close(s.changed)
	s.changed = make(chan struct{})
}

// await blocks until ready returns true, s is done or ctx ends. It returns s.err or ctx.Err().
func (ss *Spools) await(ctx context.Context, s *spool, ready func(state) bool) (state, error) {
	for {
		ss.mu.Lock()
		st, changed := s.state, s.changed
		ss.mu.Unlock()
		if st.done || ready(st) {
			return st, st.err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return st, ctx.Err()
		}
	}
}

// Position is the point at which a transfer resumes. Resume is set if the object's digest is known.
// Otherwise Sum is the SHA-256 hash of the first Offset bytes, which the new source must match.
type Position struct {
	Offset int64
	Resume *wire.Resume
	Sum    [32]byte
}

// file is one client's view of a spool file.
type file interface {
	io.ReadSeeker
	io.Closer
}

const maxSize = math.MaxInt64

// reopen returns a reader of f with its own offset. If possible it is a new *os.File, which allows
// sendfile; otherwise it reads at most size bytes.
func reopen(f *os.File, size int64) file {
	if reopened, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd())); err == nil {
		return reopened
	}
	return section{io.NewSectionReader(f, 0, size)}
}

type section struct{ *io.SectionReader }

func (section) Close() error { return nil }

type completeBody struct {
	file

	leave func()
}

// WriteTo implements io.WriterTo, and lets w use sendfile.
func (f *completeBody) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, &io.LimitedReader{R: f.file, N: maxSize})
}

// Close releases the spool.
func (f *completeBody) Close() error {
	defer f.leave()
	return f.file.Close()
}

// follower reads a spool while it is being written.
type follower struct {
	ss     *Spools
	spool  *spool
	ctx    context.Context //nolint:containedctx // the client's context, which limits waits in Read and WriteTo
	file   file
	rest   func(size int64, at Position) (io.ReadCloser, error)
	leave  func()
	offset int64

	direct io.ReadCloser // the rest of the zip, after the spool file has failed
}

// wait blocks until more of the file is readable and returns the number of bytes, or io.EOF at the
// end. If it returns with f.direct set, the caller must read from that instead.
func (f *follower) wait() (int64, error) {
	if f.direct != nil {
		return 0, nil
	}
	st, err := f.ss.await(f.ctx, f.spool, func(st state) bool { return st.readable() > f.offset })
	switch {
	case st.readable() > f.offset:
		return st.readable() - f.offset, nil
	case errors.Is(err, errSpool):
		return 0, f.detach(st.obj)
	case err != nil:
		return 0, err
	default:
		return 0, io.EOF
	}
}

// detach requests the rest of the zip, starting at f.offset, after the spool file has failed.
func (f *follower) detach(obj *cache.Object) (err error) {
	at := Position{Offset: f.offset}
	if obj.SHA256 != [32]byte{} {
		at.Resume = &wire.Resume{Offset: f.offset, SHA256: obj.SHA256}
	} else {
		sum := sha256.New()
		if _, err := f.file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.CopyN(sum, f.file, f.offset); err != nil {
			return err
		}
		at.Sum = [32]byte(sum.Sum(nil))
	}
	f.direct, err = f.rest(obj.Size, at)
	return err
}

// Read implements io.Reader. It returns the source's error if the download fails.
func (f *follower) Read(p []byte) (int, error) {
	available, err := f.wait()
	switch {
	case err != nil:
		return 0, err
	case f.direct != nil:
		return f.direct.Read(p)
	}
	n, err := f.file.Read(p[:min(int64(len(p)), available)])
	f.offset += int64(n)
	return n, err
}

// WriteTo copies bytes to w as they arrive, and lets w use sendfile.
func (f *follower) WriteTo(w io.Writer) (total int64, err error) {
	for {
		available, err := f.wait()
		switch {
		case errors.Is(err, io.EOF):
			return total, nil
		case err != nil:
			return total, err
		case f.direct != nil:
			n, err := io.Copy(w, f.direct)
			return total + n, err
		}
		n, err := io.CopyN(w, f.file, available)
		f.offset += n
		total += n
		if err != nil {
			return total, err
		}
	}
}

// Close releases the spool.
func (f *follower) Close() error {
	defer f.leave()
	if f.direct != nil {
		_ = f.direct.Close()
	}
	return f.file.Close()
}

// MemoryBody is a seekable body whose content is in memory.
type MemoryBody struct {
	io.ReadSeeker

	Done func() // called by Close, unless nil
}

// Close calls b.Done, if it is set.
func (b *MemoryBody) Close() error {
	if b.Done != nil {
		b.Done()
	}
	return nil
}

// ReleasingBody is a body that calls Done when it is closed.
type ReleasingBody struct {
	io.ReadCloser

	Done func()
}

// WriteTo implements io.WriterTo.
func (b *ReleasingBody) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, b.ReadCloser) }

// Close closes the underlying body and calls Done.
func (b *ReleasingBody) Close() error {
	defer b.Done()
	return b.ReadCloser.Close()
}
