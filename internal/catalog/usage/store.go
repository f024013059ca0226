// Package usage records which clients downloaded which module versions.
//
// A gateway's Recorder collects downloads and sends them to the replicas of each version. A node's
// Store keeps the last day per version and reader, and its Replicator sends those records to the
// other replicas. See docs/design/inventory.md.
package usage

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/ring"
)

// RetentionDays is the number of UTC days, including today, for which a download is remembered.
const RetentionDays = 90

// Retention is RetentionDays as a duration.
const Retention = RetentionDays * 24 * time.Hour

const (
	tableName = "downloads" // keyed by the escaped form of MODULE/@v/VERSION
	separator = "/@v/"
	maxRows   = 200_000
	pageRows  = 256 // per read or write of the table
)

// Use is the last download of a version by one reader.
type Use struct {
	Version string
	Reader  string    // empty for anonymous clients
	Day     time.Time // midnight UTC
}

// Store is a node's table of downloads. It is safe for concurrent use.
type Store struct {
	db      table.DB
	maxRows int
	onDrop  func(day) // called before unexpired records of a day are deleted

	mu   sync.Mutex // serializes writers
	rows int        // counted by prune, plus those added since
}

// NewStore returns the Store in db.
func NewStore(db table.DB) *Store {
	return &Store{db: db, maxRows: maxRows, onDrop: func(day) {}}
}

// row is a decoded table row. It has no readers if it is expired or invalid.
type row struct {
	key       string
	version   module.Version
	partition ring.Partition
	readers   []reader // newest first
}

func (s *Store) decode(stored table.Row, today day) row {
	r := row{key: stored.Key}
	path, version, _ := strings.Cut(stored.Key, separator)
	var errPath, errVersion error
	r.version.Path, errPath = module.UnescapePath(path)
	r.version.Version, errVersion = module.UnescapeVersion(version)
	if errPath == nil && errVersion == nil {
		r.partition, r.readers = ring.OfVersion(path, version), decodeRow(stored.Value, today)
	}
	return r
}

// scan visits the rows from a key on, until visit returns false.
func (s *Store) scan(from string, visit func(row) bool) error {
	today := dayOf(time.Now())
	// Most scans end within one module, so the first page is small.
	for limit := 8; ; limit = min(4*limit, pageRows) {
		rows, next, err := s.db.Scan(tableName, from, limit)
		if err != nil {
			return err
		}
		for _, stored := range rows {
			if !visit(s.decode(stored, today)) {
				return nil
			}
		}
		if from = next; from == "" {
			return nil
		}
	}
}

// Module returns this node's unexpired records of a module, grouped by version.
func (s *Store) Module(path string) ([]Use, error) {
	escaped, err := module.EscapePath(path)
	if err != nil {
		return nil, err
	}
	prefix := escaped + separator
	var uses []Use
	err = s.scan(prefix, func(r row) bool {
		if !strings.HasPrefix(r.key, prefix) {
			return false
		}
		for _, each := range r.readers {
			uses = append(uses, Use{Version: r.version.Version, Reader: each.name, Day: each.last.time()})
		}
		return true
	})
	return uses, err
}

// Modules visits the escaped paths of the modules that have records, in the byte order of
// escaped+"/@v/", until visit returns false. It starts at fromEscaped, inclusive, or at the first
// module if that is empty.
func (s *Store) Modules(ctx context.Context, fromEscaped string, visit func(escaped string) bool) error {
	if fromEscaped != "" {
		fromEscaped += separator
	}
	var last string
	err := s.scan(fromEscaped, func(r row) bool {
		if ctx.Err() != nil {
			return false
		}
		escaped, _, _ := strings.Cut(r.key, separator)
		if len(r.readers) == 0 || escaped == last {
			return true
		}
		last = escaped
		return visit(escaped)
	})
	return cmp.Or(err, ctx.Err())
}

// get visits the rows with the given keys, until visit returns false.
func (s *Store) get(keys []string, visit func(row) bool) error {
	today := dayOf(time.Now())
	for keys := range slices.Chunk(keys, pageRows) {
		values, err := s.db.Get(tableName, keys...)
		if err != nil {
			return err
		}
		for i, key := range keys {
			if !visit(s.decode(table.Row{Key: key, Value: values[i]}, today)) {
				return nil
			}
		}
	}
	return nil
}

// merge adds readers to the rows with the given keys. It writes only the rows that change, and
// returns their keys.
func (s *Store) merge(ctx context.Context, added map[string][]reader) (changed []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	today := dayOf(time.Now())
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(added)), pageRows) {
		values, err := s.db.Get(tableName, keys...)
		if err != nil {
			return changed, err
		}
		var changes []table.Change
		created := 0
		for i, key := range keys {
			readers := normalize(append(decodeRow(values[i], today), added[key]...), today)
			if value := encodeRow(readers); len(readers) > 0 && !bytes.Equal(value, values[i]) {
				changes = append(changes, table.Put(tableName, key, value))
				if values[i] == nil {
					created++
				}
			}
		}
		if len(changes) == 0 {
			continue
		}
		if err := s.db.Apply(changes...); err != nil {
			return changed, err
		}
		for _, c := range changes {
			changed = append(changed, c.Key)
		}
		s.rows += created
	}
	if s.rows > s.maxRows {
		return changed, s.pruneLocked(ctx)
	}
	return changed, nil
}

// prune deletes expired records. If more than maxRows rows remain, it deletes the least
// recently downloaded versions until a tenth of the table is free.
func (s *Store) prune(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pruneLocked(ctx)
}

func (s *Store) pruneLocked(ctx context.Context) error {
	var unwanted []string
	live := make(map[day][]string)
	rows := 0
	err := s.scan("", func(r row) bool {
		if len(r.readers) == 0 {
			unwanted = append(unwanted, r.key)
		} else {
			live[r.readers[0].last] = append(live[r.readers[0].last], r.key)
			rows++
		}
		return ctx.Err() == nil
	})
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	if rows > s.maxRows {
		keep := s.maxRows - s.maxRows/10
		for _, d := range slices.Sorted(maps.Keys(live)) {
			n := min(len(live[d]), rows-keep)
			if n > 0 {
				s.onDrop(d)
			}
			unwanted = append(unwanted, live[d][:n]...)
			rows -= n
		}
	}
	for keys := range slices.Chunk(unwanted, pageRows) {
		changes := make([]table.Change, len(keys))
		for i, key := range keys {
			changes[i] = table.Delete(tableName, key)
		}
		if err := s.db.Apply(changes...); err != nil {
			return err
		}
	}
	s.rows = rows
	return nil
}
