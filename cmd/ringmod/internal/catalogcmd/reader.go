package catalogcmd

import (
	"context"
	"strconv"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Downloads prints the versions that a token, person or job has downloaded. args may select modules, as for List.
func (c *Client) Downloads(ctx context.Context, reader string, args []string) error {
	req := &ringmodv1.ListVersionsRequest{}
	catalog.SelectReader(req, reader)
	result, err := c.listVersions(ctx, req, args)
	if err != nil {
		return err
	}
	result.Versions = catalog.KeepReader(result.GetVersions(), reader)
	if err := c.output(result, func() [][]string { return downloadRows(result.GetVersions()) }, func() { c.showDownloads(result.GetVersions()) }); err != nil {
		return err
	}
	if len(result.GetVersions()) == 0 && !result.GetCoverage().GetPartial() {
		c.notef("Found no download by %s within the limits below. To check the name, use 'ringmod token list'.", reader)
	}
	c.notef("Not included:")
	c.notef("- Version lists, go.mod files and pages of the web UI. The gateways' access logs have them.")
	c.notef("- Downloads of the last few seconds, and those more than %d days ago.", usage.RetentionDays)
	return coverage.Check(result.GetCoverage())
}

func downloadRows(versions []*ringmodv1.InventoryVersion) [][]string {
	rows := [][]string{{"module", "version", "private", "reader", "last_day", "purged"}}
	for _, v := range versions {
		for _, r := range v.GetReaders() {
			rows = append(rows, []string{v.GetModule(), v.GetVersion(), strconv.FormatBool(v.GetPrivate()), r.GetName(), r.GetLastDay(), strconv.FormatBool(v.GetPurged())})
		}
	}
	return rows
}

func (c *Client) showDownloads(versions []*ringmodv1.InventoryVersion) {
	t, private := &admincmd.Table{{"MODULE", "VERSION", "KIND", "READER", "LAST DOWNLOAD"}}, 0
	for _, v := range versions {
		kind := "public"
		if v.GetPrivate() || v.GetPublished() {
			kind = "private"
			private++
		}
		for _, r := range v.GetReaders() {
			t.Row(v.GetModule(), markPurged(v.GetVersion(), v.GetPurged()), kind, r.GetName(), r.GetLastDay())
		}
	}
	c.printTable(t)
	if len(versions) > 0 {
		c.notef("%s, %d of them private.", textfmt.Number(len(versions), "version", "versions"), private)
	}
}
