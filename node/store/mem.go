package store

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Mem is an unbounded in-memory store for tests and simulations.
type Mem struct {
	Place Place // like DiskConfig.Place; must not change after first use

	mu        sync.RWMutex
	objects   map[string]memObject
	documents map[string]Document
	purged    func(name string) bool
}

type memObject struct {
	entry Entry
	data  *memData
}

// NewMem returns an empty Mem.
func NewMem() *Mem {
	return &Mem{objects: make(map[string]memObject), documents: make(map[string]Document), purged: func(string) bool { return false }}
}

// Refuse sets the equivalent of DiskConfig.Purged: matching names are treated as absent and cannot
// be stored. A simulated process that reuses m after a restart calls Refuse again.
func (m *Mem) Refuse(purged func(name string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.purged = purged
}

// find returns the entry of m.objects or m.documents.
func find[V any](m *Mem, entries map[string]V, op, name string) (none V, _ error) {
	if err := checkName(op, name); err != nil {
		return none, err
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	o, ok := entries[name]
	if !ok || m.purged(name) {
		return none, notExist(name)
	}
	return o, nil
}

// Open implements Store.
func (m *Mem) Open(ctx context.Context, name string) (*Object, error) {
	o, err := find(m, m.objects, "open", name)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	return &Object{Entry: o.entry, File: &memFile{data: o.data}}, nil
}

// Stat implements Store.
func (m *Mem) Stat(name string) (Entry, error) {
	o, err := find(m, m.objects, "stat", name)
	return o.entry, err
}

// Create implements Store.
func (m *Mem) Create(name string) (Pending, error) {
	if err := checkName("create", name); err != nil {
		return nil, err
	}
	if isListFile(name) {
		return nil, &fs.PathError{Op: "create", Path: name, Err: fs.ErrInvalid}
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.purged(name) {
		return nil, ErrPurged
	}
	return &memPending{mem: m, name: name, sum: newHasher(), data: new(memData)}, nil
}

// Remove implements Store.
func (m *Mem) Remove(name string) error {
	if err := checkName("remove", name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.objects, name)
	return nil
}

// Purge is like Disk.Purge.
func (m *Mem) Purge(ctx context.Context, prefix string, match func(name string) bool) (p Purged, err error) {
	if ctx.Err() != nil {
		return p, context.Cause(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	matches := func(name string) bool { return strings.HasPrefix(name, prefix) && match(name) }
	maps.DeleteFunc(m.objects, func(name string, o memObject) bool {
		if !matches(name) {
			return false
		}
		p.Objects, p.Bytes = p.Objects+1, p.Bytes+o.entry.Size
		return true
	})
	maps.DeleteFunc(m.documents, func(name string, _ Document) bool { return matches(name) })
	return p, nil
}

// PurgeObject is like Disk.PurgeObject.
func (m *Mem) PurgeObject(ctx context.Context, name string) (Purged, error) {
	return m.Purge(ctx, name, func(other string) bool { return other == name })
}

// Walk implements Store.
func (m *Mem) Walk(ctx context.Context, prefix string, visit func(Entry) bool) error {
	m.mu.RLock()
	objects := maps.Clone(m.objects)
	m.mu.RUnlock()
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if strings.HasPrefix(name, prefix) && !visit(objects[name].entry) {
			return nil
		}
	}
	return ctx.Err()
}

// Sums is like Disk.Sums.
func (m *Mem) Sums(ctx context.Context) ([]Sum, error) {
	var s partitionSums
	m.forEachPlaced(func(p int, _ Key, sum Sum) { *s.sum(p) = s.sum(p).plus(sum) })
	return s.sums, ctx.Err()
}

// Keys is like Disk.Keys, except that opening an object does not update Key.Used.
func (m *Mem) Keys(ctx context.Context, partition int, after Key, limit int) ([]Key, error) {
	var keys []Key
	m.forEachPlaced(func(p int, key Key, _ Sum) {
		if p == partition && key.compare(after) > 0 {
			keys = append(keys, key)
		}
	})
	slices.SortFunc(keys, Key.compare)
	return keys[:min(limit, len(keys))], ctx.Err()
}

func (m *Mem) forEachPlaced(visit func(partition int, key Key, sum Sum)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for name, o := range m.objects {
		if m.Place == nil {
			return
		}
		if p, fixed := m.Place(name); p >= 0 {
			key, sum := keyAndSum(o.entry, fixed)
			visit(p, key, sum)
		}
	}
}

// Backdate is like Disk.Backdate.
func (m *Mem) Backdate(name string, used time.Time) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.objects[name]
	if !ok {
		return notExist(name)
	}
	if used.Before(o.entry.Stored) {
		o.entry.Stored = used.UTC()
		m.objects[name] = o
	}
	return nil
}

// HasRoom always reports true, because Mem has no limit.
func (m *Mem) HasRoom() bool { return true }

// Usage returns the number and size of the objects. It iterates over all of them.
func (m *Mem) Usage() Usage {
	m.mu.RLock()
	defer m.mu.RUnlock()
	u := Usage{Objects: int64(len(m.objects))}
	for _, o := range m.objects {
		u.Bytes += o.entry.Size
	}
	u.Taken = u.Bytes
	return u
}

// Document implements Documents.
func (m *Mem) Document(name string) (Document, error) {
	doc, err := find(m, m.documents, "open", name)
	doc.Body = slices.Clone(doc.Body)
	return doc, err
}

// PutDocument implements Documents.
func (m *Mem) PutDocument(name string, doc Document) error {
	if err := checkName("create", name); err != nil {
		return err
	}
	doc.Body = append([]byte{}, doc.Body...)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.purged(name) {
		return ErrPurged
	}
	m.documents[name] = doc
	return nil
}

type memPending struct {
	mem  *Mem
	name string
	sum  *hasher // used only by the writer
	data *memData

	// closedErr is nil until Commit or Abort. After that, p.Open returns closedErr, unless the
	// committed object is still stored. mem.mu guards this field.
	closedErr error
}

// Reserve implements Pending. Mem has no limit, so it fails only after Commit or Abort.
func (p *memPending) Reserve(int64) error {
	_, err := p.Write(nil)
	return err
}

func (p *memPending) Write(b []byte) (int, error) {
	p.mem.mu.RLock()
	defer p.mem.mu.RUnlock()
	if p.closedErr != nil {
		return 0, fs.ErrClosed
	}
	p.data.mu.Lock()
	defer p.data.mu.Unlock()
	p.data.bytes = append(p.data.bytes, b...)
	p.sum.add(b)
	return len(b), nil
}

func (p *memPending) Open() (File, error) {
	p.mem.mu.RLock()
	defer p.mem.mu.RUnlock()
	if p.closedErr != nil && p.mem.objects[p.name].data != p.data {
		return nil, p.closedErr
	}
	return &memFile{data: p.data}, nil
}

func (p *memPending) Commit(proof Proof) (Entry, error) {
	p.mem.mu.Lock()
	defer p.mem.mu.Unlock()
	if p.closedErr != nil {
		return Entry{}, fs.ErrClosed
	}
	if p.mem.purged(p.name) {
		p.closedErr = fs.ErrClosed
		return Entry{}, ErrPurged
	}
	p.closedErr = notExist(p.name)
	entry := p.sum.record(p.name, proof).Entry
	p.mem.objects[p.name] = memObject{entry, p.data}
	return entry, nil
}

func (p *memPending) Abort() {
	p.mem.mu.Lock()
	defer p.mem.mu.Unlock()
	p.closedErr = cmp.Or(p.closedErr, fs.ErrClosed)
}

// memData is an append-only buffer shared by a writer and its readers.
type memData struct {
	mu    sync.RWMutex
	bytes []byte
}

type memFile struct {
	data *memData

	mu     sync.Mutex
	off    int64
	closed bool
}

func (f *memFile) withReader(fn func(r *bytes.Reader) error) error {
	f.data.mu.RLock()
	r := bytes.NewReader(f.data.bytes)
	f.data.mu.RUnlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return fs.ErrClosed
	}
	_, _ = r.Seek(f.off, io.SeekStart)
	err := fn(r)
	f.off, _ = r.Seek(0, io.SeekCurrent)
	return err
}

func (f *memFile) Read(b []byte) (n int, err error) {
	err = f.withReader(func(r *bytes.Reader) (err error) {
		n, err = r.Read(b)
		return err
	})
	return n, err
}

func (f *memFile) ReadAt(b []byte, off int64) (n int, err error) {
	err = f.withReader(func(r *bytes.Reader) (err error) {
		n, err = r.ReadAt(b, off)
		return err
	})
	return n, err
}

func (f *memFile) Seek(off int64, whence int) (at int64, err error) {
	err = f.withReader(func(r *bytes.Reader) (err error) {
		at, err = r.Seek(off, whence)
		return err
	})
	return at, err
}

func (f *memFile) Close() error {
	return f.withReader(func(*bytes.Reader) error { f.closed = true; return nil })
}
