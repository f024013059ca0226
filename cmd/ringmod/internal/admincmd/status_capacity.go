package admincmd

import (
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/cluster/capacity"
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
