// Package hotzip keeps frequently requested zips in sealed memory files, from which they can be sent
// with sendfile.
//
// Sendfile queues references to a file's pages, so a byte that changes after it was verified can
// still reach the client. A sealed file cannot change, and is verified once, after it is sealed.
//
// Requests are counted per zip, and the counts are halved periodically. A zip is loaded in the
// background on its third request. If there is no room, it replaces only zips with less than half
// its count. A scan therefore evicts nothing, and equally popular zips do not displace each other.
package hotzip

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	minRequests = 3                // loading a zip costs about as much as two verified copies
	halfLife    = 15 * time.Minute // of the counts; a zip whose count reaches zero is released
	maxTracked  = 16 << 10         // limit on the zips that are counted but not in memory
	maxQueued   = 1024
	// recheckAfter is how often a zip in use is looked up at its source. A node evicts and lists
	// zips by their last use, and would otherwise take the most popular ones for unused.
	recheckAfter = time.Minute
	taskTimeout  = 2 * time.Minute
)

// Config configures a Cache. All fields are required.
type Config struct {
	Limit    int64 // in bytes
	MaxFiles int
	// Open returns a complete zip.
	Open   func(context.Context, target.Target, cacheapi.Mode) (*cacheapi.Object, error)
	Logger *slog.Logger
}

// Cache holds the zips. It is safe for concurrent use. A nil *Cache holds nothing.
type Cache struct {
	cfg    Config
	queue  chan *entry
	stop   context.CancelFunc
	worker sync.WaitGroup

	mu       sync.Mutex
	resident map[string]*entry
	tracked  map[string]*entry // zips that are not in memory
	bytes    int64             // includes the file being loaded, and dropped files that are still open
	files    int               // likewise
}

// entry is a zip that has been requested. Its fields, except target, are guarded by Cache.mu.
type entry struct {
	target  target.Target
	size    int64
	count   int
	queued  bool      // the worker has a task for it
	zip     *zip      // nil unless it is resident
	checked time.Time // when zip was last compared with its source
}

// zip is a sealed and verified file.
type zip struct {
	file *os.File
	meta cacheapi.Object // Body is nil
	refs int             // the readers, plus one while it is resident; guarded by Cache.mu
}

// New returns a Cache, which must be closed. It fails if the system has no sealed memory files.
func New(cfg Config) (*Cache, error) {
	trial, err := sysfile.CreateMemory(fileLabel)
	if err != nil {
		return nil, err
	}
	defer func() { _ = trial.Close() }()
	if err := sysfile.Seal(trial); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	c := &Cache{cfg: cfg, queue: make(chan *entry, maxQueued), stop: stop, resident: make(map[string]*entry), tracked: make(map[string]*entry)}
	c.worker.Go(func() { task.Run(ctx, "hot-zips", c.run) })
	return c, nil
}

// Close releases all zips. Those that are being read are released with their bodies.
func (c *Cache) Close() {
	if c != nil {
		c.stop()
		c.worker.Wait()
		c.Drop(func(string) bool { return true })
	}
}

// Used returns the memory in use, in bytes, and the number of files.
func (c *Cache) Used() (bytes int64, files int) {
	if c == nil {
		return 0, 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes, c.files
}

// Body is the content of a zip in memory. It has its own offset.
type Body struct {
	*os.File

	release func()
}

// Close implements io.Closer.
func (b *Body) Close() error {
	defer b.release()
	return b.File.Close()
}

// Get returns the zip, with a *Body, and counts the request. It returns nil if the zip is not in memory.
func (c *Cache) Get(t target.Target) *cacheapi.Object {
	z := c.acquire(t)
	if z == nil {
		return nil
	}
	release := sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.release(z)
	})
	file, err := os.Open(z.file.Name())
	if err != nil { // out of descriptors; the source may need none
		release()
		return nil
	}
	obj := z.meta
	obj.Body = &Body{file, release}
	return &obj
}

func (c *Cache) acquire(t target.Target) *zip {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.resident[t.String()]
	if e == nil {
		return nil
	}
	e.count++
	e.zip.refs++
	if time.Since(e.checked) >= recheckAfter {
		c.enqueue(e)
	}
	return e.zip
}

