// Package usage records which clients downloaded which module versions.
//
// A gateway's Recorder collects downloads and sends them to the replicas of each version. A node's
// Store keeps the last day per version and reader, and its Replicator sends those records to the
// other replicas. The later day wins a merge, so records can be sent repeatedly and in any order.
//
// The package sets how long records are kept, and thus how long a version counts as in use. It also tracks
// which records may have been lost, until they would have expired or an operator accepts the loss.
//
// These losses are not detected:
//
//   - the queue of a gateway that is killed, or that stops while it reaches no node;
//   - the records that a lost region had not yet sent to the others;
//   - later records, if all replicas get their data directories back from a copy instead of from 'ringmod restore';
//   - all records, if every disk is lost without a writable archive or a surviving gateway that has sent some;
//   - a record's only copy, after its gateway has restarted or the other replicas were removed.
package usage

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/ring"
)

// RetentionDays is the number of UTC days, including today, for which a download is remembered.
const RetentionDays = 90

// Retention is RetentionDays as a duration.
const Retention = RetentionDays * 24 * time.Hour

const (
	// Table is keyed by the escaped form of MODULE/@v/VERSION.
	Table = "downloads"
	// changeLog has the keys of the rows that gained a download.
	changeLog = changes.Log("download-changes")
	separator = "/@v/"
	maxRows   = 10_000_000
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
	rows int        // the last stored count or, without one, the rows added since the start

	trimming sync.Mutex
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
		rows, next, err := s.db.Scan(Table, from, limit)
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

// get visits the rows with the given keys, until visit returns false.
func (s *Store) get(keys []string, visit func(row) bool) error {
	today := dayOf(time.Now())
	for keys := range slices.Chunk(keys, pageRows) {
		values, err := s.db.Get(Table, keys...)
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
func (s *Store) merge(added map[string][]reader) (changed []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	today := dayOf(time.Now())
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(added)), pageRows) {
		values, err := s.db.Get(Table, keys...)
		if err != nil {
			return changed, err
		}
		var writes []table.Change
		var written []string
		created, modules := 0, paths.Rows{}
		for i, key := range keys {
			readers := normalize(append(decodeRow(values[i], today), added[key]...), today)
			if value := encodeRow(readers); len(readers) > 0 && !bytes.Equal(value, values[i]) {
				writes, written = append(writes, table.Put(Table, key, value)), append(written, key)
				if values[i] == nil {
					created++
					modules.Add(key)
				}
			}
		}
		if len(writes) == 0 {
			continue
		}
		head, headErr := s.db.Get(string(changeLog), changes.HeadKey)
		newModules, err := modules.Changes(s.db)
		if err := cmp.Or(err, headErr); err != nil {
			return changed, err
		}
		if err := s.applyLocked(slices.Concat(writes, newModules, changeLog.Append(head[0], true, int64(s.rows), written)), created); err != nil {
			return changed, err
		}
		changed = append(changed, written...)
	}
	return changed, nil
}
