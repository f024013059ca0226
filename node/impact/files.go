package impact

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/modules/verify"
)

const (
	maxCacheBytes = 16 << 20
	// A full cache takes no more entries, because each scan would evict what the next one needs.
	// It is emptied after this time, which removes the entries of deleted files.
	fullCacheLifetime = time.Hour
	entryBytes        = 128 // approximate overhead of a map entry
)

// digest identifies the content of a file.
type digest [16]byte

// fileCache caches what scans read from immutable files.
type fileCache struct {
	objects Objects
	limit   int

	mu      sync.Mutex
	mods    map[digest][]*directive
	shared  map[directive]*directive
	origins map[string]bool // by the name of an .info file: whether the version was published
	bytes   int
	created time.Time
}

// directives returns the requirements of a go.mod file. Callers must not modify them.
// If the file is not cached and cannot name the module path mention, it returns none without
// parsing, which is most of the cost. Every file mentions "".
func (c *fileCache) directives(ctx context.Context, f modFile, mention string) ([]*directive, error) {
	c.mu.Lock()
	list, ok := c.mods[f.digest]
	c.mu.Unlock()
	if ok {
		return list, nil
	}
	data, err := c.read(ctx, f.name)
	if err != nil {
		return nil, err
	}
	if !bytes.Contains(data, []byte(mention)) && !bytes.Contains(data, []byte(`\`)) {
		return nil, nil
	}
	parsed := parseDirectives(data)

	c.mu.Lock()
	defer c.mu.Unlock()
	size := entryBytes + 8*len(parsed)
	for _, d := range parsed {
		if c.shared[d] == nil {
			size += 2*entryBytes + len(d.requires.Path) + len(d.requires.Version) + len(d.other.Path) + len(d.other.Version)
		}
	}
	keep := c.reserve(size)
	list = make([]*directive, len(parsed))
	for i, d := range parsed {
		if list[i] = c.shared[d]; list[i] != nil {
			continue
		}
		// The parser's strings may point into larger allocations.
		for _, text := range []*string{&d.requires.Path, &d.requires.Version, &d.other.Path, &d.other.Version} {
			*text = strings.Clone(*text)
		}
		list[i] = &d
		if keep {
			c.shared[d] = &d
		}
	}
	if keep {
		c.mods[f.digest] = list
	}
	return list, nil
}

// published reports whether an .info file describes a version that was published to the cluster.
func (c *fileCache) published(ctx context.Context, name string) (bool, error) {
	c.mu.Lock()
	published, ok := c.origins[name]
	c.mu.Unlock()
	if ok {
		return published, nil
	}
	data, err := c.read(ctx, name)
	if err != nil {
		return false, err
	}
	var info struct{ Origin struct{ VCS string } }
	published = json.Unmarshal(data, &info) == nil && info.Origin.VCS == verify.Published
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reserve(entryBytes + len(name)) {
		c.origins[name] = published
	}
	return published, nil
}

// reserve reports whether an entry fits, and if so counts it. The caller holds c.mu.
func (c *fileCache) reserve(size int) bool {
	if c.mods == nil || c.bytes+size > c.limit && time.Since(c.created) > fullCacheLifetime {
		c.mods, c.shared, c.origins = map[digest][]*directive{}, map[directive]*directive{}, map[string]bool{}
		c.bytes, c.created = 0, time.Now()
	}
	if c.bytes+size > c.limit {
		return false
	}
	c.bytes += size
	return true
}

func (c *fileCache) read(ctx context.Context, name string) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	object, err := c.objects.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer object.File.Close()
	data := make([]byte, object.Size)
	_, err = io.ReadFull(object.File, data)
	return data, err
}
