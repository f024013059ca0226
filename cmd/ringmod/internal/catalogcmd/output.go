package catalogcmd

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// output prints a result in the selected format. rows returns the CSV header and records.
func (c *Client) output(result proto.Message, rows func() [][]string, show func()) error {
	if !c.CSV {
		return c.Print(result, show)
	}
	all := rows()
	for _, row := range all {
		for i, text := range row {
			row[i] = csvCell(text)
		}
	}
	return csv.NewWriter(c.Out).WriteAll(all)
}

// csvCell removes control characters and keeps spreadsheets from evaluating text as a formula.
// Some locales split rows at semicolons, so the text after each one is treated as a cell too.
func csvCell(text string) string {
	parts := strings.Split(admincmd.Sanitize(text), ";")
	for i, part := range parts {
		if strings.IndexAny(strings.TrimLeft(part, ` "`), "=+-@＝＋－＠") == 0 {
			parts[i] = "'" + part
		}
	}
	return strings.Join(parts, ";")
}

// notef prints a line that explains a result: after the table, or on standard error with --json and --csv.
func (c *Client) notef(format string, args ...any) {
	out := c.Out
	if c.JSON || c.CSV {
		out = c.ErrOut
	}
	fmt.Fprintln(out, admincmd.Sanitize(fmt.Sprintf(format, args...)))
}

// printTable prints a table and an empty line, unless the table has only a header.
func (c *Client) printTable(t *admincmd.Table) {
	if len(*t) > 1 {
		t.Print(c.Out, "")
		fmt.Fprintln(c.Out)
	}
}

// formatTime formats t in UTC, and returns "" if it is absent.
func formatTime(t *timestamppb.Timestamp, layout string) string {
	if t == nil {
		return ""
	}
	return t.AsTime().Format(layout)
}

func day(t *timestamppb.Timestamp) string { return formatTime(t, time.DateOnly) }

func instant(t *timestamppb.Timestamp) string { return formatTime(t, time.RFC3339) }

func readerName(r *ringmodv1.Reader) string {
	return cmp.Or(r.GetName(), "(anonymous)")
}

func versionName(m *ringmodv1.ModuleVersion) string {
	return module.Version{Path: m.GetPath(), Version: m.GetVersion()}.String()
}
