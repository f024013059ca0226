package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Audit tells which versions upstream has moved or removed though they are held. modules are
// those of Modules, none for all; now has upstream asked about them first.
func (c *Client) Audit(ctx context.Context, modules []string, now bool) error {
	v := &auditView{json: c.JSON, now: now, out: c.Out, nodes: map[string]*ringmodv1.AuditResponse{}}
	if now {
		v.progress = c.Progress()
	}
	err := watch(ctx, c, ringmodv1.AdminServiceClient.Audit, &ringmodv1.AuditRequest{Modules: modules, Now: now}, v.show)
	if err == nil && !c.JSON {
		v.unheld, v.nothing, err = c.unheld(ctx, modules)
	}
	if err != nil {
		return err
	}
	return v.end()
}

// Modules reads the names of modules of which all versions are meant; none are all.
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

// unheld says of which modules nothing is held, and whether these are all.
func (c *Client) unheld(ctx context.Context, modules []string) (lines []string, all bool, err error) {
	lines = make([]string, len(modules))
	var none atomic.Int32
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(8)
	for i, text := range modules {
		group.Go(func() error {
			n, err := modname.Parse(text)
			if err != nil {
				return err
			}
			h, err := c.held(ctx, n)
			switch {
			case err != nil:
				return err
			case h == nil:
				lines[i] = fmt.Sprintf("Cannot check whether %s is cached: the queried member runs an older ringmod version.", n)
			case len(h.GetVersions()) == 0:
				lines[i] = notHeld(n, h)
				none.Add(1)
			}
			return nil
		})
	}
	err = group.Wait()
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" }), len(modules) > 0 && int(none.Load()) == len(modules), err
}

// auditView shows an audit to people, or to programs: a line for each message.
type auditView struct {
	json, now bool
	out       io.Writer
	progress  Progress

	nodes    map[string]*ringmodv1.AuditResponse // the last of each
	findings []*ringmodv1.AuditFinding
	unheld   []string // what is said of modules that are not held
	nothing  bool     // these are all that were named
}

func (v *auditView) show(r *ringmodv1.AuditResponse) error {
	v.nodes[r.GetNodeId()] = r
	v.findings = append(v.findings, r.GetFindings()...)
	if v.json {
		return printJSONLine(v.out, r)
	}
	looked, total := v.sum()
	v.progress.Printf("%d of %s checked", looked, Number(total, "version", "versions"))
	return nil
}

func (v *auditView) sum() (looked, total int) {
	for _, r := range v.nodes {
		looked, total = looked+int(r.GetLooked()), total+int(r.GetTotal())
	}
	return looked, total
}

// end prints what was found, and returns an error when not all have answered.
func (v *auditView) end() error {
	v.progress.Clear()
	if !v.json {
		v.print()
	}
	var trouble []string
	for _, id := range slices.Sorted(maps.Keys(v.nodes)) {
		r := v.nodes[id]
		switch {
		case r.GetError().GetReason() == ringmodv1.Reason_REASON_UPSTREAM_SLOW:
			trouble = append(trouble, Words(id)+" did not respond in time")
		case r.GetError() != nil:
			trouble = append(trouble, Words(id)+" did not respond: "+Words(Failure(r.GetError())))
		case !r.GetDone():
			trouble = append(trouble, Words(id)+" did not finish")
		case r.GetTroubled() > 0:
			trouble = append(trouble, fmt.Sprintf("%s failed to check %s upstream; last error: %s", Words(id),
				Number(int(r.GetTroubled()), "version", "versions"), Words(r.GetTrouble())))
		}
	}
	if len(v.nodes) == 0 {
		trouble = append(trouble, "the cluster has no nodes")
	}
	if len(trouble) > 0 {
		return errors.New(strings.Join(trouble, "; "))
	}
	return nil
}

// print shows the findings that are open in a table, then the others.
func (v *auditView) print() {
	t := newTable("MODULE", "VERSION", "CHANGE", "CACHED COMMIT", "UPSTREAM COMMIT", "FIRST SEEN", "LAST REQUEST", "REQUESTS", "SOURCE")
	var closed, places []string
	for _, f := range admin.MergeFindings(v.findings) {
		if f.GetModule().GetVersion() == "" {
			places = append(places, fmt.Sprintf("%s %s.", Words(f.GetModule().GetPath()), changedTo(f)))
			continue
		}
		if f.GetClosedAge() != nil {
			closed = append(closed, fmt.Sprintf("%s@%s matches upstream again, as of %s ago.", Words(f.GetModule().GetPath()), Words(f.GetModule().GetVersion()), Age(f.GetClosedAge())))
			continue
		}
		last := none
		if f.GetUsedAge() != nil {
			last = Age(f.GetUsedAge()) + " ago"
		}
		t.Row(f.GetModule().GetPath(), f.GetModule().GetVersion(), changeOf(f), commit(f.GetOldCommit()), commit(f.GetNewCommit()),
			Age(f.GetFirstSeenAge())+" ago", last, fmt.Sprintf("%.0f", f.GetUses()), f.GetSource())
	}
	if len(*t) > 1 {
		t.Print(v.out, "")
		fmt.Fprintln(v.out)
	}
	for _, line := range slices.Concat(places, closed) {
		fmt.Fprintln(v.out, line)
	}
	for _, line := range v.unheld {
		fmt.Fprintln(v.out, line)
	}
	if v.nothing && len(*t) == 1 {
		return
	}
	if v.now {
		looked, _ := v.sum()
		fmt.Fprintf(v.out, "Checked %s upstream. ", Number(looked, "version", "versions"))
	}
	if len(*t) == 1 {
		fmt.Fprintln(v.out, "No upstream changes found for cached versions.")
		return
	}
	fmt.Fprintf(v.out, "%s upstream. The cached versions are still served.\n", Number(len(*t)-1, "version has changed", "versions have changed"))
}

func changeOf(f *ringmodv1.AuditFinding) string {
	if f.GetNewCommit() == "" {
		return "deleted"
	}
	return "moved"
}

// commit is enough of a commit's name to find it by.
func commit(hash string) string { return Words(hash[:min(len(hash), 12)]) }
