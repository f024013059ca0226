package impact

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// dependentsTable has an empty row for each private module and each path that one of its go.mod
// files has required. The key is that path, a zero byte and the module's directory in the store.
//
// The table only selects the modules that a query reads, so a row that no longer holds is harmless.
const dependentsTable = "dependents"

const (
	dependentsPerWrite = 256
	dependentsPerRead  = 32
)

// changeReader returns the table's position in the log. Which modules the table covers depends on the patterns.
func (s *Service) changeReader(private privacy.Patterns) changes.Reader {
	return changes.Reader{DB: s.cfg.Tables, Name: dependentsTable, Revision: string(private)}
}

// changedDir returns the directory of an object that can change the requirements of its module, or "".
func changedDir(name string) string {
	escaped, _, ok := strings.Cut(name, separator)
	if !ok || strings.HasSuffix(name, ".zip") {
		return ""
	}
	return escaped + separator
}

// candidates returns the sorted directories of the modules that may require one of paths, starting
// at first. While the table is not built, it returns those that it has, and changes.ErrBehind.
func (s *Service) candidates(ctx context.Context, paths []string, first string, progress func()) ([]string, error) {
	dirs, damage := make(map[string]bool), s.cfg.Tables.Damage(dependentsTable)
	behind := s.changeReader(s.cfg.Private.Patterns()).Pending(ctx, func(name string) { dirs[changedDir(name)] = true })
	if behind != nil && !errors.Is(behind, changes.ErrBehind) {
		return nil, behind
	}
	maps.DeleteFunc(dirs, func(dir string, _ bool) bool { return dir == "" || dir < first })
	for _, path := range paths {
		prefix := path + "\x00"
		for from, limit := prefix+first, dependentsPerRead; strings.HasPrefix(from, prefix); limit = min(2*limit, 32*dependentsPerRead) {
			rows, next, err := s.cfg.Tables.Scan(dependentsTable, from, limit)
			if err != nil {
				return nil, err
			}
			for _, row := range rows {
				if dir, ok := strings.CutPrefix(row.Key, prefix); ok {
					dirs[dir] = true
				}
			}
			from = next
			progress()
		}
	}
	if s.cfg.Tables.Damage(dependentsTable) != damage {
		behind = changes.ErrBehind
	}
	return slices.Sorted(maps.Keys(dirs)), behind
}

// maintainDependents keeps the table current until ctx ends.
func (s *Service) maintainDependents(ctx context.Context) {
	passes := task.Periodic(ctx, "dependents")
	for delay := pollInterval; work.Sleep(ctx, delay) == nil; {
		delay = pollInterval
		if err := passes.Record(s.updateDependents(ctx)); err != nil && ctx.Err() == nil {
			s.cfg.Logger.DebugContext(ctx, "failed to index go.mod files", "err", err) // the disk reports its own failures
			delay = retryInterval
		}
	}
}

func (s *Service) updateDependents(ctx context.Context) error {
	private := s.cfg.Private.Patterns()
	apply := func(names []string) error {
		dirs, changed := make(map[string]bool), make(map[string]bool)
		for _, name := range names {
			if dir := changedDir(name); dir != "" {
				dirs[dir], changed[name] = true, true
			}
		}
		// Any change can make a module count as published, so all files of such a module are read.
		return s.addDependents(ctx, moduleWalk{prefixes: slices.Sorted(maps.Keys(dirs)), private: private, progress: func() {}},
			func(path string, f modFile) bool { return changed[f.name] || !private.Match(path) })
	}
	rebuild := func() (err error) {
		if objects := s.cfg.Tables.Stats().Objects; objects > maxWalked {
			s.cfg.Logger.InfoContext(ctx, "indexing private go.mod files; until then, uses and vuln are partial", "objects", objects)
			defer func() {
				if err == nil {
					s.cfg.Logger.InfoContext(ctx, "private go.mod files indexed")
				}
			}()
		}
		var pacer work.Pacer
		pace := func() { _ = pacer.Pause(ctx) } // the walk returns the error
		return s.addDependents(ctx, moduleWalk{prefixes: []string{""}, private: private, progress: pace}, func(string, modFile) bool { return true })
	}
	return s.changeReader(private).CatchUp(ctx, apply, rebuild)
}

// addDependents adds the rows for the selected go.mod files of the modules that w visits.
func (s *Service) addDependents(ctx context.Context, w moduleWalk, selected func(path string, f modFile) bool) error {
	w.viewer, w.withPurged = viewer.Unrestricted(), true // a purge can be lifted before it deletes a file
	keys := make(map[string]bool)
	err := s.eachPrivate(ctx, w, func(path string, files []modFile) (bool, error) {
		for _, f := range files {
			if !selected(path, f) {
				continue
			}
			w.progress()
			directives, err := s.files.directives(ctx, f, "")
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return false, err
			}
			for _, d := range directives {
				keys[d.requires.Path+"\x00"+changedDir(f.name)] = true
			}
		}
		if len(keys) < dependentsPerWrite {
			return true, nil
		}
		defer clear(keys)
		return true, s.putDependents(keys)
	})
	if err != nil {
		return err
	}
	return s.putDependents(keys)
}

// putDependents writes the rows that the table lacks.
func (s *Service) putDependents(keys map[string]bool) error {
	missing, err := table.Missing(s.cfg.Tables, dependentsTable, keys)
	return cmp.Or(err, table.ApplyInBatches(s.cfg.Tables, missing))
}
