// Package spool shares one download of a zip among concurrent clients through a temporary file.
//
// A zip with a single client is normally streamed directly, because a file would double the cost.
// Clients that overlap, or arrive within 10 s of each other, share an unlinked file. It is written
// at full speed and, once complete, kept for 10 s after the last client leaves. Each chunk is
// verified when it is read. If the file fails or is damaged, each client resumes from a node at the same offset.
package spool

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	defaultLimit = 1 << 30
	maxSpools    = 1024             // limit on spool files in use; idle ones do not count
	reserveStep  = 4 << 20          // bytes reserved at a time if the size is unknown
	retention    = 10 * time.Second // how long a complete spool is kept after its last client leaves
	failurePause = 30 * time.Second // how long spooling is disabled after failing to create or write a file

	maxPassing = 64   // maximum zips streamed directly to a client at a time
	maxPassed  = 4096 // maximum entries in the map Spools.passed
)

// errSpool means that the spool file failed, so each client continues without it.
var errSpool = errors.New("spooling")

// errPurged means that a purge ended the download. A client that has read nothing asks a node instead,
// whose response has the operator's reason.
var errPurged = errors.New("the zip was purged during the download")

// Source provides the content of a spool.
type Source struct {
	// Open requests the object on behalf of all clients. slow is set if the body may be streamed
	// directly to a single client, which could read it slowly.
	Open func(ctx context.Context, slow bool) (*cacheapi.Object, error)
	// Rest requests the remaining content from the given position, on behalf of one client.
	Rest func(size int64, at Position) (io.ReadCloser, error)
}

// Spools manages running and recent zip downloads. It is safe for concurrent use.
type Spools struct {
	dir   string
	limit int64
	log   *slog.Logger

	running sync.WaitGroup

	mu          sync.Mutex
	closed      bool
	all         map[key]*spool // spools that can be joined, including idle ones
	files       int
	used        int64     // bytes reserved
	pausedUntil time.Time // no spool is started before this time

	// passed maps each zip that was recently streamed without a file to the time its transfer
	// ended, or to the zero time while it is running. passing counts the running ones.
	passed  map[string]time.Time
	passing int
}

type key struct {
	name string
	mode cacheapi.Mode
}

// New returns Spools that use at most limit bytes in dir, or in the default temporary directory if
// dir is empty. A limit of 0 means 1 GiB, and a negative limit disables spooling.
func New(dir string, limit int64, log *slog.Logger) *Spools {
	return &Spools{dir: dir, limit: cmp.Or(limit, defaultLimit), log: log, all: make(map[key]*spool), passed: make(map[string]time.Time)}
}

// Used returns the reserved bytes and the number of spool files.
func (ss *Spools) Used() (size int64, files int) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.used, ss.files
}

// Get serves req from a spool, starting one from src unless it can join an existing one. If no
// spool can be used, obj and err are both nil, and the caller must request the zip directly.
func (ss *Spools) Get(ctx context.Context, req cacheapi.Request, src Source) (obj *cacheapi.Object, joined bool, err error) {
	s, joined := ss.join(ctx, req, &src)
	if s == nil {
		return nil, false, nil
	}
	defer s.op.Join(ctx)()
	st, err := ss.await(ctx, s, func(st state) bool { return st.obj != nil })
	if err == nil {
		return ss.newObject(ctx, s, st, joined, src), joined, nil
	}
	ss.leave(s)
	if _, fromSource := errors.AsType[*cacheapi.Error](err); fromSource {
		return nil, joined, err
	}
	return nil, joined, ctx.Err() // nil if the spool itself failed
}

// Whole waits for an existing spool to complete and serves req from it. A nil object without an
// error means that there is no spool, or that it failed.
func (ss *Spools) Whole(ctx context.Context, req cacheapi.Request, src Source) (*cacheapi.Object, error) {
	s, _ := ss.join(ctx, req, nil)
	if s == nil {
		return nil, nil
	}
	defer s.op.Join(ctx)()
	st, err := ss.await(ctx, s, func(state) bool { return false })
	if err != nil {
		ss.leave(s)
		return nil, ctx.Err()
	}
	return ss.newObject(ctx, s, st, true, src), nil
}

// newObject returns the object for one client. Closing its body makes the client leave the spool.
func (ss *Spools) newObject(ctx context.Context, s *spool, st state, joined bool, src Source) *cacheapi.Object {
	obj := *st.obj
	leave := sync.OnceFunc(func() { ss.leave(s) })
	if st.stream != nil {
		stop := context.AfterFunc(ctx, s.cancel)
		obj.Body = &cacheapi.ReleasingBody{ReadCloser: st.stream, Done: func() { stop(); leave() }}
		return &obj
	}
	switch {
	case joined && st.done:
		obj.Source = cacheapi.Memory
	case joined && (obj.Source == cacheapi.Upstream || obj.Source == cacheapi.Archive):
		obj.Source = cacheapi.Inflight
	}
	if st.data != nil {
		obj.Body = &MemoryBody{bytes.NewReader(st.data), leave}
		return &obj
	}
	file := crcfile.NewReader(st.file, &s.sums, func(cause error) { ss.discard(ctx, s, cause) })
	f := &follower{ss: ss, spool: s, ctx: ctx, file: file, rest: src.Rest, leave: leave}
	obj.Body = f
	if st.done {
		obj.Body = completeBody{f}
	}
	return &obj
}

