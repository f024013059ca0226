package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Audit prints the cached versions that were retagged or deleted upstream, for the given modules
// (see [Modules]) or, if none are given, for all. If now is true, the nodes check upstream first.
func (c *Client) Audit(ctx context.Context, modules []string, now bool) error {
	v := &auditView{json: c.JSON, now: now, out: c.Out, nodes: map[string]*ringmodv1.AuditResponse{}}
	if now {
		guard := c.PrivateGuard(ctx)
		for _, m := range modules {
			if err := guard(strings.TrimSuffix(m, "/...")); err != nil {
				return fmt.Errorf("%s: %w", m, err)
			}
		}
		v.progress = c.Progress()
	}
	err := watch(ctx, c, ringmodv1.AdminServiceClient.Audit, &ringmodv1.AuditRequest{Modules: modules, Now: now}, v.show)
	if err == nil && !c.JSON {
		v.uncachedNotes, v.allUncached, err = c.uncachedNotes(ctx, modules)
	}
	if err != nil {
		return err
	}
	return v.finish()
}

// Modules parses the module paths that the audit command takes. It returns nil if there are none.
func Modules(args []string) ([]string, error) {
	if len(args) == 0 {
		return nil, nil
	}
	names, err := modname.ParseAll(args)
	if err != nil {
		return nil, settings.Usagef("%w", err)
	}
	modules := make([]string, len(names))
	for i, n := range names {
		switch {
		case n.Path == "":
			return nil, settings.Usagef("%s is not a module", n)
		case n.Version != "":
			return nil, settings.Usagef("%s: audit takes a module path without a version; did you mean %s?", n, n.Path)
		}
		n.Target = ""
		modules[i] = n.String()
	}
	return modules, nil
}

// uncachedNotes returns a message for each module that is not cached or cannot be checked. The
// boolean is true if at least one module was given and none is cached.
func (c *Client) uncachedNotes(ctx context.Context, modules []string) (lines []string, all bool, err error) {
	var uncached atomic.Int32
	lines, err = work.Map(ctx, 8, modules, func(ctx context.Context, text string) (string, error) {
		n, err := modname.Parse(text)
		if err != nil {
			return "", err
		}
		h, err := c.cachedVersions(ctx, n)
		if err != nil || len(h.GetVersions()) > 0 {
			return "", err
		}
		uncached.Add(1)
		return describeNotCached(n, h), nil
	})
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" }), len(modules) > 0 && int(uncached.Load()) == len(modules), err
}

type auditView struct {
	json, now bool
	out       io.Writer
	progress  Progress

	nodes         map[string]*ringmodv1.AuditResponse // latest response of each node
	findings      []*ringmodv1.AuditFinding
	uncachedNotes []string // messages about modules that are not cached or cannot be checked
	allUncached   bool     // none of the named modules is cached
}

func (v *auditView) show(r *ringmodv1.AuditResponse) error {
	v.nodes[r.GetNodeId()] = r
	v.findings = append(v.findings, r.GetFindings()...)
	if v.json {
		return printJSONLine(v.out, r)
	}
	checked, total := v.totals()
	v.progress.Printf("%d of %s checked", checked, textfmt.Number(total, "version", "versions"))
	return nil
}

func (v *auditView) totals() (checked, total int) {
	for _, r := range v.nodes {
		checked, total = checked+int(r.GetLooked()), total+int(r.GetTotal())
	}
	return checked, total
}

// finish prints the report, except in JSON mode. It fails unless every node completed its checks.
func (v *auditView) finish() error {
	v.progress.Clear()
	var problems []string
	for _, id := range slices.Sorted(maps.Keys(v.nodes)) {
		r := v.nodes[id]
		switch {
		case r.GetError().GetReason() == ringmodv1.Reason_REASON_UPSTREAM_SLOW:
			problems = append(problems, Sanitize(id)+" did not respond in time")
		case r.GetError() != nil:
			problems = append(problems, Sanitize(id)+" did not respond: "+Sanitize(FormatError(r.GetError())))
		case !r.GetDone():
			problems = append(problems, Sanitize(id)+" did not finish")
		case r.GetTroubled() > 0:
			problems = append(problems, fmt.Sprintf("%s failed to check %s upstream; last error: %s", Sanitize(id),
				textfmt.Number(int(r.GetTroubled()), "version", "versions"), Sanitize(r.GetTrouble())))
		}
	}
	if len(v.nodes) == 0 {
		problems = append(problems, "the cluster has no nodes")
	}
	if !v.json {
		v.print(len(problems) == 0)
	}
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	return nil
}

func (v *auditView) print(complete bool) {
	t := newTable("MODULE", "VERSION", "CHANGE", "CACHED COMMIT", "UPSTREAM COMMIT", "FIRST SEEN", "LAST REQUEST", "REQUESTS", "SOURCE")
	var closed, repoChanges []string
	for _, f := range admin.MergeFindings(v.findings) {
		if f.GetModule().GetVersion() == "" {
			repoChanges = append(repoChanges, fmt.Sprintf("%s %s.", Sanitize(f.GetModule().GetPath()), describeFinding(f)))
			continue
		}
		if f.GetClosedAge() != nil {
			closed = append(closed, fmt.Sprintf("%s@%s matches upstream again, as of %s ago.", Sanitize(f.GetModule().GetPath()), Sanitize(f.GetModule().GetVersion()), Age(f.GetClosedAge())))
			continue
		}
		last := emptyCell
		if f.GetUsedAge() != nil {
			last = Age(f.GetUsedAge()) + " ago"
		}
		t.Row(f.GetModule().GetPath(), f.GetModule().GetVersion(), changeOf(f), shortCommit(f.GetOldCommit()), shortCommit(f.GetNewCommit()),
			Age(f.GetFirstSeenAge())+" ago", last, fmt.Sprintf("%.0f", f.GetUses()), f.GetSource())
	}
	if len(*t) > 1 {
		t.Print(v.out, "")
		fmt.Fprintln(v.out)
	}
	for _, line := range slices.Concat(repoChanges, closed) {
		fmt.Fprintln(v.out, line)
	}
	for _, line := range v.uncachedNotes {
		fmt.Fprintln(v.out, line)
	}
	if v.allUncached && len(*t) == 1 {
		return
	}
	if v.now {
		checked, _ := v.totals()
		fmt.Fprintf(v.out, "Checked %s upstream.\n", textfmt.Number(checked, "version", "versions"))
	}
	if len(*t) > 1 {
		fmt.Fprintf(v.out, "%s upstream. Cached files are still served.\n", textfmt.Number(len(*t)-1, "version has changed", "versions have changed"))
	} else if complete {
		fmt.Fprintln(v.out, "No upstream changes found for cached versions.")
	}
}

func changeOf(f *ringmodv1.AuditFinding) string {
	if f.GetNewCommit() == "" {
		return "deleted"
	}
	return "moved"
}

func shortCommit(hash string) string { return Sanitize(hash[:min(len(hash), 12)]) }
