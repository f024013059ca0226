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

// spool is a zip on its way through a file. All of it is under Spools.mu.
type spool struct {
	state

	key       key
	cancel    context.CancelFunc
	changed   chan struct{} // closed and replaced at each change of state
	clients   int
	shared    bool // it may not be passed through: several have asked for it
	reserved  int64
	idleSince time.Time // when the last client went
}

// state is what a client sees at one moment. It goes from nothing to obj (the header is
// there) to done.
type state struct {
	obj     *cache.Object // without a body
	data    []byte        // a small one, in place of file
	stream  io.ReadCloser // of what is passed through, in place of file
	file    *os.File
	written int64
	done    bool  // nothing more comes: it is whole, or err
	err     error // that of the source, or errSpool
}

// readable returns how many bytes of the file may be read: no client may have all of what may
// not be right.
func (st state) readable() int64 {
	if complete := st.done && st.err == nil; !complete && st.obj != nil && st.written == st.obj.Size {
		return st.written - 1
	}
	return st.written
}

// isKept reports whether s, which can be joined, waits for that alone.
func (s *spool) isIdle() bool { return s.done && s.clients == 0 }

// change applies a change of state and wakes all clients.
func (s *spool) update(apply func()) {
	apply()
	close(s.changed)
	s.changed = make(chan struct{})
}

// await waits until the state is what the caller wants, or final. An error is that of the
// state or of ctx.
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

// Position is where a body goes on: with Resume where the digest is known, else
// behind as many bytes with that SHA-256.
type Position struct {
	Offset int64
	Resume *wire.Resume
	Sum    [32]byte
}

// file is a spool's file as one client reads it.
type file interface {
	io.ReadSeeker
	io.Closer
}

const maxSize = math.MaxInt64

// reopen returns f, of size bytes, with an offset of its own. Where that can be another
// *os.File, the kernel can copy from it to a socket.
func reopen(f *os.File, size int64) file {
	if reopened, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd())); err == nil {
		return reopened
	}
	return section{io.NewSectionReader(f, 0, size)}
}

type section struct{ *io.SectionReader }

func (section) Close() error { return nil }

// whole reads a spool that is complete.
type completeBody struct {
	file

	leave func()
}

// WriteTo implements io.WriterTo; from a file to a socket the kernel does the copying.
func (f *completeBody) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, &io.LimitedReader{R: f.file, N: maxSize})
}

// Close lets the spool go.
func (f *completeBody) Close() error {
	defer f.leave()
	return f.file.Close()
}

// follower reads a spool while it is being written.
type follower struct {
	ss     *Spools
	spool  *spool
	ctx    context.Context //nolint:containedctx // the client's, which bounds the body
	file   file
	rest   func(size int64, at Position) (io.ReadCloser, error)
	leave  func()
	offset int64

	direct io.ReadCloser // the rest, once the spool has failed
}

// wait returns how many bytes can be read, or the error to end with, io.EOF at the end.
// Once own is set, that has the rest.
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

// part goes on without the spool, which holds no more than what was read.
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

// Read implements io.Reader. Its errors are those of the spool's source.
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

// WriteTo hands the bytes on as they come; from a file to a socket the kernel
// does the copying.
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

// Close lets the spool go.
func (f *follower) Close() error {
	defer f.leave()
	if f.direct != nil {
		_ = f.direct.Close()
	}
	return f.file.Close()
}

// Held is an object in memory; it can seek.
type MemoryBody struct {
	io.ReadSeeker

	Done func() // nil = nothing is left to do
}

// Close lets go of what brought the object.
func (b *MemoryBody) Close() error {
	if b.Done != nil {
		b.Done()
	}
	return nil
}

// Released is a body with something to do when it is closed.
type ReleasingBody struct {
	io.ReadCloser

	Done func()
}

// WriteTo implements io.WriterTo.
func (b *ReleasingBody) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, b.ReadCloser) }

// Close gives up what has not come.
func (b *ReleasingBody) Close() error {
	defer b.Done()
	return b.ReadCloser.Close()
}
