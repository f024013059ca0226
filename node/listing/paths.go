package listing

import (
	"cmp"
	"context"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	updateInterval = 5 * time.Second
	retryInterval  = time.Minute
	pathsPerWrite  = 256
)

func (s *Service) changeReader() changes.Reader {
	return changes.Reader{DB: s.cfg.Disk.Tables(), Name: paths.Table, Revision: s.cfg.ArchiveURL}
}

// Run keeps the table of paths current until ctx ends. Without it, queries are complete but slower.
func (s *Service) Run(ctx context.Context) error {
	passes := task.Periodic(ctx, "module-paths")
	for delay := updateInterval; work.Sleep(ctx, delay) == nil; {
		delay = updateInterval
		if passes.Record(s.updatePaths(ctx)) != nil { // the disk reports its own failures
			delay = retryInterval
		}
	}
	return nil
}

func (s *Service) updatePaths(ctx context.Context) error {
	return s.changeReader().CatchUp(ctx, func(names []string) error {
		rows := paths.Rows{}
		for _, name := range names {
			rows.Add(name)
		}
		return s.putPaths(rows)
	}, func() error { return s.rebuildPaths(ctx) })
}

// rebuildPaths adds the modules of all sources.
func (s *Service) rebuildPaths(ctx context.Context) error {
	sc := &scanner{Service: s, archived: &buffered{DB: s.cfg.Disk.Tables()}}
	next, rows := union(diskSource(s.cfg.Disk), s.recorded()), paths.Rows{}
	var pacer work.Pacer
	dir, err := next("")
	for ; dir != ""; dir, err = next(pastDir(dir)) {
		path, _ := module.UnescapePath(strings.TrimSuffix(dir, separator)) // empty if invalid
		published, err := sc.isPublished(position{path: path, dir: dir})
		rows.Add(dir)
		if published {
			rows.AddPublished(dir)
		}
		if err == nil && len(rows) >= pathsPerWrite {
			err = s.putPaths(rows)
			clear(rows)
		}
		if err := cmp.Or(err, pacer.Pause(ctx)); err != nil {
			return err
		}
	}
	return cmp.Or(err, s.putPaths(rows))
}

func (s *Service) putPaths(rows paths.Rows) error {
	missing, err := rows.Changes(s.cfg.Disk.Tables())
	return cmp.Or(err, table.ApplyInBatches(s.cfg.Disk.Tables(), missing))
}
