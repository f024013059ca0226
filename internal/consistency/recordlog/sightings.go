package recordlog

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
)

// sightingsTable indexes the sightings in the file, so that they need no memory. It has these rows:
//
//	content.Key    → { h1(string) time(varint) }
//	tallyKey       → count(uvarint) { sum(uvarint) }, of the other rows
//	wholeKey       → the table.Damage after which the rows were tallied
const (
	sightingsTable = "sightings"
	tallyKey       = "\x00"
	wholeKey       = "\x00whole"
	rowsPerWrite   = 256
	// maxRecent limits the versions in memory while the disk cannot be written.
	maxRecent = 200_000
)

var (
	errLoading = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node is reading the recorded hashes and ages from its disk; retry in a minute"}
	errUnsaved = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node cannot store new hashes and ages; check its disk"}
)

func unreadableError(err error) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node cannot read the recorded hashes and ages; check its disk", Err: err}
}

// Row is the sightings of one key, one per content. It is replaced, never modified.
type Row []Sighting

// FirstSeen returns when a content was first seen. Without a hash, it returns that time for the
// content that appeared last.
func (r Row) FirstSeen(h1 string) (at Instant) {
	for _, each := range r {
		if h1 == "" || h1 == each.H1 {
			at = max(at, each.Time)
		}
	}
	return at
}

func (r Row) encode() (b []byte) {
	for _, each := range r {
		b = binary.AppendVarint(table.AppendText(b, each.H1), int64(each.Time))
	}
	return b
}

func decodeRow(key content.Key, value []byte) (r Row) {
	for d := (table.Decoder{Rest: value}); len(d.Rest) > 0; {
		r = append(r, Sighting{key, d.Text(), Instant(d.Varint())})
		if d.Bad {
			return nil
		}
	}
	return r
}

// tally is the number and the digest of some sightings.
type tally struct {
	count  int
	digest digest
}

func (t *tally) replace(old, r Row) {
	t.count += len(r) - len(old)
	for _, each := range old {
		t.digest.remove(each.hash())
	}
	for _, each := range r {
		t.digest.add(each.hash())
	}
}

func (t *tally) change() table.Change {
	b := binary.AppendUvarint(nil, uint64(t.count))
	for _, sum := range t.digest {
		b = binary.AppendUvarint(b, sum)
	}
	return table.Put(sightingsTable, tallyKey, b)
}

// sightingSet is the sightings of a node: those in the table, and later ones in memory. Merging is
// commutative and idempotent. Calls of open, replay, take and store must not overlap.
type sightingSet struct {
	db       table.DB
	stored   tally                // of the table
	onDamage func()               // requests that the set be opened again
	onChange func(module.Version) // see Config.Changed

	mu      sync.Mutex   // held during reads of the table
	loaded  bool         // the set has all sightings in the file
	indexed bool         // the table has a current wholeKey
	damage  table.Damage // as of the last open
	hasRows bool         // the table is in use
	total   tally
	recent  map[content.Key]Row // replaces rows of the table
	unsaved []Sighting          // not in the file yet
}

// open reads the table's tally, and reports whether the table is whole. It keeps the sightings in memory.
// The set is then unusable until setLoaded is called.
func (s *sightingSet) open() (indexed bool, err error) {
	values, err := s.db.Get(sightingsTable, tallyKey, wholeKey)
	if err != nil {
		return false, err
	}
	d, damage := table.Decoder{Rest: values[0]}, s.db.Damage(sightingsTable)
	s.stored.count = int(d.Uvarint())
	for i := range s.stored.digest {
		s.stored.digest[i] = d.Uvarint()
	}
	if indexed = !d.Bad && values[1] != nil && string(values[1]) == damage.Encode(); !indexed {
		s.stored = tally{}
		if err := s.eachStored(func(r Row) error { s.stored.replace(nil, r); return nil }); err != nil {
			return false, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.recent
	s.damage = damage
	s.loaded, s.indexed, s.hasRows, s.total, s.recent = false, indexed, s.stored.count > 0, s.stored, make(map[content.Key]Row)
	if _, err = s.mergeLocked(slices.Concat(slices.Collect(maps.Values(kept))...)); err != nil {
		s.recent = kept
	}
	return s.indexed, err
}

func (s *sightingSet) setLoaded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loaded = true
}

// state returns the tally of all sightings, and whether the table has some. It returns errLoading if
// the set has to be opened.
func (s *sightingSet) state() (total tally, hasRows bool, err error) {
	_, err = s.get(nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total, s.hasRows, err
}

// get returns the sightings of each key.
func (s *sightingSet) get(keys []content.Key) ([]Row, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.loaded {
		return nil, errLoading
	}
	rows, err := s.readLocked(keys)
	for i := range rows {
		if r, ok := s.recent[keys[i]]; ok {
			rows[i] = r
		}
	}
	return rows, err
}

// readLocked returns rows of the table.
func (s *sightingSet) readLocked(keys []content.Key) ([]Row, error) {
	rows := make([]Row, len(keys))
	if !s.hasRows {
		return rows, nil
	}
	values, err := s.db.Get(sightingsTable, sliceutil.Map(keys, content.Key.String)...)
	if err != nil {
		return nil, unreadableError(err)
	}
	if s.db.Damage(sightingsTable) != s.damage {
		s.loaded = false
		s.onDamage()
		return nil, errLoading
	}
	for i, key := range keys {
		rows[i] = decodeRow(key, values[i])
	}
	return rows, nil
}

// merge adds sightings, and returns those that were new.
func (s *sightingSet) merge(all []Sighting) (added []Sighting, err error) {
	if len(all) == 0 {
		return nil, nil // without waiting for the disk
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.loaded:
		return nil, errLoading
	case len(s.recent) >= maxRecent:
		return nil, errUnsaved
	}
	added, err = s.mergeLocked(all)
	s.unsaved = append(s.unsaved, added...)
	return added, err
}

// replay adds sightings from the file.
func (s *sightingSet) replay(all []Sighting) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.mergeLocked(all)
	return err
}

func (s *sightingSet) mergeLocked(all []Sighting) (added []Sighting, err error) {
	keys := sliceutil.Map(all, func(each Sighting) content.Key { return each.Key })
	rows, err := s.readLocked(keys)
	for i, old := range rows {
		each := all[i]
		if r, ok := s.recent[each.Key]; ok {
			old = r
		}
		if at := old.FirstSeen(each.H1); at == 0 || each.Time < at {
			r := append(slices.DeleteFunc(slices.Clone(old), func(known Sighting) bool { return known.H1 == each.H1 }), each)
			s.total.replace(old, r)
			s.recent[each.Key], added = r, append(added, each)
			if len(r) > 1 && s.onChange != nil {
				s.onChange(each.Key.Module)
			}
		}
	}
	return added, err
}

// inMemory returns the rows that the table lacks.
func (s *sightingSet) inMemory() map[content.Key]Row {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.recent)
}

