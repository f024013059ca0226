package cluster

import (
	"bytes"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

const (
	outageCacheTTL = time.Minute
	maxOutageCache = 64 << 20 // total bytes
)

// outageCache keeps responses fetched directly from upstream while no node is reachable. No node
// has verified them, so they are reused only during the outage, and for at most a minute.
type outageCache struct {
	mu      sync.Mutex
	entries map[string]outageEntry
	bytes   int
}

type outageEntry struct {
	data []byte
	at   time.Time
}

func (c *outageCache) get(name string) *cacheapi.Object {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries[name]
	if !ok || time.Since(e.at) > outageCacheTTL {
		return nil
	}
	return &cacheapi.Object{Size: int64(len(e.data)), Source: cacheapi.Memory, Unverified: true, Body: io.NopCloser(bytes.NewReader(e.data))}
}

func (c *outageCache) put(name string, data []byte) {
	c.drop(func(name string) bool { return time.Since(c.entries[name].at) > outageCacheTTL })
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.entries[name]; known || c.bytes+len(data) > maxOutageCache {
		return
	}
	if c.entries == nil {
		c.entries = make(map[string]outageEntry)
	}
	c.entries[name] = outageEntry{data, time.Now()}
	c.bytes += len(data)
}

func (c *outageCache) drop(match func(string) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(name string, e outageEntry) bool {
		if !match(name) {
			return false
		}
		c.bytes -= len(e.data)
		return true
	})
}

// record wraps obj.Body so that it is cached once fully read, subject to the size limits.
func (c *outageCache) record(name string, obj *cacheapi.Object) io.ReadCloser {
	if obj.Size > cacheapi.MaxText {
		return obj.Body
	}
	return &recorder{ReadCloser: obj.Body, size: obj.Size, keep: func(data []byte) { c.put(name, data) }}
}

type recorder struct {
	io.ReadCloser

	size int64 // -1 if unknown
	data []byte
	keep func([]byte) // nil once it has been called or the object has proved too large
}

// Read implements io.Reader.
func (r *recorder) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if r.keep == nil {
		return n, err
	}
	if r.data = append(r.data, p[:n]...); len(r.data) > cacheapi.MaxText {
		r.data, r.keep = nil, nil
	} else if err == io.EOF && (r.size < 0 || r.size == int64(len(r.data))) {
		r.keep(r.data)
		r.keep = nil
	}
	return n, err
}
