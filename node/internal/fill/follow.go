package fill

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/store"
)

// follow turns a fill into an answer: at once readable where req allows, else
// when the object is complete.
func (f *Fills) follow(ctx context.Context, fl *flight, req cache.Request, started bool) (*cache.Object, error) {
	fl.enter()
	defer fl.leave()
	if !req.Ahead {
		fl.prioritize()
	}
	for {
		s := fl.snapshot()
		source := cache.Inflight
		if started && s.source != 0 {
			source = s.source
		}
		switch {
		case s.err != nil:
			return nil, s.err
		case s.next != nil:
			return f.follow(ctx, s.next, req, false)
		case s.data != nil:
			obj := f.Files.Object(req.Target, local.Small{Data: s.data, Proof: s.proof}, source)
			obj.Single = s.single
			return obj, nil
		case s.done:
			obj, err := f.openCompleted(ctx, fl, req.Target)
			if err == nil {
				obj.Source, obj.Single = source, s.single
			}
			return obj, err
		case s.readable() > 0 && !req.Whole: // before, another source may still give other bytes
			if obj := f.openStreaming(ctx, fl, &s, req.Target, source); obj != nil {
				return obj, nil
			}
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// errUnstored says that what a fill has got is not there: the disk did not take it,
// or had to make room at once.
var errUnstored = errors.New("not stored")

// filled answers with what a fill has just brought: a zip from the file that the flight still has
// open, as the disk may not have taken it or had to make room at once; else from the store.
// Absence there means that storing it did not succeed.
func (f *Fills) openCompleted(ctx context.Context, fl *flight, t target.Target) (*cache.Object, error) {
	fl.mu.Lock()
	entry, file := fl.entry, fl.file
	fl.mu.Unlock()
	if file == nil {
		obj, err := f.Files.Open(ctx, t)
		if errors.Is(err, fs.ErrNotExist) {
			err = &cache.Error{Reason: cache.Busy, Text: "the cache could not store " + t.Describe() + "; see its log", Err: errUnstored}
		}
		return obj, err
	}
	if err := f.Purged(t.String()); err != nil {
		return nil, err
	}
	fl.enter()
	return &cache.Object{
		Size: entry.Size, SHA256: entry.SHA256, ModTime: entry.Stored, H1: entry.H1, Verified: entry.Verified,
		Private: f.Files.IsPrivate(t), Body: &sharedFile{io.NewSectionReader(file, 0, entry.Size), sync.OnceFunc(fl.leave)},
	}, nil
}

// sharedFile reads the file of a flight.
type sharedFile struct {
	*io.SectionReader

	leave func()
}

// Close lets go of the file.
func (s *sharedFile) Close() error {
	s.leave()
	return nil
}

// open returns nil when the file cannot be opened: it was stored or given
// up in this moment, and which of the two the end of the flight tells.
func (f *Fills) openStreaming(ctx context.Context, fl *flight, s *state, t target.Target, source cache.Source) *cache.Object {
	r := &fillReader{ctx: ctx, flight: fl, generation: s.generation}
	if !r.switchTo(s.pending) {
		return nil
	}
	fl.enter()
	return &cache.Object{Size: s.size, Private: f.Files.IsPrivate(t), Source: source, Body: r}
}

var errContentChanged = errors.New("the download was interrupted and the next source has different content")

func contentChanged() error {
	return &cache.Error{Reason: cache.Broken, Text: errContentChanged.Error(), Err: errContentChanged}
}

// fillReader reads a zip while it is being written, never beyond what the
// flight has released.
type fillReader struct {
	ctx        context.Context //nolint:containedctx // of the caller, which may leave
	flight     *flight
	generation int           // of the flight
	pending    store.Pending // that file is of
	file       store.File
	offset     int64
	closed     sync.Once
}

// wait returns how many bytes can be read now, 0 at the end.
func (r *fillReader) wait() (int64, error) {
	for {
		s := r.flight.snapshot()
		if s.next != nil && s.generation == r.generation {
			s.next.enter()
			r.flight.leave()
			r.flight, r.generation = s.next, s.nextGeneration
			continue
		}
		if s.pending != nil && s.generation != r.generation {
			return 0, contentChanged()
		}
		current := s.pending == r.pending || s.pending != nil && r.switchTo(s.pending)
		switch {
		case current && s.readable() > r.offset:
			return s.readable() - r.offset, nil
		case current && s.verified:
			return 0, nil
		case s.err != nil:
			return 0, s.err
		case !current && s.done: // it was evicted before we came
			return 0, contentChanged()
		}
		select {
		case <-s.changed:
		case <-r.ctx.Done():
			return 0, context.Canceled
		}
	}
}

// move goes on in another file with the same bytes, if that is still there.
func (r *fillReader) switchTo(p store.Pending) bool {
	defer local.BeginDiskWait(r.ctx)()
	file, err := work.Within(store.Patience, p.Open, func(file store.File, err error) {
		if err == nil {
			_ = file.Close()
		}
	})
	if err != nil {
		return false
	}
	if r.file != nil {
		_ = r.file.Close()
	}
	r.file, r.pending = file, p
	return true
}

// Read yields what has been released; its errors are the fill's.
func (r *fillReader) Read(p []byte) (int, error) {
	available, err := r.wait()
	if err != nil {
		return 0, err
	}
	if available == 0 {
		return 0, io.EOF
	}
	defer local.BeginDiskWait(r.ctx)()
	n, err := r.file.ReadAt(p[:min(int64(len(p)), available)], r.offset)
	r.offset += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}

// WriteTo writes the bytes as they arrive. It bypasses w's ReadFrom, which would allocate a buffer
// for every call.
func (r *fillReader) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, make([]byte, 64<<10))
}

// Proof implements an ability of cache.Object.Body.
func (r *fillReader) Proof() (h1 string, verified bool) {
	p := r.flight.snapshot().proof
	return p.H1, p.Verified
}

// Close also ends the waiting.
func (r *fillReader) Close() error {
	r.closed.Do(func() { r.flight.leave() })
	return r.file.Close()
}
