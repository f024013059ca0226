package archivetest

import (
	"context"
	"io"
	"iter"
	"maps"
	"sync"

	"github.com/ringmod/ringmod/internal/archive"
)

// Mood is a fault injection hook. It may block, and a non-nil result fails the call. It runs before
// each call, with op "open", "create", "update", "remove" or "list", and after each successful
// write, with op "created", "updated" or "removed".
type Mood func(op, name string) error

// Moody wraps a Store with fault injection and counts the files that it creates.
type Moody struct {
	archive.Store

	mu      sync.Mutex
	hook    Mood
	created map[string]int
}

// Is sets the fault injection hook. A nil hook disables faults.
func (m *Moody) Is(hook Mood) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hook = hook
}

// Created returns how often each file was created.
func (m *Moody) Created() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.created)
}

func (m *Moody) inject(op, name string) error {
	m.mu.Lock()
	hook := m.hook
	m.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(op, name)
}

// Open implements archive.Store.
func (m *Moody) Open(ctx context.Context, name string) (*archive.Object, error) {
	if err := m.inject("open", name); err != nil {
		return nil, err
	}
	return m.Store.Open(ctx, name)
}

// Create implements archive.Store.
func (m *Moody) Create(ctx context.Context, name string, content *io.SectionReader) (*archive.Info, error) {
	if err := m.inject("create", name); err != nil {
		return nil, err
	}
	existing, err := m.Store.Create(ctx, name, content)
	if err != nil || existing != nil {
		return existing, err
	}
	m.mu.Lock()
	if m.created == nil {
		m.created = map[string]int{}
	}
	m.created[name]++
	m.mu.Unlock()
	return nil, m.inject("created", name)
}

// Update implements archive.Store.
func (m *Moody) Update(ctx context.Context, name string, change func([]byte) []byte) error {
	err := m.inject("update", name)
	if err == nil {
		err = m.Store.Update(ctx, name, change)
	}
	if err == nil {
		err = m.inject("updated", name)
	}
	return err
}

// Remove implements archive.Store.
func (m *Moody) Remove(ctx context.Context, name string) error {
	err := m.inject("remove", name)
	if err == nil {
		err = m.Store.Remove(ctx, name)
	}
	if err == nil {
		err = m.inject("removed", name)
	}
	return err
}

// List implements archive.Store.
func (m *Moody) List(ctx context.Context, prefix, after string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		if err := m.inject("list", prefix); err != nil {
			yield(archive.Info{}, err)
			return
		}
		m.Store.List(ctx, prefix, after)(yield)
	}
}
