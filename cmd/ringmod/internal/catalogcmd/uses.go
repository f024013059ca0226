package catalogcmd

import (
	"context"
	"path"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Uses prints the private modules that require a module, and the readers that downloaded it.
func (c *Client) Uses(ctx context.Context, n modname.Name, allVersions bool) error {
	if n.Below || n.Path == "" {
		return settings.Usagef("specify one module; to find its path, use 'ringmod list'")
	}
	if n.Version != "" {
		if err := n.Canonical(); err != nil {
			return settings.Usagef("%w", err)
		}
	}
	s, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	usesOf := func(path string) (*ringmodv1.UsesResponse, error) {
		result := &ringmodv1.UsesResponse{}
		return result, allPages(result, func(token string) (*ringmodv1.UsesResponse, error) {
			return s.uses(ctx, &ringmodv1.UsesRequest{Module: path, Version: n.Version, AllVersions: allVersions, PageSize: pageSize, PageToken: token})
		})
	}
	result, err := usesOf(n.Path)
	for _, parent := range enclosingModules(n) {
		if err != nil || hasUses(result) || result.GetCoverage().GetPartial() {
			break
		}
		if result, err = usesOf(parent); hasUses(result) {
			c.notef("Found no use of a module %s. If it is a package, these are the uses of its module, %s.", n.Path, parent)
			n.Path = parent
		}
	}
	if err != nil {
		return err
	}
	result.NextPageToken = ""
	if err := c.output(result, func() [][]string { return useRows(n.Path, result) }, func() { c.showUses(result) }); err != nil {
		return err
	}
	if !hasUses(result) && !result.GetCoverage().GetPartial() {
		c.notef("Found no use of %s within the limits below. To check the module path, use 'ringmod list --search'.", modname.Name{Path: n.Path, Version: n.Version})
	}
	c.notef("Not included:")
	c.notef("- Builds that use a warm module cache, a vendor directory or another proxy.")
	c.notef("- Downloads of the last few seconds.")
	c.notef("- Requirements of modules that no node has cached, such as most applications.")
	if !allVersions {
		c.notef("- Requirements of older versions of private modules; use --all-versions.")
	}
	if result.GetReadersHidden() {
		c.notef("- Readers, which require a token with the admin grant, and modules that your token cannot read.")
	} else {
		c.notef("- Downloads more than %d days ago.", result.GetRetentionDays())
	}
	return coverage.Check(result.GetCoverage())
}

func hasUses(r *ringmodv1.UsesResponse) bool { return len(r.GetRequirements())+len(r.GetReaders()) > 0 }

// enclosingModules returns the modules that could contain the package n, the longest path first. It stops at a major version.
func enclosingModules(n modname.Name) (paths []string) {
	for dir := n.Path; strings.Contains(dir, "/"); {
		if _, major, _ := module.SplitPathVersion(dir); major != "" {
			break
		}
		if dir = path.Dir(dir); n.Version == "" && module.CheckPath(dir) == nil || module.Check(dir, n.Version) == nil {
			paths = append(paths, dir)
		}
	}
	return paths
}

func useRows(path string, r *ringmodv1.UsesResponse) [][]string {
	rows := [][]string{{"module", "version", "required_by", "required_by_version", "indirect", "replaced_by", "replaces", "reader", "last_day", "purged"}}
	for _, q := range r.GetRequirements() {
		rows = append(rows, []string{
			path, q.GetRequires().GetVersion(), q.GetBy().GetPath(), q.GetBy().GetVersion(), strconv.FormatBool(q.GetIndirect()),
			versionName(q.GetReplacedBy()), versionName(q.GetReplaces()), "", "", "",
		})
	}
	for _, v := range r.GetReaders() {
		rows = append(rows, []string{path, v.GetVersion(), "", "", "", "", "", readerName(v.GetReader()), v.GetReader().GetLastDay(), strconv.FormatBool(v.GetPurged())})
	}
	return rows
}

func (c *Client) showUses(r *ringmodv1.UsesResponse) {
	requirements := &admincmd.Table{{"REQUIRED BY", "REQUIRES", "KIND"}}
	for _, q := range r.GetRequirements() {
		kind := "direct"
		if q.GetIndirect() {
			kind = "indirect"
		}
		if by := q.GetReplacedBy(); by != nil {
			kind += ", replaced by " + versionName(by)
		}
		if old := q.GetReplaces(); old != nil {
			kind += ", replaces " + versionName(old)
		}
		requirements.Row(versionName(q.GetBy()), q.GetRequires().GetVersion(), kind)
	}
	c.printTable(requirements)
	readers := &admincmd.Table{{"READER", "VERSION", "LAST DOWNLOAD"}}
	for _, v := range r.GetReaders() {
		readers.Row(readerName(v.GetReader()), markPurged(v.GetVersion(), v.GetPurged()), v.GetReader().GetLastDay())
	}
	c.printTable(readers)
}

func markPurged(version string, purged bool) string {
	if purged {
		return version + " (purged)"
	}
	return version
}
