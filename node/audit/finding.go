package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

const pageSize = 256

// List returns the open and closed findings for modules (see Match), sorted by name. If the index
// cannot be read, it logs the error and returns a partial list.
func (a *Auditor) List(ctx context.Context, modules []string) (all []store.Finding) {
	for from, more := "", true; more; more = from != "" {
		page, next, err := a.cfg.Disk.Findings(from, pageSize)
		if err != nil {
			a.log.WarnContext(ctx, "failed to read audit findings", "err", err)
			return all
		}
		for _, f := range page {
			if t, err := target.Parse(f.Name); err == nil && Match(modules, t.Path) {
				all = append(all, f)
			}
		}
		from = next
	}
	return all
}

// Match reports whether path matches an element of modules: a module path, or DIR/... for DIR and
// all modules below it. An empty list matches every module.
func Match(modules []string, path string) bool {
	return len(modules) == 0 || slices.ContainsFunc(modules, func(m string) bool {
		dir, below := strings.CutSuffix(m, "/...")
		return path == dir || below && strings.HasPrefix(path, dir+"/")
	})
}

// record opens, updates or closes t's finding according to a check, and logs any change. It fails
// if the result cannot be stored.
func (a *Auditor) record(ctx context.Context, t target.Target, v verdict, cached origin, reply upstreamReply) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	old, err := a.cfg.Disk.Finding(t.String())
	known, now := err == nil && old.IsOpen(), time.Now().UTC()
	f, event := old, verdict("")
	f.Looked = now
	switch {
	case v == moved || v == vanished:
		f = store.Finding{
			Name: t.String(), Old: cached.Hash, New: reply.hash, Repository: cached.URL, Ref: cached.Ref,
			Source: reply.source, Text: reply.text, First: now, Looked: now,
		}
		if known {
			f.First = old.First
		} else if a.numFindings >= maxFindings {
			a.log.WarnContext(ctx, "too many audit findings, discarding this one", "module", t.Path, "version", t.Version)
			return fmt.Errorf("%s has changed upstream, but the node already has %d findings: purge the versions that you no longer need", t.Module(), maxFindings)
		}
		if !known || old.New != f.New {
			event = v
			a.log.WarnContext(ctx, "version changed upstream, keeping the cached copy", "module", t.Path, "version", t.Version, "change", string(v),
				"old_commit", f.Old, "new_commit", f.New, "upstream", f.Source, "said", f.Text)
		}
	case !known:
		return nil
	case v == same || v == exists && old.New == "":
		f.Closed, event = now, restored
		a.log.InfoContext(ctx, "upstream version matches the cached copy again", "module", t.Path, "version", t.Version,
			"commit", old.Old, "first_seen", old.First, "upstream", reply.source)
	}
	if err = a.cfg.Disk.PutFinding(f); err != nil {
		a.log.WarnContext(ctx, "failed to save audit finding", "key", f.Name, "err", err)
	}
	if event != "" {
		a.metrics.events.WithLabelValues(string(event)).Inc()
		a.recount(ctx)
	}
	return err
}

// deleteExpired deletes the findings that have not been checked for findingRetention, except open
// findings about versions that are still cached.
func (a *Auditor) deleteExpired(ctx context.Context, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range a.List(ctx, nil) {
		if now.Sub(f.Looked) < findingRetention {
			continue
		}
		if _, err := a.cachedOrigin(ctx, f.Name); f.IsOpen() && !isRepositoryChange(f) && !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := a.cfg.Disk.DropFinding(f.Name); err != nil {
			a.log.WarnContext(ctx, "failed to delete audit finding", "key", f.Name, "err", err)
		}
	}
	a.recount(ctx)
}

// recount updates numFindings and the gauge of open findings. a.mu must be held.
func (a *Auditor) recount(ctx context.Context) {
	all := a.List(ctx, nil)
	a.numFindings = len(all)
	open := map[verdict]int{moved: 0, vanished: 0}
	for _, f := range all {
		switch {
		case !f.IsOpen():
		case f.New == "":
			open[vanished]++
		default:
			open[moved]++
		}
	}
	for v, n := range open {
		a.metrics.open.WithLabelValues(string(v)).Set(float64(n))
	}
}

// Gone returns the versions of the open findings that upstream no longer has.
func (a *Auditor) Gone(ctx context.Context) (gone []module.Version) {
	for _, f := range a.List(ctx, nil) {
		if t, err := target.Parse(f.Name); err == nil && f.IsOpen() && f.New == "" {
			gone = append(gone, t.Module())
		}
	}
	return gone
}
