// Package vulnfeed builds snapshots of the vulnerability database from the sources in --vulndb.
//
// It decides the order of the sources, which of their files are records, and when an unread source or a
// malformed record makes the database incomplete. Package vulnsync decides when the sources are read, and by
// which node.
package vulnfeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// Config configures a Feed.
type Config struct {
	Sources Sources
	// Upstream is the GOPROXY list of the upstream. It selects the default sources.
	Upstream string
	// Offline restricts the feed to files, which are merged into an imported snapshot.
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
	cfg       Config
	hasRemote bool   // the list names a remote source, even if the feed is offline
	slots     []slot // those that the feed may read, starting with the main database
}

// New returns a Feed. It performs no I/O.
func New(cfg Config) *Feed {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	remote, files := cfg.Sources.resolve(cfg.Upstream)
	f := &Feed{cfg: cfg, hasRemote: len(remote) > 0}
	if f.hasRemote && !cfg.Offline {
		f.slots = append(f.slots, remoteSlot(remote))
	}
	for _, src := range files {
		f.slots = append(f.slots, slot{key: src.name, sources: []source{src}})
	}
	return f
}

// Keys identifies the sources that the feed may read, without credentials.
func (f *Feed) Keys() []string { return sliceutil.Map(f.slots, func(s slot) string { return s.key }) }

// maxDelay is how long a remote source, or one of another node, may go unread before it is a gap.
const maxDelay = 24 * time.Hour

var (
	errOlder   = errors.New("the source is older than the current snapshot")
	errOffline = errors.New("nothing is downloaded in offline mode: import a bundle that includes the database")
)

// Fetch reads the sources that plan selects, and returns a snapshot that is newer than previous, which
// may be nil. The snapshot is nil if there is nothing new.
//
// A source that fails keeps its records from previous, so Fetch may return both a snapshot and an error.
func (f *Feed) Fetch(ctx context.Context, previous *vulndb.Snapshot, plan Plan) (*vulndb.Snapshot, error) {
	switch {
	case f.cfg.Sources.off:
		return nil, vulndb.ErrDisabled
	case previous == nil && f.hasRemote && f.cfg.Offline:
		return nil, errOffline
	}
	r := &refresh{Feed: f, previous: previous, plan: plan, now: time.Now().UTC(), databases: f.fill(previous.Databases(), nil, time.Time{})}
	// Another list of sources may expose records that others have shadowed, so all are read again.
	all := plan.Scheduled || previous == nil || f.outdated(r.databases, plan)
	renewed := all // Checked advances only if the main database did not fail
	var errs []error
	for n, s := range f.slots {
		i := f.find(r.databases, s)
		if !all && !s.waits(r.databases[i], plan) {
			continue
		}
		d, err := r.read(ctx, s, i)
		switch {
		case err != nil && i == 0 && previous == nil:
			return nil, err
		case err != nil:
			d, errs, renewed = r.failed(s, i), append(errs, err), renewed && i > 0
		case n == 0:
			r.primary = d
		}
		r.databases[i] = d
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if all {
		r.expectOthers()
		r.arrange()
	}
	checked := r.now
	if !renewed {
		checked = previous.Meta().Checked
	}
	next, err := vulndb.Supersede(previous.Meta(), checked, r.databases)
	if err != nil || !renewed && next.Meta().Digest == previous.Meta().Digest {
		next = nil
	}
	return next, errors.Join(append(errs, err)...)
}

// refresh is the state of one Fetch.
type refresh struct {
	*Feed

	previous  *vulndb.Snapshot
	plan      Plan
	now       time.Time
	databases []*vulndb.Database // of the next snapshot
	primary   *vulndb.Database   // of the first slot, once it has been read

	// old is the previous database of the slot that is being read. Its replacement must not be older
	// than notBefore.
	old       *vulndb.Database
	notBefore time.Time
}

// read returns the replacement for r.databases[i] from the first source of s that works.
func (r *refresh) read(ctx context.Context, s slot, i int) (*vulndb.Database, error) {
	r.old, r.notBefore = r.databases[i], time.Time{}
	if i == 0 || s.isRemote() {
		r.notBefore = r.old.Source().Modified
	}
	current := func(d *vulndb.Database, key string) *vulndb.Database {
		src := d.Source()
		src.Key, src.Due, src.Unread, src.Initial = key, time.Time{}, false, false
		return d.WithSource(src)
	}
	var errs []error
	for _, src := range s.sources {
		d, err := r.readSource(ctx, src)
		switch {
		case err == nil:
			if len(errs) > 0 {
				r.cfg.Logger.WarnContext(ctx, "using a fallback vulnerability database", "vulndb", src.name, "err", errors.Join(errs...))
			}
			return current(d, s.key), nil
		case errors.Is(err, errOlder) && s.isRemote():
			r.cfg.Logger.InfoContext(ctx, "vulnerability database source is older than the current snapshot", "vulndb", src.name)
		default:
			errs = append(errs, fmt.Errorf("%s: %w", src.name, err))
		}
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return current(r.old, r.old.Source().Key), nil
}

func (r *refresh) readSource(ctx context.Context, src source) (*vulndb.Database, error) {
	switch {
	case src.kind == fileSource:
		return r.readFile(ctx, src)
	case src.kind == moduleSource:
		return r.readModule(ctx, src)
	case strings.EqualFold(path.Ext(src.url.Path), ".zip"):
		return r.readZipURL(ctx, src)
	}
	return r.readServer(ctx, src)
}

// failed returns r.databases[i], marked for a slot that could not be read. Results show the age of
// the main database but not of a directory, so only a remote source may fail for a while.
func (r *refresh) failed(s slot, i int) *vulndb.Database {
	d := r.databases[i]
	src := d.Source()
	src.Initial = src.Initial || r.previous == nil
	switch {
	case !s.isRemote():
		src.Unread = true
	case i > 0 || !src.Due.IsZero():
		return r.postponed(d)
	case src.Key != "": // an import may be meant for a cluster that cannot reach its source
		src.Unread = src.Unread || r.now.Sub(r.previous.Meta().Checked) > maxDelay
	}
	return d.WithSource(src)
}

// postponed returns d, marked for a refresh that did not read it.
func (r *refresh) postponed(d *vulndb.Database) *vulndb.Database {
	src := d.Source()
	src.Due = cmp.Or(src.Due, r.now)
	src.Unread = src.Unread || r.now.Sub(src.Due) > maxDelay
	return d.WithSource(src)
}

// revision returns the revision of src that the previous snapshot has, if any.
func (r *refresh) revision(src source) string {
	if old := r.old.Source(); old.Name == src.name {
		return old.Revision
	}
	return ""
}

// checkModified checks the time of a source.
func (r *refresh) checkModified(t time.Time) error {
	switch {
	case t.IsZero():
		return errors.New("the source has no modification time")
	case t.After(r.now.Add(24 * time.Hour)): // it would block every later update
		return fmt.Errorf("the modification time %s is in the future: check the clocks", t.Format(time.RFC3339))
	case t.Before(r.notBefore):
		return errOlder
	}
	return nil
}

// inferModified returns the time of a source without an index, which is that of its newest record.
func (r *refresh) inferModified(src source, b *vulndb.Builder) time.Time {
	switch modified := b.Newest(); {
	case modified.After(r.now):
		return r.now
	case modified.Before(r.notBefore) && r.old.Source().Name == src.name && !b.Reverted():
		return r.notBefore // deleting the newest record is a change, unlike restoring an old copy
	default:
		return modified
	}
}
