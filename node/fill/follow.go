package fill

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/local"
)

// follow waits for fl and returns its object. A zip is returned as soon as part of it is readable,
// unless req.Whole is set. started is true if req started the fill.
func (f *Fills) follow(ctx context.Context, fl *flight, req cacheapi.Request, started bool) (*cacheapi.Object, error) {
	fl.enter()
	defer fl.leave()
	defer fl.op.Join(ctx)()
	if !req.IsPrefetch() {
		fl.prioritize()
	}
	for {
		s := fl.snapshot()
		source := cacheapi.Inflight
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
		case s.readable() > 0 && !req.Whole: // return only once bytes are readable, so that an earlier change of source does not affect the caller
			if obj := f.openStreaming(ctx, fl, &s, req.Target, source); obj != nil {
				return obj, nil
			}
		}
		if !work.Await(ctx, s.changed) {
			return nil, ctx.Err()
		}
	}
}

// errUnstored means that a fetched object could not be written or was evicted immediately.
var errUnstored = errors.New("not stored")

// openCompleted opens the result of a finished fill. It prefers the flight's open zip file, which
// is readable even if the zip could not be stored or has been evicted.
func (f *Fills) openCompleted(ctx context.Context, fl *flight, t target.Target) (*cacheapi.Object, error) {
	fl.mu.Lock()
	entry, file := fl.entry, fl.file
	fl.mu.Unlock()
	if file == nil {
		obj, err := f.Files.Open(ctx, t)
		if errors.Is(err, fs.ErrNotExist) {
			err = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the cache could not store " + t.Describe() + "; see its log", Err: errUnstored}
		}
		return obj, err
	}
	if err := f.Purged(t.String()); err != nil {
		return nil, err
	}
	fl.enter()
	return &cacheapi.Object{
		Size: entry.Size, SHA256: entry.SHA256, ModTime: entry.Stored, H1: entry.H1, Verified: entry.Verified,
		Private: f.Files.IsPrivate(t), Body: &sharedFile{io.NewSectionReader(file, 0, entry.Size), sync.OnceFunc(fl.leave)},
	}, nil
}

// sharedFile reads a flight's completed zip through the file that all its requests share.
type sharedFile struct {
	*io.SectionReader

	leave func()
}

// Close releases this request's reference to the file.
func (s *sharedFile) Close() error {
	s.leave()
	return nil
}

// openStreaming returns an object that reads the zip while it is being written, or nil if the file
// cannot be opened, usually because it was just committed or aborted.
func (f *Fills) openStreaming(ctx context.Context, fl *flight, s *state, t target.Target, source cacheapi.Source) *cacheapi.Object {
	r := &fillReader{ctx: ctx, flight: fl, generation: s.generation}
	if !r.switchTo(s.pending) {
		return nil
	}
	fl.enter()
	// The client waits until the zip is verified, so a throttled lookup must be repeated. The operation of ctx no longer
	// shows that: its own waiters leave when the response begins.
	reading, _ := queuing.Start(ctx, queuing.From(ctx).Client(), nil)
	r.stopWaiting = fl.op.Join(reading)
	return &cacheapi.Object{Size: s.size, Private: f.Files.IsPrivate(t), Source: source, Body: r}
}

var errContentChanged = errors.New("the download was interrupted and the next source has different content")

func contentChanged() error {
	return &cacheapi.Error{Reason: cacheapi.Broken, Text: errContentChanged.Error(), Err: errContentChanged}
}

// fillReader reads a zip while it is being written, up to the limit given by state.readable.
type fillReader struct {
	ctx         context.Context //nolint:containedctx // the caller's context, which cancels Read
	flight      *flight
	generation  int           // the value of state.generation for the content being read
	pending     store.Pending // the pending object from which the file field was opened
	file        store.File
	offset      int64
	stopWaiting func()
	closed      sync.Once
}

// wait blocks until bytes are readable and returns their number, or 0 at the end of the zip.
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
		current := s.pending == r.pending
		if !current && s.pending != nil {
			current = r.switchTo(s.pending)
		}
		if !current && s.done {
			current = r.switchToCompleted()
		}
		switch {
		case current && s.readable() > r.offset:
			return s.readable() - r.offset, nil
		case current && s.verified:
			return 0, nil
		case s.err != nil:
			return 0, s.err
		case !current && s.done: // the new file was evicted before it could be opened
			return 0, contentChanged()
		}
		if !work.Await(r.ctx, s.changed) {
			return 0, context.Canceled
		}
	}
}

// switchTo continues reading from p, which has the same content so far. It reports false if p
// cannot be opened in time.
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

// switchToCompleted continues reading from the flight's completed zip, which stays open while r follows it.
func (r *fillReader) switchToCompleted() bool {
	r.flight.mu.Lock()
	file, size, pending := r.flight.file, r.flight.entry.Size, r.flight.pending
	r.flight.mu.Unlock()
	if file != nil {
		_ = r.file.Close()
		r.file, r.pending = &sharedFile{io.NewSectionReader(file, 0, size), func() {}}, pending
	}
	return file != nil
}

// Read blocks until bytes are readable. If the fill fails, it returns the fill's error.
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

// WriteTo bypasses w's ReadFrom, which would allocate a buffer for every call.
func (r *fillReader) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, make([]byte, 64<<10))
}

// Proof returns the zip's hash and verification status. The result is valid only after io.EOF.
func (r *fillReader) Proof() (h1 string, verified bool) {
	p := r.flight.snapshot().proof
	return p.H1, p.Verified
}

// Close closes the file and releases this request's reference to the flight.
func (r *fillReader) Close() error {
	r.closed.Do(func() {
		r.stopWaiting()
		r.flight.leave()
	})
	return r.file.Close()
}
