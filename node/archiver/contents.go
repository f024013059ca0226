package archiver

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/writeonce"
)

// ContentsTable has a row for each archived version, keyed by the escaped form of MODULE/@v/VERSION.
const ContentsTable = "archived-versions"

const (
	maxContents  = 10_000_000 // maximum rows in the table
	maxUnsaved   = 1 << 14    // maximum rows kept in memory while the disk is failing
	contentsPage = 512        // rows per read or write
	saveDelay    = 5 * time.Second
	maxInfo      = 64 << 10
	rowFormat    = 1
)

var errContentsFull = fmt.Errorf("the archive has more than %d versions", maxContents)

// provenance is a version's origin according to its .info. When rows merge, the higher value wins.
type provenance int64

const (
	provenanceNoInfo provenance = iota
	provenanceUnread
	provenanceUpstream
	provenancePublished
)

func provenanceOf(info []byte) provenance {
	if writeonce.IsPublished(info) {
		return provenancePublished
	}
	return provenanceUpstream
}

// contentsRow is encoded as the rowFormat byte, then the archive's ID and these fields as varints.
type contentsRow struct {
	zipSize    int64
	modified   int64 // modification time of the version's oldest file, in Unix seconds
	recorded   int64 // when the row was recorded, in Unix microseconds
	provenance provenance
}

func (r contentsRow) merge(o contentsRow) contentsRow {
	if r.recorded == 0 {
		return o
	}
	return contentsRow{cmp.Or(o.zipSize, r.zipSize), min(r.modified, o.modified), max(r.recorded, o.recorded), max(r.provenance, o.provenance)}
}

// Contents is a node's table of archived versions. It is updated by the periodic listing of the
// archive and by the node's own writes, so that queries need not list the archive.
type Contents struct {
	cfg    Config
	id     int64 // identifies the archive, so that rows of another one are ignored
	dirty  work.Signal
	listed atomic.Bool
	damage atomic.Int64 // the table.Damage at the start of the last listing

	saving sync.Mutex // serializes writes to the table, and guards the rows field
	rows   int

	mu      sync.Mutex
	unsaved map[string]contentsRow
	dropped time.Time // when a row was last discarded for lack of space
}

func newContents(cfg Config) *Contents {
	return &Contents{cfg: cfg, id: int64(xxhash.Sum64String(cfg.URL) >> 40), dirty: work.NewSignal(), unsaved: map[string]contentsRow{}}
}

// Contents returns the table of archived versions.
func (k *Keeper) Contents() *Contents { return k.contents }

// Version is an archived module version.
type Version struct {
	ZipSize   int64 // 0 if the zip is not archived
	Modified  time.Time
	Published bool
}

// Decode returns the version in a row of ContentsTable. It reports false if the row is invalid,
// belongs to another archive or predates the last purge or lift of m.
func (c *Contents) Decode(m module.Version, value []byte) (Version, bool) {
	r := c.decode(m, value)
	return Version{ZipSize: r.zipSize, Modified: time.Unix(r.modified, 0), Published: r.provenance == provenancePublished}, r.recorded != 0
}

// Sync writes the queued rows to ContentsTable and reports whether the table is complete.
func (c *Contents) Sync() bool { return c.save() == nil && !c.isDamaged() && c.listed.Load() }

// isDamaged reports whether the table has lost rows since the start of the last listing.
func (c *Contents) isDamaged() bool {
	return int64(c.cfg.Tables.Damage(ContentsTable)) != c.damage.Load()
}

func (c *Contents) startListing() {
	if c.isDamaged() {
		c.listed.Store(false)
		c.damage.Store(int64(c.cfg.Tables.Damage(ContentsTable)))
	}
}

func (c *Contents) decode(m module.Version, value []byte) contentsRow {
	d := table.Decoder{Rest: value}
	d.Version(rowFormat)
	id, r := d.Varint(), contentsRow{d.Varint(), d.Varint(), d.Varint(), provenance(d.Varint())}
	if d.Bad || id != c.id || r.recorded < c.cfg.Purges.Ordered(m).UnixMicro() {
		return contentsRow{}
	}
	return r
}

func (c *Contents) encode(r contentsRow) []byte {
	value := []byte{rowFormat}
	for _, field := range []int64{c.id, r.zipSize, r.modified, r.recorded, int64(r.provenance)} {
		value = binary.AppendVarint(value, field)
	}
	return value
}

func versionOfKey(key string) module.Version {
	t, _ := target.Parse(key + ".mod") // zero if invalid
	return t.Module()
}

// add queues a row for a .zip, .mod or .info file, and returns its key and the number of queued
// rows. For any other file, or if the table is disabled, key is "".
func (c *Contents) add(file archive.Info, from provenance) (key string, unsaved int) {
	t, err := target.Parse(file.Name)
	isModuleFile := t.Kind == target.Zip || t.Kind == target.Mod || t.Kind == target.Info
	if err != nil || !isModuleFile {
		return "", 0
	}
	r := contentsRow{modified: file.Modified.Unix(), recorded: time.Now().UnixMicro()}
	if t.Kind == target.Zip {
		r.zipSize = file.Size
	}
	if t.Kind == target.Info {
		r.provenance = from
	}
	key = strings.TrimSuffix(file.Name, path.Ext(file.Name))
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.unsaved) < maxUnsaved {
		c.unsaved[key] = c.unsaved[key].merge(r)
		c.dirty.Notify()
	} else {
		c.dropLocked()
	}
	return key, len(c.unsaved)
}

func (c *Contents) dropLocked() {
	c.dropped = time.Now()
	c.listed.Store(false)
}

