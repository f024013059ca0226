// Package vulnfeed builds snapshots of the vulnerability database from the sources in --vulndb.
package vulnfeed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
)

// Config configures a Feed.
type Config struct {
	Sources Sources
	// Upstream is the GOPROXY list of the upstream. It selects the default sources.
	Upstream string
	// Offline restricts the feed to directories, which are merged into an imported snapshot.
	Offline bool
	// Client is required for URL sources, and Module for the source "module".
	Client *http.Client
	Module ModuleSource
	// Logger receives malformed records and fallbacks. It may be nil.
	Logger *slog.Logger
}

// ModuleSource downloads a module from the upstream.
type ModuleSource struct {
	// Latest resolves path@latest.
	Latest func(ctx context.Context, path string) (version string, t time.Time, err error)
	// Zip calls read with the verified module zip and returns its error.
	Zip func(ctx context.Context, path, version string, read func(zip io.ReaderAt, size int64) error) error
}

// Feed reads the sources. It is safe for concurrent use.
type Feed struct {
	cfg          Config
	remote, dirs []source
}

// New returns a Feed. It performs no I/O.
func New(cfg Config) *Feed {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	f := &Feed{cfg: cfg}
	f.remote, f.dirs = cfg.Sources.resolve(cfg.Upstream)
	return f
}

// Empty reports whether the feed has no source that it may read.
func (f *Feed) Empty() bool { return len(f.dirs) == 0 && (f.cfg.Offline || len(f.remote) == 0) }

var (
	errOlder   = errors.New("the source is older than the current snapshot")
	errOffline = errors.New("nothing is downloaded in offline mode: import a bundle that includes the database")
)

// Fetch returns a snapshot that is newer than previous, which may be nil.
//
// A source that fails keeps its records from previous. If other sources have changed, Fetch then
// returns both a snapshot and an error.
func (f *Feed) Fetch(ctx context.Context, previous *vulndb.Snapshot) (*vulndb.Snapshot, error) {
	if f.cfg.Sources.off {
		return nil, vulndb.ErrDisabled
	}
	if f.Empty() {
		return nil, errOffline
	}
	r := &refresh{Feed: f, previous: previous, old: previous.Databases(), now: time.Now()}
	main, dirs, mainErr := r.mainDatabase(ctx)
	if main == nil {
		return nil, mainErr
	}
	extra, extraErr := r.extraDatabases(ctx, main, dirs)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	// Checked orders snapshots of the same main database, so it must advance even if the main
	// database could not be read or another node's clock is ahead.
	checked := previous.Meta().Checked.Add(time.Nanosecond)
	if mainErr == nil && r.now.After(checked) {
		checked = r.now
	}
	next, err := vulndb.Merge(checked, main, extra...)
	if err != nil || mainErr != nil && next.Meta().Digest == previous.Meta().Digest {
		next = nil
	}
	return next, errors.Join(mainErr, extraErr, err)
}

// refresh is the state of one Fetch.
type refresh struct {
	*Feed
	previous *vulndb.Snapshot
	old      []*vulndb.Database
	now      time.Time
}

// mainDatabase returns the main database and the directories to merge into it. With an error, it
// returns the previous main database, if there is one.
func (r *refresh) mainDatabase(ctx context.Context) (main *vulndb.Database, dirs []source, err error) {
	if len(r.old) > 0 {
		main = r.old[0]
	}
	switch {
	case len(r.remote) == 0:
		first := r.dirs[0]
		d, err := r.readMainDir(ctx, first)
		switch {
		case err == nil:
			return d, r.dirs[1:], nil
		case errors.Is(err, errOlder) && main.Source().Name != first.name:
			r.cfg.Logger.WarnContext(ctx, "directory is older than the current vulnerability database and is merged into it", "vulndb", first.name)
			return main, r.dirs, nil
		}
		return main, r.dirs[1:], fmt.Errorf("%s: %w", first.name, err)
	case r.cfg.Offline && main == nil:
		return nil, nil, errOffline
	case r.cfg.Offline:
		return main, r.dirs, nil
	}
	var errs []error
	for _, src := range r.remote {
		read := r.readURL
		if src.kind == moduleSource {
			read = r.readModule
		}
		d, err := read(ctx, src)
		switch {
		case err == nil:
			if len(errs) > 0 {
				r.cfg.Logger.WarnContext(ctx, "using a fallback vulnerability database", "vulndb", src.name, "err", errors.Join(errs...))
			}
			return d, r.dirs, nil
		case errors.Is(err, errOlder):
			r.cfg.Logger.InfoContext(ctx, "vulnerability database source is older than the current snapshot", "vulndb", src.name)
		default:
			errs = append(errs, fmt.Errorf("%s: %w", src.name, err))
		}
	}
	return main, r.dirs, errors.Join(errs...)
}

func (r *refresh) extraDatabases(ctx context.Context, main *vulndb.Database, dirs []source) ([]*vulndb.Database, error) {
	var (
		extra []*vulndb.Database
		errs  []error
	)
	for _, src := range dirs {
		d, err := r.readExtraDir(ctx, src)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", src.name, err))
			d = r.oldDatabase(src.name)
		}
		if d != nil && d != main {
			extra = append(extra, d)
		}
	}
	if r.cfg.Offline && len(r.old) > 0 && main == r.old[0] {
		// An imported snapshot may include directories that exist only where it was exported.
		for _, d := range r.old[1:] {
			if !slices.ContainsFunc(r.dirs, func(src source) bool { return src.name == d.Source().Name }) {
				extra = append(extra, d)
			}
		}
	}
	return extra, errors.Join(errs...)
}

func (r *refresh) oldDatabase(name string) *vulndb.Database {
	for _, d := range r.old {
		if d.Source().Name == name {
			return d
		}
	}
	return nil
}

// unchanged reports whether the previous main database has this revision of src.
func (r *refresh) unchanged(src source, revision string) bool {
	return len(r.old) > 0 && r.old[0].Source().Name == src.name && r.old[0].Source().Revision == revision
}

// checkModified checks the time of a main database.
func (r *refresh) checkModified(t time.Time) error {
	switch {
	case t.IsZero():
		return errors.New("the source has no modification time")
	case t.After(r.now.Add(24 * time.Hour)): // it would block every later update
		return fmt.Errorf("the modification time %s is in the future: check the clocks", t.Format(time.RFC3339))
	case t.Before(r.previous.Meta().Modified):
		return errOlder
	}
	return nil
}