// discard keeps further clients from joining a spool whose file is damaged.
func (ss *Spools) discard(ctx context.Context, s *spool, cause error) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.all[s.key] == s {
		ss.log.WarnContext(ctx, "spool file is damaged, continuing from a node: check the disk of the temporary directory", "key", s.key.name, "err", cause)
		ss.forget(s)
	}
}

// join adds a client to the spool for req. If there is none, it starts one, or returns nil if src
// is nil or there is no room. A download continues until its last client leaves.
func (ss *Spools) join(ctx context.Context, req cacheapi.Request, src *Source) (s *spool, joined bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	name := req.Target.String()
	for _, mode := range [...]cacheapi.Mode{cacheapi.AllowFill, req.Mode} {
		if s := ss.all[key{name, mode}]; s != nil {
			s.clients++
			s.shared = true
			return s, true
		}
	}
	if src == nil || !ss.hasRoom() {
		return nil, false
	}
	ctx, op := queuing.Fork(context.WithoutCancel(ctx))
	ctx, cancel := context.WithCancel(ctx)
	s = &spool{op: op, key: key{name, req.Mode}, cancel: cancel, clients: 1, shared: req.Spool || !ss.mayPass(name), changed: make(chan struct{})}
	ss.all[s.key] = s
	slow := !s.shared
	ss.running.Go(func() { ss.run(ctx, s, *src, slow) })
	return s, false
}

// hasRoom reports whether a new spool may be started. Idle spools do not count toward the limits,
// because they can be evicted. ss.mu must be held.
func (ss *Spools) hasRoom() bool {
	used, files := ss.used, ss.files
	for _, s := range ss.all {
		if s.isIdle() {
			used -= s.reserved
			files--
		}
	}
	return !ss.closed && used < ss.limit && files < maxSpools && time.Now().After(ss.pausedUntil)
}

// mayPass reports whether a zip with one client may be streamed directly, without a file. It
// returns false if this zip, or too many others, were streamed recently. ss.mu must be held.
func (ss *Spools) mayPass(name string) bool {
	recent := func(ended time.Time) bool { return ended.IsZero() || time.Since(ended) < retention }
	if len(ss.passed) >= maxPassed {
		maps.DeleteFunc(ss.passed, func(_ string, ended time.Time) bool { return !recent(ended) })
	}
	ended, known := ss.passed[name]
	streamedRecently := known && recent(ended)
	return ss.passing < maxPassing && len(ss.passed) < maxPassed && !streamedRecently
}

// pass hands the stream directly to the only client of s, if that is allowed, and reports whether
// it did. If so, no other client can join s.
func (ss *Spools) pass(s *spool, meta *cacheapi.Object, stream io.ReadCloser) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if s.shared || s.clients == 0 || !ss.mayPass(s.key.name) {
		return false
	}
	ss.forget(s)
	ss.passed[s.key.name] = time.Time{}
	ss.passing++
	s.update(func() { s.obj, s.stream, s.done = meta, stream, true })
	return true
}

// Close cancels the downloads into spools, waits for them, and stops retaining spools.
func (ss *Spools) Close() {
	ss.mu.Lock()
	ss.closed = true
	ss.invalidate(func(string) bool { return true })
	ss.mu.Unlock()
	ss.running.Wait()
}

// Purge drops the spools of purged zips, failing the clients of those that are incomplete.
func (ss *Spools) Purge(purged func(name string) bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.invalidate(purged)
}

// invalidate is like Purge, but ss.mu must be held.
func (ss *Spools) invalidate(match func(string) bool) {
	for key, s := range ss.all {
		switch {
		case !match(key.name):
		case s.isIdle():
			ss.drop(s)
		default:
			ss.forget(s)
			if !s.done {
				s.purged = !ss.closed
				s.cancel()
			}
		}
	}
}

// releaseIfUnused frees s, or schedules its expiry, once it has no clients. ss.mu must be held.
func (ss *Spools) releaseIfUnused(s *spool) {
	switch {
	case s.clients > 0:
	case s.stream != nil:
		s.cancel()
		_ = s.stream.Close() // the client may have left before it received the stream
		ss.passed[s.key.name] = time.Now()
		ss.passing--
	case !s.done:
		ss.forget(s)
		s.cancel()
	case ss.all[s.key] == s && !ss.closed:
		s.idleSince = time.Now()
		time.AfterFunc(retention, func() { ss.expire(s) })
	default:
		ss.drop(s)
	}
}

// forget prevents further clients from joining s. ss.mu must be held.
func (ss *Spools) forget(s *spool) {
	if ss.all[s.key] == s {
		delete(ss.all, s.key)
	}
}

// drop releases the file and reserved space of s. ss.mu must be held.
func (ss *Spools) drop(s *spool) {
	ss.forget(s)
	ss.used -= s.reserved
	s.reserved = 0
	if s.file != nil {
		ss.files--
		_ = s.file.Close()
	}
}

