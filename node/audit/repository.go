package audit

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

// Leads records a finding that a module path prefix (root) resolves to a different repository. The
// parameters before and now are the old and new repository URLs; the new one is empty if there is
// none. The finding is stored under the module's list target. It is closed when the path resolves
// to the original repository again, and expires 30 days after its last update.
func (a *Auditor) Leads(ctx context.Context, root, before, now string) {
	list, err := target.ForModule(root, target.List)
	if err != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	seen := time.Now().UTC()
	f, err := a.cfg.Disk.Finding(list.String())
	host, _, _ := strings.Cut(root, "/")
	event := moved
	switch known := err == nil && f.IsOpen(); {
	case known && upstream.SameRepository(f.Old, now):
		f.Looked, f.Closed, event = seen, seen, restored
		a.log.InfoContext(ctx, "module path resolves to its original repository again", "module", root, "upstream", now)
	case upstream.SameRepository(before, now):
		return
	case !known && a.numFindings >= maxFindings:
		a.log.WarnContext(ctx, "too many audit findings, discarding this one", "module", root)
		return
	default:
		if !known {
			f = store.Finding{Old: before, First: seen}
		}
		f.Name, f.New, f.Repository, f.Source, f.Looked = list.String(), now, now, host, seen
		f.Text = "the repository changed from " + f.Old + " to " + cmp.Or(now, "none")
		if now == "" {
			event = vanished
			a.log.WarnContext(ctx, "module path no longer resolves to a repository, keeping cached versions: check whether its domain has changed owner", "module", root, "before", f.Old)
			break
		}
		a.log.WarnContext(ctx, "module path resolves to a different repository, keeping cached versions: check whether its domain has changed owner", "module", root, "before", f.Old, "upstream", now)
	}
	if err := a.cfg.Disk.PutFinding(f); err != nil {
		a.log.WarnContext(ctx, "failed to save audit finding", "key", f.Name, "err", err)
	}
	a.metrics.events.WithLabelValues(string(event)).Inc()
	a.recount(ctx)
}

// isRepositoryChange reports whether f records that a module path's repository has changed (see
// Auditor.Leads). Checking a version cannot close such a finding.
func isRepositoryChange(f store.Finding) bool { return strings.HasSuffix(f.Name, "/@v/list") }
