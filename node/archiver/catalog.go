package archiver

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The catalog file is a header line followed by 8-byte little-endian entries: the xxhash of a file
// name, of a module's directory name, or of factMarked or factListed. New entries are appended.
const (
	catalogHeader = "ringmod archive catalog 1 "
	entrySize     = 8

	factMarked = ".marked" // this node has seen the marker file of a directory archive (see marker)
	factListed = ".listed" // the catalog includes a complete listing of the archive
)

// catalog remembers which names the archive may contain, so that absence can be confirmed during an
// outage. It errs toward presence: a name is added before it is written and never removed.
type catalog struct {
	path   string // "" keeps the catalog in memory only
	header []byte
	log    *slog.Logger
	dirty  work.Signal

	mu      sync.Mutex
	entries hashSet
	unsaved []byte
	rewrite bool // the file must be replaced, not appended to
}

// loadCatalog reads the catalog at path. It starts empty if the file is for an archive other than
// url.
func loadCatalog(path, url string, log *slog.Logger) *catalog {
	c := &catalog{path: path, header: []byte(catalogHeader + url + "\n"), log: log, dirty: work.NewSignal()}
	data, err := sysfile.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the archive catalog, rebuilding it", "path", path, "err", err)
	}
	c.decode(data)
	return c
}

func (c *catalog) decode(data []byte) {
	data, ok := bytes.CutPrefix(data, c.header)
	for ; ok && len(data) >= entrySize; data = data[entrySize:] {
		c.entries.sorted = append(c.entries.sorted, binary.LittleEndian.Uint64(data))
	}
	c.entries.compact()
	c.rewrite = !ok || len(data) > 0
}

func (c *catalog) add(key string) {
	entry := xxhash.Sum64String(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.entries.contains(entry) {
		c.entries.add(entry)
		c.unsaved = binary.LittleEndian.AppendUint64(c.unsaved, entry)
		c.dirty.Notify()
	}
}

func (c *catalog) contains(key string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries.contains(xxhash.Sum64String(key))
}

// hashes returns a copy of the entries.
func (c *catalog) hashes() []uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.entries.compact())
}

// addFile adds a module file and its module. Other names are ignored.
func (c *catalog) addFile(name string) {
	if module, _, ok := strings.Cut(name, "/@"); ok && !strings.HasPrefix(name, ".") {
		c.add(module)
		c.add(name)
	}
}

// presence reports whether the archive may contain t, according to this catalog. A list or @latest
// counts as possibly present if the catalog has any file of its module.
func (c *catalog) presence(t target.Target) ringmodv1.ArchivePresence {
	key := t.String()
	if !t.Kind.Immutable() {
		key, _, _ = strings.Cut(key, "/@")
	}
	switch {
	case c.contains(key):
		return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_POSSIBLE
	case c.contains(factListed) && !t.Kind.Sumdb():
		return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT
	default:
		return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
	}
}

// persist saves new entries in the background, so that archive reads never wait for the disk.
func (c *catalog) persist(ctx context.Context) {
	for c.path != "" && ctx.Err() == nil {
		work.Await(ctx, c.dirty)
		if err := c.save(); err != nil {
			c.log.WarnContext(ctx, "cannot save the archive catalog, retrying", "path", c.path, "err", err)
			c.mu.Lock()
			c.rewrite = true
			c.mu.Unlock()
			c.dirty.Notify()
			_ = work.Sleep(ctx, maxBackoff)
		}
	}
}

func (c *catalog) save() error {
	c.mu.Lock()
	data, rewrite := c.unsaved, c.rewrite
	if rewrite {
		data = bytes.Clone(c.header)
		for _, entry := range c.entries.compact() {
			data = binary.LittleEndian.AppendUint64(data, entry)
		}
	}
	c.unsaved, c.rewrite = nil, false
	c.mu.Unlock()
	if rewrite {
		return sysfile.WriteAtomic(c.path, data, 0o600)
	}
	file, err := sysfile.OpenFile(c.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

// Presence reports whether the archive may contain t, without contacting it. A node's catalog lacks
// the files that other nodes wrote since its last listing, so t is absent only if all nodes agree.
func (k *Keeper) Presence(ctx context.Context, t target.Target) ringmodv1.ArchivePresence {
	result := k.catalog.presence(t)
	if result == ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_POSSIBLE || k.cfg.Peers == nil {
		return result
	}
	for _, theirs := range k.cfg.Peers(ctx, t.String()) {
		if theirs == ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_POSSIBLE {
			return theirs
		}
		if theirs != ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT {
			result = ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
		}
	}
	return result
}

// Annotate adds the archive status of t to h, without contacting the archive.
func (k *Keeper) Annotate(t target.Target, h *ringmodv1.Holding) {
	h.Archive = k.catalog.presence(t)
	archivable := !k.cfg.ReadOnly && t.Kind.Immutable() && !t.Kind.Sumdb()
	h.Unarchived = h.GetCopy() != nil && archivable && !k.cfg.Disk.IsArchived(t.String())
}
