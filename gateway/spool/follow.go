package spool

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// spool is one download of a zip and its clients. Its fields are guarded by Spools.mu.
type spool struct {
	op *queuing.Op
	state

	key       key
	sums      crcfile.Growing // of the file; needs no lock
	cancel    context.CancelFunc
	changed   chan struct{} // closed and replaced at each change of state
	clients   int
	shared    bool // prevents direct streaming; set if a second client joined or Spools.mayPass returned false
	purged    bool // a purge has canceled the download
	reserved  int64
	idleSince time.Time // when the last client left
}

// state is a snapshot of a spool. obj is nil until the response header has arrived.
type state struct {
	obj     *cacheapi.Object // metadata only; Body is nil
	data    []byte           // content of a small zip, which needs no file
	stream  io.ReadCloser    // body of a zip that is streamed directly to its only client, without a file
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
		if !work.Await(ctx, changed) {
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

// follower reads a spool's file, which may still be growing. If the file fails or is damaged, the
// follower continues from a node.
type follower struct {
	ss     *Spools
	spool  *spool
	ctx    context.Context //nolint:containedctx // the client's context, which limits waits in Read and WriteTo
	file   *crcfile.Reader
	rest   func(size int64, at Position) (io.ReadCloser, error)
	leave  func()
	offset int64

	direct io.ReadCloser // the rest of the zip, after the spool file has failed
}

// Read implements io.Reader. It returns the source's error if the download fails.
func (f *follower) Read(p []byte) (n int, err error) {
	defer func() { f.offset += int64(n) }()
	if f.direct != nil {
		return f.direct.Read(p)
	}
	st, err := f.ss.await(f.ctx, f.spool, func(st state) bool { return st.readable() > f.offset })
	if available := st.readable() - f.offset; available > 0 {
		if n, err = f.file.ReadAt(p[:min(int64(len(p)), available)], f.offset); n > 0 {
			return n, nil
		}
	} else if err == nil {
		return 0, io.EOF
	}
	spoolFailed := errors.Is(err, errSpool) || errors.Is(err, cacheapi.ErrCorrupt)
	purgedBeforeStart := errors.Is(err, errPurged) && f.offset == 0
	if !spoolFailed && !purgedBeforeStart {
		return 0, err
	}
	if err := f.detach(st.obj); err != nil {
		return 0, err
	}
	return f.direct.Read(p)
}

// detach requests the rest of the zip, starting at f.offset. Without a digest, it must identify the
// bytes before that offset by their hash. If those are damaged too, it waits for the digest.
func (f *follower) detach(obj *cacheapi.Object) error {
	at := Position{Offset: f.offset}
	if obj.SHA256 == [32]byte{} {
		sum, err := crcfile.SHA256(io.NewSectionReader(f.file, 0, f.offset))
		if err != nil {
			st, _ := f.ss.await(f.ctx, f.spool, func(state) bool { return false }) // after an error, there is no digest
			if obj = st.obj; obj.SHA256 == [32]byte{} {
				return err
			}
		}
		at.Sum = sum
	}
	if obj.SHA256 != [32]byte{} {
		at = Position{Offset: f.offset, Resume: &wire.Resume{Offset: f.offset, SHA256: obj.SHA256}}
	}
	direct, err := f.rest(obj.Size, at)
	if err == nil {
		f.direct = direct
	}
	return err
}

// WriteTo copies bytes to w as they arrive.
func (f *follower) WriteTo(w io.Writer) (int64, error) { return crcfile.Copy(w, f) }

// Close releases the spool.
func (f *follower) Close() error {
	defer f.leave()
	f.closeDirect()
	f.file.Release()
	return nil
}

func (f *follower) closeDirect() {
	if f.direct != nil {
		_ = f.direct.Close()
		f.direct = nil
	}
}

// completeBody is a follower of a complete spool.
type completeBody struct{ *follower }

// Seek implements io.Seeker.
func (b completeBody) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		offset, whence = b.offset+offset, io.SeekStart
	}
	offset, err := b.file.Seek(offset, whence)
	if err == nil && offset != b.offset {
		b.closeDirect()
		b.offset = offset
	}
	return offset, err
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
