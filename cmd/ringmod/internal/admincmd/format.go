package admincmd

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/term"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Except in JSON output, text from a member must pass through Sanitize before it is printed.

const emptyCell = "-"

// Table is a list of rows that are printed in aligned columns. The first row is usually the header.
type Table [][]string

func newTable(titles ...string) *Table { return &Table{titles} }

// Row appends a row. It sanitizes the cells and replaces empty ones with "-".
func (t *Table) Row(cells ...string) {
	for i, cell := range cells {
		cells[i] = cmp.Or(Sanitize(cell), emptyCell)
	}
	*t = append(*t, cells)
}

// Compact removes the columns that are empty in every row below the header.
func (t *Table) Compact() *Table {
	for column := range slices.Backward((*t)[0]) {
		if len(*t) > 1 && !slices.ContainsFunc((*t)[1:], func(row []string) bool { return row[column] != emptyCell }) {
			for i, row := range *t {
				(*t)[i] = slices.Delete(row, column, column+1)
			}
		}
	}
	return t
}

// Print writes the table with indent before each line.
func (t *Table) Print(out io.Writer, indent string) {
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, columnGap, ' ', 0)
	for _, row := range *t {
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	_ = w.Flush() // writing to a buffer cannot fail
	for line := range strings.Lines(b.String()) {
		fmt.Fprintf(out, "%s%s\n", indent, strings.TrimRight(line, " \n"))
	}
}

// Sanitize makes untrusted text safe to print on one terminal line.
func Sanitize(text string) string { return textfmt.Line(text, math.MaxInt) }

// Age formats a duration in at most two units, such as 3h12m. It returns "-" for nil.
func Age(d *durationpb.Duration) string {
	if d == nil {
		return emptyCell
	}
	n := int64(max(0, d.AsDuration()) / time.Second)
	switch {
	case n < 60:
		return fmt.Sprintf("%ds", n)
	case n < 3600:
		return formatUnits(n/60, "m", n%60, "s")
	case n < 86400:
		return formatUnits(n/3600, "h", n/60%60, "m")
	default:
		return formatUnits(n/86400, "d", n/3600%24, "h")
	}
}

func formatUnits(large int64, unit string, small int64, smaller string) string {
	if small == 0 {
		return fmt.Sprintf("%d%s", large, unit)
	}
	return fmt.Sprintf("%d%s%d%s", large, unit, small, smaller)
}

func formatRTT(d *durationpb.Duration) string {
	ms := float64(d.AsDuration()) / float64(time.Millisecond)
	switch {
	case d == nil:
		return emptyCell
	case ms < 10:
		return fmt.Sprintf("%.1fms", ms)
	default:
		return fmt.Sprintf("%.0fms", ms)
	}
}

func stateName(s ringmodv1.MemberState) string { return enumName(s.String(), "MEMBER_STATE_") }

func enumName(name, prefix string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, prefix), "_", " "))
}

// JoinSanitized formats untrusted names as "a, b and c", abbreviating a long list.
func JoinSanitized(names []string) string { return textfmt.List(sliceutil.Map(names, Sanitize)) }

// Progress is a terminal line that is redrawn in place. The zero value prints nothing.
type Progress struct {
	out   io.Writer // nil if progress is disabled
	drawn time.Time
}

// Progress returns a progress line on c.ErrOut. It is shown only on a terminal, without --json.
func (c *Client) Progress() Progress {
	if c.JSON || !IsTerminal(c.ErrOut) {
		return Progress{}
	}
	return Progress{out: c.ErrOut}
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Clear erases the line. Call it before printing anything else.
func (p *Progress) Clear() {
	if p.out != nil {
		fmt.Fprint(p.out, "\r\x1b[K")
	}
}

// Printf redraws the progress line with the formatted text.
func (p *Progress) Printf(format string, args ...any) {
	if p.out != nil {
		p.Clear()
		fmt.Fprintf(p.out, format, args...)
		p.drawn = time.Now()
	}
}

// IsShown reports whether progress is enabled.
func (p *Progress) IsShown() bool { return p.out != nil }

// IsDue reports whether progress is enabled and was last drawn more than 100 ms ago.
func (p *Progress) IsDue() bool { return p.out != nil && time.Since(p.drawn) > 100*time.Millisecond }

// Bar returns a progress bar for a completed fraction between 0 and 1.
func Bar(done float64) string {
	const width = 24
	full := int(min(1, done) * width)
	return "[" + strings.Repeat("=", full) + strings.Repeat(" ", width-full) + "]"
}
