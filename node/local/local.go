// Package local reads and writes a node's own objects, including those not yet flushed to disk.
package local

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

// Area is a place to keep objects: a store.Store, or a *store.HotArea for hot copies.
type Area interface {
	Open(ctx context.Context, name string) (*store.Object, error)
	Create(name string) (store.Pending, error)
}

// Files provides access to a node's local objects.
type Files struct {
	Store   store.Store
	Hot     Area // copies of popular objects that other nodes own; optional
	Writes  *WriteBehind
	Private string // GOPRIVATE patterns
	Log     *slog.Logger
}

// Small is an object that is entirely in memory.
type Small struct {
	Data []byte
	store.Proof
}

// IsPrivate reports whether the module of t matches the private patterns.
func (f *Files) IsPrivate(t target.Target) bool {
	return t.Path != "" && privacy.Patterns(f.Private).Match(t.Path)
}

// Open returns t from the pending writes, the store or the hot copies, or else fs.ErrNotExist.
func (f *Files) Open(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return f.open(ctx, t, false)
}

// Use is like Open, and delays the eviction of t if it is in the store.
func (f *Files) Use(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return f.open(ctx, t, true)
}

func (f *Files) open(ctx context.Context, t target.Target, isUse bool) (*cacheapi.Object, error) {
	if data, proof, ok := f.Writes.Pending(t.String()); ok {
		return f.Object(t, Small{data, proof}, cacheapi.Disk), nil
	}
	defer BeginDiskWait(ctx)()
	obj, err := f.Store.Open(ctx, t.String())
	if err == nil && isUse {
		f.Store.Use(t.String())
	}
	if errors.Is(err, fs.ErrNotExist) && f.Hot != nil {
		obj, err = f.Hot.Open(ctx, t.String())
	}
	canceled := err != nil && ctx.Err() != nil
	if errors.Is(err, fs.ErrNotExist) || canceled {
		return nil, err
	}
	if err != nil {
		if !errors.Is(err, store.ErrDead) { // the store logs a dead disk itself
			f.Log.ErrorContext(ctx, "failed to read stored object", "key", t.String(), "err", err)
		}
		return nil, fault.Unreadable(err)
	}
	return &cacheapi.Object{
		Size: obj.Size, SHA256: obj.SHA256, ModTime: obj.Stored, H1: obj.H1, Verified: obj.Verified,
		Private: f.IsPrivate(t), Source: cacheapi.Disk, Body: obj.File,
	}, nil
}

// Has reports whether t is stored and readable, or is a pending write. Hot copies do not count.
func (f *Files) Has(ctx context.Context, t target.Target) bool {
	if _, _, ok := f.Writes.Pending(t.String()); ok {
		return true
	}
	obj, err := f.Store.Open(ctx, t.String())
	if err != nil {
		return false
	}
	_ = obj.File.Close()
	return true
}

// Object returns a cacheapi.Object that reads o from memory.
func (f *Files) Object(t target.Target, o Small, source cacheapi.Source) *cacheapi.Object {
	return &cacheapi.Object{
		Size: int64(len(o.Data)), SHA256: sha256.Sum256(o.Data), H1: o.H1, Verified: o.Verified,
		Private: f.IsPrivate(t), Source: source, Body: cacheapi.NewBytesBody(o.Data),
	}
}

// Put stores o under name in the given area.
func Put(to Area, name string, o Small) error {
	p, err := to.Create(name)
	if err != nil {
		return err
	}
	defer p.Abort()
	if err := p.Reserve(int64(len(o.Data))); err != nil {
		return err
	}
	if _, err := p.Write(o.Data); err != nil {
		return err
	}
	_, err = p.Commit(o.Proof)
	return err
}

// LogStoreError logs a failure to store an object. It uses the debug level for ErrPurged, which is
// expected, and for ErrReadOnly, which the store has already reported.
func LogStoreError(ctx context.Context, log *slog.Logger, name string, err error) {
	level := slog.LevelError
	switch {
	case errors.Is(err, store.ErrReadOnly), errors.Is(err, store.ErrPurged):
		level = slog.LevelDebug
	case errors.Is(err, store.ErrFull):
		level = slog.LevelWarn
	}
	log.Log(ctx, level, "storing", "key", name, "err", err)
}
