package listing

import (
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store/table"
)

// readAhead is the number of modules or rows read per transaction. A query for distant modules
// reads this many for each of them.
const readAhead = 64

// A source returns its first module directory that is at least from, or "" if it has none. The
// value of from never decreases between calls.
type source func(from string) (dir string, err error)

func dirOf(key string) string {
	escaped, _, _ := strings.Cut(key, separator)
	return escaped + separator
}

// union returns the source of the directories in any of sources.
func union(sources ...source) source {
	heads := make([]string, len(sources))
	started := false
	return func(from string) (first string, err error) {
		for i, next := range sources {
			if !started || heads[i] != "" && heads[i] < from {
				if heads[i], err = next(from); err != nil {
					return "", err
				}
			}
			if heads[i] != "" && (first == "" || heads[i] < first) {
				first = heads[i]
			}
		}
		started = true
		return first, nil
	}
}

// keySource returns the source of the directories of sorted keys.
func keySource(keys []string) source {
	return func(from string) (string, error) {
		if i, _ := slices.BinarySearch(keys, from); i < len(keys) {
			return dirOf(keys[i]), nil
		}
		return "", nil
	}
}

func diskSource(disk Disk) source {
	var paths []string
	limit := 1
	return func(from string) (_ string, err error) {
		for len(paths) > 0 && paths[0]+separator < from {
			paths = paths[1:]
		}
		if len(paths) == 0 {
			limit = min(2*limit, readAhead)
			if paths, err = disk.ModulesFrom(from, limit); len(paths) == 0 {
				return "", err
			}
		}
		return paths[0] + separator, nil
	}
}

// tableSource returns the source of a table that is keyed by version.
func tableSource(db table.DB, name string) source {
	db = &buffered{DB: db}
	return func(from string) (string, error) {
		rows, _, err := db.Scan(name, from, 1)
		if len(rows) == 0 {
			return "", err
		}
		return dirOf(rows[0].Key), nil
	}
}

// within returns the part of src that is in the ranges.
func within(ranges modname.Prefixes, src source) source {
	return func(from string) (string, error) {
		for from, ok := ranges.Seek(from); ok; {
			dir, err := src(from)
			if dir == "" {
				return "", err
			}
			if from, ok = ranges.Seek(dir); from == dir {
				return dir, nil
			}
		}
		return "", nil
	}
}

// buffered serves the scans of one table from the page that it read last. It is for one query.
type buffered struct {
	table.DB

	loaded     bool
	from, next string // the page has all rows in this range; next is "" at the end of the table
	rows       []table.Row
}

// Scan implements table.DB. It returns fewer than limit rows at the end of a page, but never none
// before the end of the table.
func (b *buffered) Scan(name, from string, limit int) (rows []table.Row, next string, err error) {
	for {
		if !b.loaded || from < b.from || b.next != "" && from >= b.next {
			b.rows, b.next, err = b.DB.Scan(name, from, readAhead)
			b.from, b.loaded = from, err == nil
			if err != nil {
				return nil, "", err
			}
		}
		i, _ := slices.BinarySearchFunc(b.rows, from, func(r table.Row, key string) int { return strings.Compare(r.Key, key) })
		if rows = b.rows[i:]; len(rows) > limit {
			return rows[:limit], rows[limit].Key, nil
		}
		if len(rows) > 0 || b.next == "" {
			return rows, b.next, nil
		}
		from = b.next
	}
}
