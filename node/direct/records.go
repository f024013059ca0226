package direct

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

// maxImports limits the stored go-import records. Beyond it, records are added only for paths that
// are modules, because clients can request any number of other paths.
const maxImports = 20000

// prefixes yields path and its parents, longest first.
func prefixes(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for p := path; p != "" && yield(p); {
			p = p[:max(0, strings.LastIndexByte(p, '/'))]
		}
	}
}

// logStoreError logs the result of storing a record for path, unless it is nil.
func (d *Direct) logStoreError(ctx context.Context, path string, err error) {
	if err != nil {
		d.log.WarnContext(ctx, "cannot store the repository location of a module", "module", path, "err", err)
	}
}

// storeImport saves a go-import tag for the requested path, and also for the tag's prefix. Once maxImports
// records exist, it adds one only if isModule is set. If the repository has changed, it calls Config.Moved.
func (r *request) storeImport(ctx context.Context, loc location, isModule bool) {
	path := r.target.Path
	own, _ := r.records.Record(path)
	upToDate := own.Tag == loc.Tag && own.Seen >= loc.seen.UnixMicro()
	if loc.seen.IsZero() || upToDate {
		return
	}
	before, known := r.records.Record(loc.Prefix)
	if guess, ok := r.records.Guess(loc.Prefix); ok && !known {
		before, known = goimport.Record{Tag: goimport.Tag{URL: guess.URL}, Lost: guess.Lost}, true
	}
	for _, p := range slices.Compact([]string{path, loc.Prefix}) {
		if _, exists := r.records.Record(p); exists || isModule || r.records.Len() < maxImports {
			r.logStoreError(ctx, p, r.records.Put(goimport.Record{Tag: loc.Tag, Path: p, Seen: loc.seen.UnixMicro()}))
		}
	}
	if known && (before.URL != loc.URL || before.Lost) {
		r.moved(ctx, loc.Prefix, before.URL, loc.URL)
	}
}

func (d *Direct) moved(ctx context.Context, root, before, now string) {
	if d.cfg.Moved != nil {
		d.cfg.Moved(ctx, root, before, now)
	}
}

// detectLostTag calls Config.Moved if err, the result of fetching t, shows that the vanity host no
// longer serves a recorded go-import tag. Only list requests are checked, because one node
// handles all of them for a given module.
func (d *Direct) detectLostTag(ctx context.Context, t target.Target, err error) {
	if t.Kind != target.List || !errors.Is(err, errDiscovery) || !cacheapi.ReasonOf(err).Absent() {
		return
	}
	d.syncRecords(ctx, t.Path)
	if r, ok := d.records.Record(t.Path); ok {
		if r.Prefix == t.Path && !r.Lost {
			r.Lost = true
			d.logStoreError(ctx, r.Path, d.records.Put(r))
			d.moved(ctx, r.Prefix, r.URL, "")
		}
	} else if p, ok := d.records.Guess(t.Path); ok && !p.Lost {
		p.Lost = true
		d.logStoreError(ctx, p.Root, d.records.PutGuess(p))
		d.moved(ctx, p.Root, p.URL, "")
	}
}

func (d *Direct) longestGuess(path string) goimport.Location {
	for root := range prefixes(path) {
		if p, ok := d.records.Guess(root); ok {
			return p
		}
	}
	return goimport.Location{}
}

// lastLocation returns path's last known repository, or the zero location if it is uncertain. If guessed
// is true, the caller must verify the location with request.confirm.
func (d *Direct) lastLocation(path string) (p goimport.Location, guessed bool) {
	own, known := d.records.Record(path)
	// Without a record for path, use that of the nearest ancestor. Skip records whose prefix is a
	// whole host, because the paths on such a host commonly have their own go-import tags.
	for parent := range prefixes(path) {
		if r, ok := d.records.Record(parent); ok && !known && strings.Contains(r.Prefix, "/") {
			own, known = r, true
		}
	}
	switch {
	case !known:
		p = d.longestGuess(path)
	case own.VCS == "git":
		p = goimport.Location{Root: own.Prefix, URL: own.URL, Subdir: own.Subdir}
	}
	if !goimport.IsRemote(p.URL) {
		return goimport.Location{}, false
	}
	// Give up if a parent path within p.Root has a different, newer go-import tag, because that tag
	// may apply to path too.
	for parent := range prefixes(path) {
		r, ok := d.records.Record(parent)
		if !ok || len(parent) < len(p.Root) {
			continue
		}
		supersedesRecord := known && r.Seen > own.Seen && r.Tag != own.Tag
		contradictsGuess := !known && r.URL != p.URL
		if supersedesRecord || contradictsGuess {
			return goimport.Location{}, false
		}
	}
	return p, !known
}

// fetchFromLastLocation fetches from the module's last known repository, after go-import discovery has
// failed with err. It returns err unless that repository has the file or reports it missing.
func (r *request) fetchFromLastLocation(ctx context.Context, err error) (*upstream.Response, error) {
	path := r.target.Path
	if cacheapi.ReasonOf(err).Absent() {
		if gitErr := r.contradiction(ctx); gitErr != nil {
			return nil, gitErr
		}
	}
	r.detectLostTag(ctx, r.target, err)
	if !cacheapi.IsOutage(err) || ctx.Err() != nil {
		return nil, err
	}
	r.syncRecords(ctx, path)
	last, guessed := r.lastLocation(path)
	loc := location{Tag: goimport.Tag{Prefix: last.Root, VCS: "git", URL: last.URL, Subdir: last.Subdir}, unconfirmed: true}
	if site, _, _ := strings.Cut(path, "/"); loc.URL == "" || loc.hostname() == site {
		return nil, err
	}
	log := r.log.With("module", path, "upstream", loc.URL)
	log.InfoContext(ctx, "module host is unresponsive, using last known repository", "err", err)
	if guessed {
		if confirmErr := r.confirm(ctx, loc); confirmErr != nil {
			log.InfoContext(ctx, "cannot confirm that the repository contains the module", "err", r.explain(ctx, confirmErr))
			return nil, err
		}
	}
	resp, fallbackErr := r.fetchFrom(ctx, loc)
	if fallbackErr == nil {
		return resp, nil
	}
	if fallbackErr = r.explain(ctx, fallbackErr); cacheapi.ReasonOf(fallbackErr).Absent() {
		return nil, fallbackErr
	}
	log.WarnContext(ctx, "last known repository also failed: if it is internal, add the module to --private", "err", fallbackErr)
	return nil, err
}