func (ss *Spools) expire(s *spool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.all[s.key] == s && s.isIdle() && time.Since(s.idleSince) >= retention {
		ss.drop(s)
	}
}

func (ss *Spools) leave(s *spool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s.clients--
	ss.releaseIfUnused(s)
}

// reserve tries to set the reservation of s to size bytes, evicting the longest-idle spools.
func (ss *Spools) reserve(s *spool, size int64) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	extra := size - s.reserved
	for ss.used+extra > ss.limit {
		var oldest *spool
		for _, other := range ss.all {
			if other.isIdle() && (oldest == nil || other.idleSince.Before(oldest.idleSince)) {
				oldest = other
			}
		}
		if oldest == nil {
			return false
		}
		ss.drop(oldest)
	}
	if ss.closed {
		return false
	}
	ss.used += extra
	s.reserved = size
	return true
}

// create gives s an unlinked file, whose disk space is freed even if the process crashes.
func (ss *Spools) create(s *spool, meta *cacheapi.Object) error {
	if !ss.reserve(s, max(meta.Size, reserveStep)) {
		return errSpool
	}
	file, err := sysfile.CreateUnlinked(ss.dir, "ringmod-spool-*")
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if err != nil {
		ss.pause(err)
		return errSpool
	}
	ss.files++
	s.update(func() { s.file, s.obj = file, meta })
	return nil
}

// pause stops new spools for a while after a failure of the temporary directory. ss.mu must be held.
func (ss *Spools) pause(cause error) {
	if time.Now().After(ss.pausedUntil) {
		ss.log.Warn("cannot create spool file, streaming zips without spooling: free space in TMPDIR, or change it", "err", cause)
	}
	ss.pausedUntil = time.Now().Add(failurePause)
}

// run downloads src into s and finalizes s, or hands the stream directly to the only client.
func (ss *Spools) run(ctx context.Context, s *spool, src Source, slow bool) {
	err := errSpool // reported if ss.fill panics
	defer func() {
		ss.mu.Lock()
		defer ss.mu.Unlock()
		if s.stream != nil { // streamed directly; cleaned up when the client leaves
			return
		}
		s.cancel()
		if s.purged && errors.Is(err, context.Canceled) {
			err = errPurged
		}
		s.update(func() { s.done, s.err = true, err })
		if err == nil && s.file != nil && !s.obj.Unverified { // retain only verified spool files; the gateway's memory cache keeps small zips
			ss.used += s.written - s.reserved
			s.reserved = s.written
		} else {
			ss.forget(s)
		}
		ss.releaseIfUnused(s)
	}()
	defer work.Recover(ctx, ss.log, "spooling", nil, "key", s.key.name)
	err = ss.fill(ctx, s, src, slow)
}

func (ss *Spools) fill(ctx context.Context, s *spool, src Source, slow bool) error {
	obj, err := src.Open(ctx, slow)
	if err != nil {
		return err
	}
	meta := *obj
	meta.Body = nil
	_, inMemory := obj.Body.(*MemoryBody)
	if !inMemory && ss.pass(s, &meta, obj.Body) {
		return nil
	}
	defer obj.Body.Close()
	if inMemory {
		data, err := io.ReadAll(obj.Body)
		if err == nil {
			ss.mu.Lock()
			defer ss.mu.Unlock()
			s.update(func() { s.obj, s.data = &meta, data })
		}
		return err
	}
	if err := ss.create(s, &meta); err != nil {
		return err
	}
	w, sum := &writer{ss: ss, s: s}, sha256.New()
	dst, isFill := io.Writer(w), obj.SHA256 == [32]byte{} && !obj.Unverified
	if isFill {
		dst = io.MultiWriter(w, sum)
	}
	n, err := io.Copy(dst, obj.Body)
	switch {
	case w.err != nil:
		return fmt.Errorf("%w: %w", errSpool, w.err)
	case err != nil:
		return err
	case obj.Size >= 0 && n != obj.Size:
		return cacheapi.ErrLength
	}
	// The header of a fill has no digest and may have no size. Ranges and resumed transfers need them.
	complete := meta
	complete.Size = n
	if isFill {
		complete.SHA256 = [32]byte(sum.Sum(nil))
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s.update(func() { s.obj = &complete })
	return nil
}

var errFull = errors.New("spool space is exhausted")

// writer writes to a spool file and wakes the clients that are reading it.
type writer struct {
	ss  *Spools
	s   *spool
	err error // distinguishes write errors from read errors in io.Copy
}

func (w *writer) Write(p []byte) (n int, err error) {
	if end := w.s.written + int64(len(p)); end > w.s.reserved && !w.ss.reserve(w.s, end+reserveStep) {
		w.err = errFull
		return 0, w.err
	}
	n, w.err = w.s.file.Write(p)
	w.s.sums.Add(p[:n])
	w.ss.mu.Lock()
	defer w.ss.mu.Unlock()
	if w.err != nil {
		w.ss.pause(w.err)
	}
	w.s.update(func() { w.s.written += int64(n) })
	return n, w.err
}
