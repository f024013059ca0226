package catalogcmd

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// ListOptions are the filters of the list command.
type ListOptions struct {
	Search string
	InUse  bool
}

// List prints the versions that match a pattern or MODULE@VERSION, or all versions without args.
func (c *Client) List(ctx context.Context, args []string, o ListOptions) error {
	req := &ringmodv1.ListVersionsRequest{Search: o.Search, InUse: o.InUse, Licenses: true}
	result, err := c.listVersions(ctx, req, args)
	if err != nil {
		return err
	}
	versions := result.GetVersions()
	if err := c.output(result, func() [][]string { return versionRows(versions) }, func() { c.showVersions(versions) }); err != nil {
		return err
	}
	if len(versions) == 0 && req.GetPattern() != "" {
		c.notef("A pattern matches whole path elements from the start. To match any part of a path, use --search.")
	}
	if slices.ContainsFunc(versions, func(v *ringmodv1.InventoryVersion) bool { return v.GetLicenses().GetStatus() == licensescan.Pending }) {
		c.notef("The nodes are detecting the pending licenses now. Repeat the command to see them.")
	}
	return coverage.Check(result.GetCoverage())
}

// listVersions adds the selector in args, if any, to req, and returns all pages of the result.
func (c *Client) listVersions(ctx context.Context, req *ringmodv1.ListVersionsRequest, args []string) (*ringmodv1.ListVersionsResponse, error) {
	req.PageSize = pageSize
	if len(args) > 0 {
		pattern, version, err := parseSelector(args[0])
		if err != nil {
			return nil, err
		}
		req.Pattern = pattern
		if version != nil {
			req.Modules, req.Version = []string{version.GetPath()}, version.GetVersion()
		}
	}
	s, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer s.close()
	result := &ringmodv1.ListVersionsResponse{}
	if err := allPages(result, func(token string) (*ringmodv1.ListVersionsResponse, error) {
		req.PageToken = token
		return s.versions(ctx, req)
	}); err != nil {
		return nil, err
	}
	result.NextPageToken = ""
	return result, nil
}

// parseSelector parses either module patterns or MODULE@VERSION.
func parseSelector(arg string) (pattern string, version *ringmodv1.ModuleVersion, err error) {
	if strings.Contains(arg, "@") {
		n, err := modname.Parse(arg)
		if err == nil && n.Version == "" { // a clone URL
			return n.Path, nil, nil
		}
		if err == nil {
			err = n.Canonical()
		}
		if err != nil {
			return "", nil, settings.Usagef("%w", err)
		}
		return "", &ringmodv1.ModuleVersion{Path: n.Path, Version: n.Version}, nil
	}
	if pattern, err = patterns.Parse(arg); err != nil {
		return "", nil, settings.Usagef("%w", err)
	}
	if pattern == "" {
		return "", nil, settings.Usagef("the argument is empty: omit it to select all modules")
	}
	return pattern, nil, nil
}

func versionRows(versions []*ringmodv1.InventoryVersion) [][]string {
	rows := [][]string{{"module", "version", "size", "first_seen", "last_used", "replicas", "cached", "archived", "published", "private", "in_use", "licenses"}}
	for _, v := range versions {
		rows = append(rows, slices.Concat([]string{
			v.GetModule(), v.GetVersion(), strconv.FormatUint(uint64(v.GetSize()), 10), instant(v.GetFirstSeen()), instant(v.GetLastUsed()), strconv.Itoa(int(v.GetReplicas())),
		}, sliceutil.Map([]bool{v.GetCached(), v.GetArchived(), v.GetPublished(), v.GetPrivate(), v.GetInUse()}, strconv.FormatBool),
			[]string{strings.Join(licensescan.Summary(v.GetLicenses()), " ")}))
	}
	return rows
}

func (c *Client) showVersions(versions []*ringmodv1.InventoryVersion) {
	t := &admincmd.Table{{"MODULE", "VERSION", "SIZE", "FIRST SEEN", "LAST USED", "REPLICAS", "STATE", "LICENSE"}}
	modules := map[string]bool{}
	for _, v := range versions {
		size := ""
		if v.GetSize() > 0 {
			size = textfmt.Size(uint64(v.GetSize()))
		}
		var state []string
		for i, set := range []bool{v.GetCached(), v.GetArchived(), v.GetPublished(), v.GetInUse()} {
			if set {
				state = append(state, [...]string{"cached", "archived", "published", "in use"}[i])
			}
		}
		t.Row(v.GetModule(), v.GetVersion(), size, day(v.GetFirstSeen()), day(v.GetLastUsed()), strconv.Itoa(int(v.GetReplicas())), strings.Join(state, ", "),
			strings.Join(licensescan.Summary(v.GetLicenses()), ", "))
		modules[v.GetModule()] = true
	}
	c.printTable(t)
	c.notef("%s of %s.", textfmt.Number(len(versions), "version", "versions"), textfmt.Number(len(modules), "module", "modules"))
}