// created queues a row for a file after archive.Store.Create. It does not wait for the disk.
func (c *Contents) created(name string, content *io.SectionReader, existing *archive.Info) {
	file, from := archive.Info{Name: name, Size: content.Size(), Modified: time.Now()}, provenanceUnread
	if existing != nil {
		file.Size = existing.Size
	} else if strings.HasSuffix(name, ".info") {
		if info, err := io.ReadAll(io.NewSectionReader(content, 0, maxInfo)); err == nil {
			from = provenanceOf(info)
		}
	}
	c.add(file, from)
}

// found queues a row for a file from a full listing of the archive. It appends the hash of the
// row's key to seen and returns the result.
func (c *Contents) found(file archive.Info, seen []uint64) []uint64 {
	key, unsaved := c.add(file, provenanceUnread)
	if unsaved >= contentsPage && unsaved < maxUnsaved && unsaved%contentsPage == 0 {
		_ = c.save() // if the error persists, reconcile reports it
	}
	if hash := xxhash.Sum64String(key); key != "" && (len(seen) == 0 || seen[len(seen)-1] != hash) {
		seen = append(seen, hash)
	}
	return seen
}

func (c *Contents) persist(ctx context.Context) {
	for work.Await(ctx, c.dirty) {
		_ = work.Sleep(ctx, saveDelay)
		if c.save() != nil {
			c.dirty.Notify()
		}
	}
}

// save writes the queued rows to the table, except those that would change nothing.
func (c *Contents) save() error {
	c.saving.Lock()
	defer c.saving.Unlock()
	c.mu.Lock()
	rows := maps.Clone(c.unsaved)
	c.mu.Unlock()
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(rows)), contentsPage) {
		values, err := c.cfg.Tables.Get(ContentsTable, keys...)
		if err != nil {
			return err
		}
		var changes []table.Change
		total, full, modules := c.rows, false, paths.Rows{}
		for i, key := range keys {
			if values[i] == nil {
				if full = total >= maxContents; full {
					continue
				}
				total++
			}
			m, queued := versionOfKey(key), rows[key]
			old := c.decode(m, values[i])
			r := old.merge(queued)
			if old.recorded != 0 && r == (contentsRow{old.zipSize, old.modified, r.recorded, old.provenance}) {
				continue
			}
			changes = append(changes, table.Put(ContentsTable, key, c.encode(r)))
			modules.Add(key)
			if r.provenance == provenancePublished {
				modules.AddPublished(key)
			}
		}
		newModules, err := modules.Changes(c.cfg.Tables)
		if err == nil && len(changes) > 0 {
			err = c.cfg.Tables.Apply(append(changes, newModules...)...)
		}
		if err != nil {
			return err
		}
		c.rows = total
		c.mu.Lock()
		if full {
			c.dropLocked()
		}
		for _, key := range keys {
			if c.unsaved[key] == rows[key] {
				delete(c.unsaved, key)
			}
		}
		c.mu.Unlock()
	}
	return nil
}

// completeListing is the result of listing the whole archive.
type completeListing struct {
	start    time.Time
	versions []uint64 // hashes of the keys in ContentsTable
	files    *sightings
}

// reconcile updates the table after a listing. It deletes the rows that predate the listing and
// that it lacks, and adds the published versions whose zip it lacks to lostTable. It also reads the
// .info files of new private versions, to find those added by 'ringmod publish'.
func (c *Contents) reconcile(ctx context.Context, store archive.Store, found completeListing) (err error) {
	defer func() { c.listed.Store(err == nil) }()
	if err := c.save(); err != nil {
		return err
	}
	slices.Sort(found.versions)
	kept := 0
	for from, more := "", true; more; more = from != "" {
		var unread []string
		if unread, from, err = c.prune(from, found, &kept); err != nil {
			return err
		}
		var failed atomic.Pointer[error]
		work.Each(ctx, writers, unread, func(key string) {
			if failed.Load() != nil {
				return
			}
			ctx, cancel := withTransferTimeout(ctx, 0)
			defer cancel()
			if info, err := archive.Read(ctx, store, key+".info", maxInfo); err == nil {
				c.add(archive.Info{Name: key + ".info", Modified: time.Now()}, provenanceOf(info))
			} else if !errors.Is(err, fs.ErrNotExist) {
				failed.Store(&err)
			}
		})
		if err := cmp.Or(ctx.Err(), *cmp.Or(failed.Load(), new(error)), c.save()); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.dropped.Before(found.start) {
		return errContentsFull
	}
	return nil
}

// prune deletes the obsolete rows (see reconcile) of one page and counts the others in *kept. It
// returns the keys of private versions whose .info has not been read, and the next page's start.
func (c *Contents) prune(from string, found completeListing, kept *int) (unread []string, next string, err error) {
	c.saving.Lock()
	defer c.saving.Unlock()
	rows, next, err := c.cfg.Tables.Scan(ContentsTable, from, contentsPage)
	if err != nil {
		return nil, "", err
	}
	var changes []table.Change
	for _, row := range rows {
		m := versionOfKey(row.Key)
		r := c.decode(m, row.Value)
		predatesListing := r.recorded < found.start.UnixMicro()
		if r.provenance == provenancePublished && predatesListing && !found.files.contains(xxhash.Sum64String(row.Key+".zip")) {
			changes = append(changes, table.Put(lostTable, row.Key, row.Value))
		}
		if _, ok := slices.BinarySearch(found.versions, xxhash.Sum64String(row.Key)); !ok && predatesListing {
			changes = append(changes, table.Delete(ContentsTable, row.Key))
			continue
		}
		*kept++
		if r.provenance == provenanceUnread && privacy.Patterns(c.cfg.Private).Match(m.Path) {
			unread = append(unread, row.Key)
		}
	}
	if next == "" {
		c.rows = *kept
	}
	if len(changes) > 0 {
		err = c.cfg.Tables.Apply(changes...)
	}
	return unread, next, err
}