// Missed counts a request for which Get returned nil. size is the zip's size, or -1 if the zip
// cannot be loaded yet.
func (c *Cache) Missed(t target.Target, size int64) {
	if c == nil || size > c.cfg.Limit {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	name := t.String()
	e := cmp.Or(c.tracked[name], c.resident[name])
	if e == nil {
		c.makeRoomToTrack()
		e = &entry{target: t}
		c.tracked[name] = e
	}
	if e.count++; e.zip == nil && e.count >= minRequests && size > 0 {
		e.size = size
		c.enqueue(e)
	}
}

// makeRoomToTrack forgets the least requested of a few random zips if too many are tracked.
func (c *Cache) makeRoomToTrack() {
	if len(c.tracked) < maxTracked {
		return
	}
	var least *entry
	sampled := 0
	for _, e := range c.tracked {
		if least == nil || e.count < least.count {
			least = e
		}
		if sampled++; sampled == 8 {
			break
		}
	}
	delete(c.tracked, least.target.String())
}

func (c *Cache) enqueue(e *entry) {
	if e.queued {
		return
	}
	if work.TrySend(c.queue, e) { // or else a later request tries again
		e.queued = true
	}
}

// Drop forgets the zips whose names match, including one that is being loaded.
func (c *Cache) Drop(match func(name string) bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropIf(func(e *entry) bool { return match(e.target.String()) })
}

func (c *Cache) dropIf(match func(*entry) bool) {
	for _, entries := range []map[string]*entry{c.tracked, c.resident} {
		for name, e := range entries {
			if match(e) {
				c.evict(e)
				delete(c.tracked, name)
			}
		}
	}
}

// evict removes e from memory, if it is there, but keeps its count. c.mu must be held.
func (c *Cache) evict(e *entry) {
	if e.zip == nil {
		return
	}
	c.release(e.zip)
	e.zip = nil
	delete(c.resident, e.target.String())
	c.makeRoomToTrack()
	c.tracked[e.target.String()] = e
}

// release drops a reference to z. c.mu must be held.
func (c *Cache) release(z *zip) {
	if z.refs--; z.refs == 0 {
		_ = z.file.Close()
		c.bytes, c.files = c.bytes-footprint(z.meta.Size), c.files-1
	}
}

// footprint returns the memory that a file occupies.
func footprint(size int64) int64 {
	page := int64(os.Getpagesize())
	return (size + page - 1) / page * page
}

// run loads and rechecks zips one at a time, which limits the CPU time taken from requests.
func (c *Cache) run(ctx context.Context) {
	decay := time.Tick(halfLife)
	for {
		select {
		case <-ctx.Done():
			return
		case <-decay:
			c.mu.Lock()
			c.dropIf(func(e *entry) bool {
				e.count /= 2
				return e.count == 0
			})
			c.mu.Unlock()
		case e := <-c.queue:
			c.process(ctx, e)
		}
	}
}

func (c *Cache) process(ctx context.Context, e *entry) {
	ctx, cancel := context.WithTimeout(ctx, taskTimeout)
	defer cancel()
	defer work.Recover(ctx, c.cfg.Logger, "loading a zip into memory", nil, "key", e.target.String())
	c.mu.Lock()
	resident, size := e.zip, e.size
	reserved := resident == nil && c.tracked[e.target.String()] == e && c.reserve(e)
	e.queued = resident != nil || reserved
	c.mu.Unlock()
	switch {
	case resident != nil:
		c.recheck(ctx, e, resident)
	case reserved:
		c.load(ctx, e, size)
	}
}

// reserve accounts for a file for e, evicting less popular zips if necessary. It changes nothing
// and returns false if that cannot make enough room. c.mu must be held.
func (c *Cache) reserve(e *entry) bool {
	bytes, files := c.bytes+footprint(e.size), c.files+1
	fits := func() bool { return bytes <= c.cfg.Limit && files <= c.cfg.MaxFiles }
	var victims []*entry
	if !fits() {
		for _, other := range c.resident {
			if 2*other.count < e.count && other.zip.refs == 1 { // evicting a zip that is being read frees nothing
				victims = append(victims, other)
			}
		}
		slices.SortFunc(victims, func(a, b *entry) int { return cmp.Compare(a.count, b.count) })
	}
	n := 0
	for ; !fits(); n++ {
		if n == len(victims) {
			return false
		}
		bytes, files = bytes-footprint(victims[n].size), files-1
	}
	for _, victim := range victims[:n] {
		c.evict(victim)
	}
	c.bytes, c.files = bytes, files
	return true
}

// load reads e into memory, for which size bytes have been reserved.
func (c *Cache) load(ctx context.Context, e *entry, size int64) {
	z, err := c.read(ctx, e.target, size)
	c.mu.Lock()
	defer c.mu.Unlock()
	e.queued = false
	name := e.target.String()
	switch {
	case err != nil:
		c.cfg.Logger.DebugContext(ctx, "failed to load a zip into memory", "key", name, "err", err)
		c.bytes -= footprint(size)
		c.files--
		e.count = 0
	case c.tracked[name] != e: // it was dropped meanwhile
		c.release(z)
	default:
		delete(c.tracked, name)
		c.resident[name], e.zip, e.size, e.checked = e, z, size, time.Now()
	}
}

// recheck evicts e if its source now has other content, as after a repair. If the source fails, the
// copy in memory stays in use.
func (c *Cache) recheck(ctx context.Context, e *entry, z *zip) {
	digest, err := c.currentDigest(ctx, e.target)
	changed := err == nil && digest != z.meta.SHA256
	c.mu.Lock()
	defer c.mu.Unlock()
	e.queued = false
	e.checked = time.Now()
	if changed {
		c.evict(e)
	}
}
