// Package clone keeps the git objects that a node has fetched, within a limit on their size.
//
// A [Clone] has packs and a manifest, but no refs, so it cannot disagree with its host. Git never writes
// to it: each fetch runs in a temporary repository, whose pack moves to the clone when it is complete.
// A clone that is damaged is discarded, never repaired.
//
// Git normally uses refs to tell a host what it already has. The manifest serves that purpose: it lists the
// commits whose history is complete.
package clone

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

// maxIdle is how long an unused clone is kept although there is room for it.
const maxIdle = 7 * 24 * time.Hour

// Config configures a Set.
type Config struct {
	Dir     string        // has a directory for each clone
	Scratch string        // for temporary repositories, on the same file system; must exist
	Limit   func() int64  // returns the bytes that all clones may use now
	Group   *shared.Group // runs the fetches
	Logger  *slog.Logger
}

// Set is the clones of a node. It is safe for concurrent use.
type Set struct {
	cfg  Config
	size atomic.Int64 // including running fetches, and discarded clones that are still in use

	mu       sync.Mutex                   // also guards Clone.users and Clone.lastUsed
	clones   map[string]*Clone            // by Clone.id
	clonings lru.Cache[string, []cloning] // by Clone.id; see Repeats
}

// NewSet returns a Set. It does no I/O.
func NewSet(cfg Config) *Set {
	return &Set{cfg: cfg, clones: map[string]*Clone{}, clonings: lru.New[string, []cloning](maxTracked)}
}

// Load finds the clones of earlier processes. It must succeed once, before Acquire is called.
func (s *Set) Load() error {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		id, _, _ := strings.Cut(e.Name(), "-")
		c := &Clone{set: s, id: id, Dir: filepath.Join(s.cfg.Dir, e.Name())}
		info, err := e.Info()
		if err != nil || s.clones[id] != nil {
			s.remove(c)
			continue
		}
		c.lastUsed, s.clones[id] = info.ModTime(), c
		c.Measure()
	}
	return nil
}

// Size returns the bytes in use. It does not block.
func (s *Set) Size() int64 { return s.size.Load() }

// Len returns the number of clones.
func (s *Set) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.clones)
}

// Clone is the directory of one repository. It is safe for concurrent use.
type Clone struct {
	Dir     string
	Created time.Time // zero if an earlier process created it

	set      *Set
	id       string
	size     atomic.Int64
	users    int
	lastUsed time.Time

	packs   packSet
	fetches fetches
}

// Acquire returns the clone with a key, which may be new and empty. It is not deleted before the caller calls Release.
func (s *Set) Acquire(key string) (*Clone, error) {
	id := idOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clones[id]
	if c == nil {
		_ = os.MkdirAll(s.cfg.Dir, 0o700)           // an operator may have deleted it
		dir, err := os.MkdirTemp(s.cfg.Dir, id+"-") // a discarded predecessor may still be in use
		if err != nil {
			return nil, fmt.Errorf("creating a clone: %w", err)
		}
		c = &Clone{set: s, id: id, Dir: dir, Created: time.Now()}
		s.clones[id] = c
	}
	c.users++
	return c, nil
}

func idOf(key string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(key))) }

// Has reports whether there is a clone for key.
func (s *Set) Has(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clones[idOf(key)] != nil
}

// Release ends a use of c.
func (c *Clone) Release() {
	s, now := c.set, time.Now()
	_ = os.Chtimes(c.Dir, now, now) // for Load
	s.mu.Lock()
	c.users--
	c.lastUsed = now
	obsolete := c.users == 0 && s.clones[c.id] != c
	s.mu.Unlock()
	if obsolete {
		s.remove(c)
	}
}

// Discard makes the next Acquire return a new clone. c is deleted when its last user releases it.
func (c *Clone) Discard() {
	c.set.mu.Lock()
	defer c.set.mu.Unlock()
	if c.set.clones[c.id] == c {
		delete(c.set.clones, c.id)
	}
}

// start runs do in the background, as a further user of c.
func (c *Clone) start(ctx context.Context, do func(context.Context) error) *shared.Operation {
	c.set.mu.Lock()
	c.users++
	c.set.mu.Unlock()
	return c.set.cfg.Group.Go(ctx, func(ctx context.Context) error {
		defer c.Release()
		return do(ctx)
	})
}

// Measure updates the size of c after its files have changed.
func (c *Clone) Measure() {
	size := sizeOf(c.Dir)
	c.set.size.Add(size - c.size.Swap(size))
}

func sizeOf(dir string) (size int64) {
	const block = 4 << 10
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // a file that was just removed uses no space
		}
		if info, err := e.Info(); err == nil {
			size += max(info.Size(), block)
		}
		return nil
	})
	return size
}

func (s *Set) remove(c *Clone) {
	if err := os.RemoveAll(c.Dir); err != nil {
		s.cfg.Logger.Warn("cannot remove an old clone", "err", err)
	}
	s.size.Add(-c.size.Swap(0))
}

// Trim evicts the least recently used clones until the rest are within the limit. It keeps those that are in
// use or were used within the grace period.
func (s *Set) Trim(grace time.Duration) { s.trimTo(s.cfg.Limit(), grace) }

// Clear evicts all clones that are not in use.
func (s *Set) Clear() { s.trimTo(0, 0) }

func (s *Set) trimTo(limit int64, grace time.Duration) {
	for c := s.takeOldest(limit, grace); c != nil; c = s.takeOldest(limit, grace) {
		s.cfg.Logger.Info("removed idle clone", "bytes", c.size.Load(), "age_s", int64(time.Since(c.lastUsed).Seconds()))
		s.remove(c)
	}
}

// takeOldest removes the next clone to evict from the set, or returns nil.
func (s *Set) takeOldest(limit int64, grace time.Duration) (oldest *Clone) {
	if s.Size() <= limit {
		grace = maxIdle
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clones {
		if c.users == 0 && (oldest == nil || c.lastUsed.Before(oldest.lastUsed)) {
			oldest = c
		}
	}
	if oldest == nil || time.Since(oldest.lastUsed).Abs() < grace {
		return nil
	}
	delete(s.clones, oldest.id)
	return oldest
}