// keysOf returns the keys of a module whose encoded version has the prefix. It may repeat a key.
func (s *sightingSet) keysOf(path, prefix string) ([]content.Key, error) {
	var keys []content.Key
	s.mu.Lock()
	for key := range s.recent { // first, because these rows move to the table
		if key.Module.Path == path && strings.HasPrefix(key.EncodeVersion(), prefix) {
			keys = append(keys, key)
		}
	}
	hasRows := s.hasRows
	s.mu.Unlock()
	if hasRows {
		stored, err := table.Suffixes(s.db, sightingsTable, path+"@"+prefix)
		if err != nil {
			return nil, unreadableError(err)
		}
		for _, suffix := range stored {
			keys = append(keys, content.DecodeKey(path, prefix+suffix))
		}
	}
	_, _, incomplete := s.state()
	return keys, incomplete
}

// take returns the sightings that have been merged since the last call.
func (s *sightingSet) take() (unsaved []Sighting) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unsaved, s.unsaved = s.unsaved, nil
	return unsaved
}

// store moves rows from memory to the table.
func (s *sightingSet) store(rows map[content.Key]Row) error {
	keys := slices.SortedFunc(maps.Keys(rows), func(a, b content.Key) int {
		return cmp.Or(cmp.Compare(a.Module.Path, b.Module.Path), cmp.Compare(a.Module.Version, b.Module.Version))
	})
	for more := true; more; more = len(keys) > 0 {
		batch := keys[:min(rowsPerWrite, len(keys))]
		keys = keys[len(batch):]
		s.mu.Lock()
		old, err := s.readLocked(batch)
		s.mu.Unlock()
		if err != nil {
			return err
		}
		stored, writes := s.stored, []table.Change(nil)
		if !s.indexed {
			writes = append(writes, table.Put(sightingsTable, wholeKey, []byte(s.damage.Encode())), table.Delete(checkpointTable, checkpointKey))
		}
		for i, key := range batch {
			stored.replace(old[i], rows[key])
			writes = append(writes, table.Put(sightingsTable, key.String(), rows[key].encode()))
		}
		if err := s.db.Apply(append(writes, stored.change())...); err != nil {
			return err
		}
		s.mu.Lock()
		s.stored, s.indexed, s.hasRows = stored, true, stored.count > 0
		for _, key := range batch {
			if slices.Equal(s.recent[key], rows[key]) {
				delete(s.recent, key)
			}
		}
		s.mu.Unlock()
	}
	return nil
}

// eachStored visits the rows of the table, none of which is empty.
func (s *sightingSet) eachStored(visit func(Row) error) error {
	for from := tallyKey + "\xff"; from != ""; {
		rows, next, err := s.db.Scan(sightingsTable, from, 4*rowsPerWrite)
		for _, stored := range rows {
			path, version, _ := strings.Cut(stored.Key, "@")
			if r := decodeRow(content.DecodeKey(path, version), stored.Value); len(r) > 0 && err == nil {
				err = visit(r)
			}
		}
		from = next
		if err != nil {
			return err
		}
	}
	return nil
}
