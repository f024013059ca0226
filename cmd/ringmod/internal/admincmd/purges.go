package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Purges lists the cluster's purges. If args names a module, it lists only those that overlap it.
func (c *Client) Purges(ctx context.Context, args []string) error {
	var filter modname.Name
	if len(args) > 0 {
		var err error
		if filter, err = OneModule("purge --list [MODULE]", args); err != nil {
			return err
		}
	}
	all := &ringmodv1.PurgesResponse{}
	err := watch(ctx, c, ringmodv1.AdminServiceClient.Purges, &ringmodv1.PurgesRequest{}, func(r *ringmodv1.PurgesResponse) error {
		all.Purges, all.Coverage = append(all.Purges, r.GetPurges()...), r.GetCoverage()
		return nil
	})
	if err != nil {
		return err
	}
	all.Purges = slices.DeleteFunc(all.GetPurges(), func(p *ringmodv1.PurgeRecord) bool { return !overlaps(p.GetName(), filter) })
	return cmp.Or(c.Print(all, func() { printPurges(c.Out, filter, all.GetPurges()) }), coverage.Check(all.GetCoverage()))
}

// overlaps reports whether a purge may cover any part of n. The zero Name overlaps every purge.
func overlaps(purged string, n modname.Name) bool {
	p, err := modname.Parse(purged)
	if n.Path == "" || err != nil {
		return true // never hide a purge because its name cannot be parsed
	}
	within := func(path string, parent modname.Name) bool {
		return path == parent.Path || parent.Below && strings.HasPrefix(path, parent.Path+"/")
	}
	return (within(n.Path, p) || within(p.Path, n)) && (p.Version == "" || n.Version == "" || p.Version == n.Version)
}

func printPurges(out io.Writer, filter modname.Name, all []*ringmodv1.PurgeRecord) {
	t := newTable("NAME", "STATE", "ISSUED", "OPERATOR", "REASON")
	active, lifted, expired := 0, 0, 0
	for _, p := range all {
		state := "active"
		switch {
		case p.GetLifted():
			state = "LIFTED"
			lifted++
		case p.GetLeft() == nil:
			expired++
			continue
		case p.GetPermanent():
			active++
		default:
			state = "expires in " + Age(p.GetLeft())
			active++
		}
		if p.GetServesGoMod() {
			state += ", go.mod served"
		}
		if p.GetOnlyGateways() {
			state += ", ONLY ON GATEWAYS"
		}
		operator := p.GetOperator()
		if p.GetPurgedBy() != "" {
			operator = cmp.Or(operator, "unknown") + "; purged by " + p.GetPurgedBy()
		}
		t.Row(p.GetName(), state, Age(p.GetAge())+" ago", operator, p.GetText())
	}
	if len(*t) > 1 {
		t.Print(out, "")
		fmt.Fprintln(out)
	}
	scope := ""
	if filter.Path != "" {
		scope = " for " + filter.String()
	}
	line := textfmt.Number(active, "active purge", "active purges") + scope
	if lifted > 0 {
		line += fmt.Sprintf(", %d lifted in the last 30 days", lifted)
	}
	if expired > 0 {
		line += fmt.Sprintf(", %d expired (see --json)", expired)
	}
	fmt.Fprintln(out, line+".")
}
