package module

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// maxZip and maxZips limit the size of one temporary file and of all, in bytes.
	maxZip  = 128 << 20
	maxZips = 512 << 20
	// maxZipFiles limits the open files, and maxCopies the concurrent transfers from nodes.
	maxZipFiles = 32
	maxCopies   = 2
	// zipLifetime is how long a copy is kept. A file older than orphanAge was left by a crash.
	zipLifetime = 10 * time.Minute
	orphanAge   = time.Hour
	zipPrefix   = "ringmod-ui-"
)

var (
	errZipTooLarge = errors.New("the zip is too large")
	errTempFile    = errors.New("cannot write a temporary file")
	errZipChanged  = errors.New("the zip differs from its recorded size or hash")
)

// zipCache keeps copies of zips in temporary files, because the renderer needs random access.
type zipCache struct {
	dir             string
	maxFile, maxAll int64
	copying         work.KeyLock
	slots           chan struct{}

	mu    sync.Mutex
	files []*zipFile // least recently used first
}

type zipFile struct {
	key    string
	size   int64
	file   *os.File // nil until it is created
	path   string
	expiry *time.Timer // nil until the copy is complete
	users  int
	stale  bool // the last user removes it
}

func newZipCache(dir string, maxFile, maxAll int64) *zipCache {
	c := &zipCache{dir: cmp.Or(dir, os.TempDir()), maxFile: maxFile, maxAll: maxAll, slots: make(chan struct{}, maxCopies)}
	c.removeOrphans()
	return c
}

// removeOrphans deletes the files of crashed processes, on systems where they have names.
func (c *zipCache) removeOrphans() {
	entries, _ := os.ReadDir(c.dir) // a bad directory is reported when it is needed
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), zipPrefix) || !strings.HasSuffix(e.Name(), ".zip") {
			continue
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && time.Since(info.ModTime()) > orphanAge {
			_ = os.Remove(filepath.Join(c.dir, e.Name()))
		}
	}
}

// with calls use with the path of a copy of a zip. If there is no copy, it makes one from open.
func (c *zipCache) with(ctx context.Context, key string, size int64, open func() (*cacheapi.Object, error), use func(path string) error) error {
	z, err := c.acquire(ctx, key, size, open)
	if err != nil {
		return err
	}
	defer c.update(z, func() { z.users-- })
	return use(z.path)
}

func (c *zipCache) acquire(ctx context.Context, key string, size int64, open func() (*cacheapi.Object, error)) (*zipFile, error) {
	if size > c.maxFile {
		return nil, errZipTooLarge
	}
	release, err := c.copying.Lock(ctx, key)
	if err != nil {
		return nil, err
	}
	defer release()
	if z := c.lookup(key); z != nil {
		return z, nil
	}
	if !work.Send(ctx, c.slots, struct{}{}) {
		return nil, ctx.Err()
	}
	defer func() { <-c.slots }()
	z := &zipFile{key: key, size: size, users: 1}
	if !c.reserve(z) {
		return nil, render.ErrBusy
	}
	if err := c.fill(z, open); err != nil {
		c.update(z, func() { z.users, z.stale = 0, true })
		return nil, err
	}
	c.update(z, func() { z.expiry = time.AfterFunc(zipLifetime, func() { c.update(z, func() { z.stale = true }) }) })
	return z, nil
}

func (c *zipCache) lookup(key string) *zipFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.files, func(z *zipFile) bool { return z.key == key && !z.stale })
	if i < 0 {
		return nil
	}
	z := c.files[i]
	c.files = append(slices.Delete(c.files, i, i+1), z)
	z.users++
	return z
}

// reserve adds z after evicting unused files, and reports whether there is room.
func (c *zipCache) reserve(z *zipFile) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	total := z.size
	for _, each := range c.files {
		total += each.size
	}
	for total > c.maxAll || len(c.files) >= maxZipFiles {
		i := slices.IndexFunc(c.files, func(z *zipFile) bool { return z.users == 0 })
		if i < 0 {
			return false
		}
		total -= c.files[i].size
		c.remove(i)
	}
	c.files = append(c.files, z)
	return true
}

func (c *zipCache) fill(z *zipFile, open func() (*cacheapi.Object, error)) (err error) {
	if z.file, err = os.CreateTemp(c.dir, zipPrefix+"*.zip"); err != nil {
		return fmt.Errorf("%w: %w", errTempFile, err)
	}
	// Where /proc exists, the file needs no name, so a crash leaves nothing behind.
	z.path = fmt.Sprintf("/proc/self/fd/%d", z.file.Fd())
	if _, err := os.Stat(z.path); err != nil || os.Remove(z.file.Name()) != nil {
		z.path = z.file.Name()
	}
	obj, err := open()
	if err != nil {
		return err
	}
	defer obj.Body.Close()
	hash := sha256.New()
	n, err := io.Copy(io.MultiWriter(tempWriter{z.file}, hash), io.LimitReader(obj.Body, z.size+1))
	if err == nil && (n != z.size || [sha256.Size]byte(hash.Sum(nil)) != obj.SHA256) {
		return errZipChanged
	}
	return err
}

// tempWriter distinguishes write errors from those of the source.
type tempWriter struct{ file *os.File }

func (w tempWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	if err != nil {
		err = fmt.Errorf("%w: %w", errTempFile, err)
	}
	return n, err
}

// update calls change under the lock, and removes z if it is then stale and unused.
func (c *zipCache) update(z *zipFile, change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	if i := slices.Index(c.files, z); i >= 0 && z.stale && z.users == 0 {
		c.remove(i)
	}
}

func (c *zipCache) remove(i int) {
	z := c.files[i]
	c.files = slices.Delete(c.files, i, i+1)
	if z.expiry != nil {
		z.expiry.Stop()
	}
	if z.file != nil {
		_ = z.file.Close()
		if z.path == z.file.Name() {
			_ = os.Remove(z.path)
		}
	}
}

func (c *zipCache) close() {
	c.mu.Lock()
	all := slices.Clone(c.files)
	c.mu.Unlock()
	for _, z := range all {
		c.update(z, func() { z.stale = true })
	}
}
