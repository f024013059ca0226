package listing

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/node/archiver"
)

// modules returns the source of the modules that may match. Patterns select ranges of keys. If the
// query rejects modules within those, they come from the table of paths, which is much smaller.
func (s *scanner) modules(ctx context.Context) source {
	if s.exact {
		return keySource(s.dirs)
	}
	var includes []string
	selective := len(s.search) > 0 || s.aliases != nil || s.private != "*"
	for _, set := range s.viewer.Read {
		includes, selective = append(includes, set.Include), selective || set.Exclude != ""
	}
	readable, literalViewer := modname.PatternPrefixes(strings.Join(includes, ","))
	matching, literalPattern := modname.PatternPrefixes(s.pattern)
	src := s.recorded()
	if !s.inUse || time.Since(s.recordingSince) < retention {
		src = union(src, diskSource(s.cfg.Disk), keySource(s.pending))
	}
	if selective || !literalViewer || !literalPattern {
		src = orElse(s.fromPaths(ctx), src)
	}
	return within(matching, within(readable, src))
}

// recorded returns the source of the modules with download records or archived versions.
func (s *Service) recorded() source {
	db := s.cfg.Disk.Tables()
	if s.cfg.Archive == nil {
		return tableSource(db, usage.Table)
	}
	return union(tableSource(db, usage.Table), tableSource(db, archiver.ContentsTable))
}

// orElse returns a source that continues with fallback once preferred has failed.
func orElse(preferred, fallback source) source {
	var err error
	return func(from string) (dir string, _ error) {
		if err == nil {
			if dir, err = preferred(from); err == nil {
				return dir, nil
			}
		}
		return fallback(from)
	}
}

// fromPaths returns the candidates in the table of paths, and those that it has yet to gain. The
// source fails if the table is not built or has a corrupt row.
func (s *scanner) fromPaths(ctx context.Context) source {
	db := intact{s.cfg.Disk.Tables(), s.cfg.Disk.Tables().Damage(paths.Table)}
	recent := slices.Clone(s.pending)
	err := s.changeReader().Pending(ctx, func(name string) {
		if dir := paths.Dir(name); dir != "" {
			recent = append(recent, dir)
		}
	})
	var sources []source
	if s.aliases == nil {
		private, _ := modname.PatternPrefixes(string(s.private))
		sources = append(sources, within(private, pathSource(&buffered{DB: db}, paths.All)), pathSource(&buffered{DB: db}, paths.Published))
	} else if err == nil {
		recent, err = appendSpellings(recent, &buffered{DB: db}, s.aliases)
		recent = append(recent, s.dirs...)
	}
	if err != nil {
		return func(string) (string, error) { return "", err }
	}
	slices.Sort(recent)
	return union(append(sources, keySource(recent))...)
}

// appendSpellings appends the directories of the modules that may have one of the aliases.
func appendSpellings(dirs []string, db table.DB, aliases map[string]bool) ([]string, error) {
	for _, alias := range slices.Sorted(maps.Keys(aliases)) {
		next := pathSource(db, paths.Spellings(alias))
		dir, err := next("")
		for dirs = append(dirs, alias+separator); dir != ""; dir, err = next(pastDir(dir)) {
			dirs = append(dirs, dir)
		}
		if err != nil {
			return nil, err
		}
	}
	return dirs, nil
}

// pathSource returns the source of the keys with a prefix in the table of paths.
func pathSource(db table.DB, prefix string) source {
	return func(from string) (string, error) {
		rows, _, err := db.Scan(paths.Table, prefix+from, 1)
		if len(rows) == 0 || !strings.HasPrefix(rows[0].Key, prefix) {
			return "", err
		}
		return rows[0].Key[len(prefix):], nil
	}
}

// intact is a DB whose scans fail once their table has more than the known damage.
type intact struct {
	table.DB

	known table.Damage
}

func (db intact) Scan(name, from string, limit int) ([]table.Row, string, error) {
	rows, next, err := db.DB.Scan(name, from, limit)
	if db.Damage(name) != db.known {
		return nil, "", changes.ErrBehind
	}
	return rows, next, err
}
