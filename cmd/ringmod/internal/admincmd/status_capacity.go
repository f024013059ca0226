package admincmd

import (
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func capacityTable(r *ringmodv1.StatusResponse) *Table {
	t := &Table{{"CAPACITY", "WORKING SET", "GROWTH/WEEK", "FITS", "WITH A NODE LOST", "OUTLOOK"}}
	for _, row := range capacity.Rows(r, textfmt.Size) {
		t.Row(row.Region, row.Used, row.Growth, row.Fits, row.FitsAfterLoss, row.Outlook)
	}
	return t
}

func printTraffic(out io.Writer, t *ringmodv1.Traffic, width int) {
	if len(t.GetDays()) == 0 {
		return
	}
	sum, period := capacity.TotalTraffic(t), "Today"
	if n := len(t.GetDays()); n > 1 {
		period = fmt.Sprintf("In %d days", n)
	}
	text := fmt.Sprintf("%s: %s served, %s from upstream, %s saved", period,
		textfmt.Size(sum.GetServedBytes()), textfmt.Size(sum.GetUpstreamBytes()), textfmt.Size(capacity.Saved(sum)))
	if n := sum.GetOtherRegionBytes(); n > 0 {
		text += ", " + textfmt.Size(n) + " between regions"
	}
	if len(sum.GetMissing()) > 0 {
		text += ". These totals may lack " + textfmt.List(sum.GetMissing())
	}
	printLabeled(out, fmt.Sprintf("%-*s", verdictColumn, "traffic"), width, text+".")
}

// describeUsage says how the cluster has helped in the last 30 days. err is the error of the request for u.
func describeUsage(t *ringmodv1.Traffic, u *ringmodv1.UsageResponse, err error) string {
	text := "In the last 30 days, no traffic was recorded. "
	if share := capacity.CacheShare(capacity.TotalTraffic(t)); share != "" {
		text = "In the last 30 days, " + share + " of the bytes came from the cache. "
	}
	if err != nil {
		return text + "The readers and versions could not be counted: " + err.Error() + "."
	}
	text += textfmt.Number(int(u.GetReaders()), "named reader", "named readers") + " downloaded modules. "
	if n := int(u.GetGoneVersions()); n > 0 {
		text += textfmt.Number(n, "version in use is gone from its source", "versions in use are gone from their source") + "; see 'ringmod audit'."
	} else {
		text += "The audit has found no version in use gone from its source."
	}
	if u.GetCoverage().GetPartial() {
		text += " These counts may be too low: " + coverage.Describe(u.GetCoverage()) + "."
	}
	return text
}
