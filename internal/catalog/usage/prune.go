package usage

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/work"
)

// prunesPerLap is the number of calls of prune that examine the whole table: those of a week.
const prunesPerLap = 7 * 24

// rowCount is the stored number of rows (varint). It misses writes that overlap the initial count.
func (s *Store) rowCount() changes.Summary { return changes.Summary{DB: s.db, Name: Table} }

// loadCountLocked sets s.rows if the count is stored.
func (s *Store) loadCountLocked() (stored bool, put func([]byte) table.Change, err error) {
	value, put, err := s.rowCount().Get()
	rows, n := binary.Varint(value)
	if n > 0 {
		s.rows = int(rows)
	}
	return n > 0, put, err
}

// applyLocked makes writes that change the number of rows by added.
func (s *Store) applyLocked(writes []table.Change, added int) error {
	stored, put, err := s.loadCountLocked()
	if err != nil {
		return err
	}
	rows := max(0, s.rows+added)
	if stored && added != 0 {
		writes = append(writes, put(binary.AppendVarint(nil, int64(rows))))
	}
	if err := s.db.Apply(writes...); err != nil {
		return err
	}
	s.rows = rows
	return nil
}

func (s *Store) size() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rows
}

// count stores the number of rows, and returns it by the day of their last download. Expired rows have day 0.
func (s *Store) count(ctx context.Context) (map[day]int, error) {
	if err := s.rowCount().Reset(); err != nil {
		return nil, err
	}
	byDay, rows := make(map[day]int), 0
	var pacer work.Pacer
	err := s.scan("", func(r row) bool {
		byDay[r.lastDay()]++
		rows++
		return pacer.Pause(ctx) == nil
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	_, put, putErr := s.rowCount().Get()
	if err := cmp.Or(err, putErr, ctx.Err()); err != nil {
		return nil, err
	}
	s.rows = rows
	return byDay, s.db.Apply(put(binary.AppendVarint(nil, int64(rows))))
}

func (r row) lastDay() day {
	if len(r.readers) == 0 {
		return 0
	}
	return r.readers[0].last
}

// prune deletes the expired rows in the next slice of the table.
func (s *Store) prune(ctx context.Context) error {
	s.mu.Lock()
	counted, _, err := s.loadCountLocked()
	s.mu.Unlock()
	if err == nil && !counted {
		_, err = s.count(ctx)
	}
	if err != nil {
		return err
	}
	var pacer work.Pacer
	return table.Cursor{DB: s.db, Name: Table}.Advance(int64(1+s.size()/prunesPerLap), func(from string) (int, string, error) {
		next, err := s.deletePage(from, func(last day) bool { return last == 0 })
		return pageRows, next, cmp.Or(err, pacer.Pause(ctx))
	})
}

// deletePage deletes the rows of one page that unwanted selects by their last day.
func (s *Store) deletePage(from string, unwanted func(last day) bool) (next string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows, next, err := s.db.Scan(Table, from, pageRows)
	var writes []table.Change
	for _, stored := range rows {
		if unwanted(s.decode(stored, dayOf(time.Now())).lastDay()) {
			writes = append(writes, table.Delete(Table, stored.Key))
		}
	}
	if len(writes) > 0 {
		err = s.applyLocked(writes, -len(writes))
	}
	return next, err
}

// trim deletes the least recently downloaded versions of a table with more than maxRows rows, until
// a tenth of it is free. Other writers continue meanwhile.
func (s *Store) trim(ctx context.Context) error {
	if s.size() <= s.maxRows || !s.trimming.TryLock() {
		return nil
	}
	defer s.trimming.Unlock()
	excess, err := s.count(ctx) // becomes the number of rows to delete, by day
	if err != nil {
		return err
	}
	remaining := s.size() - (s.maxRows - s.maxRows/10)
	for _, d := range slices.Sorted(maps.Keys(excess)) {
		if excess[d] = max(0, min(excess[d], remaining)); excess[d] > 0 && d != 0 {
			s.onDrop(d)
		}
		remaining -= excess[d]
	}
	var pacer work.Pacer
	for from, more := "", true; more && err == nil; more = from != "" {
		from, err = s.deletePage(from, func(last day) bool {
			excess[last]--
			return excess[last] >= 0
		})
		err = cmp.Or(err, pacer.Pause(ctx))
	}
	return err
}
