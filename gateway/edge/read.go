package edge

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	readTimeout         = 2 * time.Second
	isolatedReadTimeout = 30 * time.Second // while there is no other source
	readSize            = 256 << 10
)

var errSlow = errors.New("the disk is too slow")

// within limits the wait for a disk operation, and has the disk bypassed until a late one returns. discard gets its result.
func within[T any](c *Cache, do func() (T, error), discard func(T)) (T, error) {
	limit := readTimeout
	if !c.cfg.Connected() {
		limit = isolatedReadTimeout
	}
	result, err := work.Within(limit, do, func(late T, err error) {
		c.overdue.Add(-1)
		if err == nil && discard != nil {
			discard(late)
		}
	})
	if errors.Is(err, work.ErrTimeout) {
		c.overdue.Add(1)
		err = errSlow
	}
	return result, err
}

// open is like peek, and delays the eviction of the object.
func (c *Cache) open(ctx context.Context, name string) *cacheapi.Object {
	obj := c.peek(ctx, name)
	if s := c.stateFor(name); obj != nil && s != nil {
		s.disk.Use(name)
	}
	return obj
}

// peek returns a stored object, or nil.
func (c *Cache) peek(ctx context.Context, name string) *cacheapi.Object {
	s := c.stateFor(name)
	if s == nil {
		return nil
	}
	if w := c.writes.get(name); w != nil && w.data != nil && !w.needsProof() && !w.state.missesPurge(name) {
		obj := inMemory(w.data)
		obj.H1, obj.Verified = w.meta.H1, w.meta.Verified
		return obj
	}
	o, err := within(c, func() (*store.Object, error) { return s.disk.Open(context.WithoutCancel(ctx), name) }, func(o *store.Object) { _ = o.File.Close() })
	if err != nil {
		return nil
	}
	f := &timedFile{cache: c, file: o.File}
	return &cacheapi.Object{
		Size: o.Size, SHA256: o.SHA256, ModTime: o.Stored, H1: o.H1, Verified: o.Verified, Source: cacheapi.Edge,
		Body: fileBody{io.NewSectionReader(f, 0, o.Size), f},
	}
}

// read is like open, but returns the content too. The result is zero for a missing object.
func (c *Cache) read(ctx context.Context, name string) buffered {
	if obj := c.open(ctx, name); obj != nil {
		if data, err := buffer(obj); err == nil {
			return buffered{obj, data}
		}
	}
	return buffered{}
}

// Versions returns the versions of the given modules whose go.mod is on the disk.
func (c *Cache) Versions(ctx context.Context, paths ...string) (all []module.Version) {
	for _, path := range paths {
		all = append(all, c.versionsBelow(ctx, path, "/@v/", math.MaxInt)...)
	}
	return all
}

// versionsBelow returns up to limit versions whose go.mod has a name that starts with the escaped path and suffix.
func (c *Cache) versionsBelow(ctx context.Context, path, suffix string, limit int) []module.Version {
	return sliceutil.Map(c.filesBelow(ctx, path, suffix, limit, func(k target.Kind) bool { return k == target.Mod }), target.Target.Module)
}

func (c *Cache) filesBelow(ctx context.Context, path, suffix string, limit int, include func(target.Kind) bool) []target.Target {
	s := c.state.Load()
	escaped, err := module.EscapePath(path)
	if s == nil || err != nil || !c.Available() {
		return nil
	}
	all, _ := within(c, func() (all []target.Target, err error) {
		err = s.disk.Walk(ctx, escaped+suffix, func(e store.Entry) bool {
			if t, err := target.Parse(e.Name); err == nil && include(t.Kind) {
				all = append(all, t)
			}
			return len(all) < limit
		})
		return all, err
	}, nil)
	return all
}

var _ cacheapi.DiskBacked = (*Cache)(nil)

// Stores implements cacheapi.DiskBacked.
func (c *Cache) Stores(ctx context.Context, t target.Target) bool {
	name := t.String()
	for c.writes.get(name) != nil && c.Available() {
		if work.Sleep(ctx, pollInterval) != nil {
			return false
		}
	}
	if obj := c.open(ctx, name); obj != nil { // counts as a use, since the caller wants it to stay
		return obj.Body.Close() == nil
	}
	if c.cfg.Connected() && c.Available() { // a copy in memory would keep the next request from storing it
		c.cfg.Drop(func(other string) bool { return other == name })
	}
	return false
}

func inMemory(data []byte) *cacheapi.Object {
	return &cacheapi.Object{Size: int64(len(data)), SHA256: sha256.Sum256(data), ModTime: time.Now(), Source: cacheapi.Edge, Body: cacheapi.NewBytesBody(data)}
}

type fileBody struct {
	io.ReadSeeker
	io.Closer
}

// timedFile reports slow and failed reads as cacheapi.ErrCorrupt, which makes the gateway continue from a node.
type timedFile struct {
	cache *Cache
	file  store.File
}

var readBuffers = sync.Pool{New: func() any { return new([readSize]byte) }}

// ReadAt reads through its own buffer, because an abandoned read may still write to it.
func (f *timedFile) ReadAt(p []byte, offset int64) (int, error) {
	buf, _ := readBuffers.Get().(*[readSize]byte)
	n, err := within(f.cache, func() (int, error) { return f.file.ReadAt(buf[:min(len(p), readSize)], offset) }, nil)
	copy(p, buf[:n])
	if err != nil && !errors.Is(err, io.EOF) {
		return n, fmt.Errorf("%w: %w", cacheapi.ErrCorrupt, err)
	}
	readBuffers.Put(buf)
	return n, err
}

// Close does not wait for the disk.
func (f *timedFile) Close() error {
	go f.file.Close()
	return nil
}
