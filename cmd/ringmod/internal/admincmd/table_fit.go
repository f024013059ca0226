package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	columnGap     = 2
	pipeWidth     = 120 // of tables that are not printed to a terminal
	minTableWidth = 80
)

// printFitted prints each part of t after an empty line. width is a result of terminalWidth.
func (t *Table) printFitted(out io.Writer, width int) {
	for _, part := range t.fit(max(cmp.Or(width, pipeWidth), minTableWidth)) {
		fmt.Fprintln(out)
		part.Print(out, "")
	}
}

// fit splits t into tables of at most width characters, each of which begins with the first column of t.
// A column that is too wide for a table of its own is wrapped.
func (t *Table) fit(width int) (parts []*Table) {
	widths := t.columnWidths()
	for from := 1; from < len(widths); {
		to, used := from+1, widths[0]+columnGap+widths[from]
		for to < len(widths) && used+columnGap+widths[to] <= width {
			used += columnGap + widths[to]
			to++
		}
		part := t.columns(from, to)
		if used > width {
			part = part.wrapPair(width)
		}
		if len(*part) > 1 {
			parts = append(parts, part)
		}
		from = to
	}
	return parts
}

func (t *Table) columnWidths() []int {
	widths := make([]int, len((*t)[0]))
	for _, row := range *t {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	return widths
}

// columns returns the first column and those in [from, to). Unless they are adjacent, it omits the rows that are empty in that range.
func (t *Table) columns(from, to int) *Table {
	var part Table
	for _, row := range *t {
		hasContent := slices.ContainsFunc(row[from:to], func(cell string) bool { return cell != "" && cell != emptyCell })
		if from == 1 || hasContent {
			part = append(part, slices.Concat(row[:1], row[from:to]))
		}
	}
	return &part
}

// wrapPair wraps the cells of a table with two columns. The second column gets at least half of width if it needs that.
func (t *Table) wrapPair(width int) *Table {
	widths, room := t.columnWidths(), width-columnGap
	first := min(widths[0], max(room/2, room-widths[1]))
	var wrapped Table
	for _, row := range *t {
		left, right := wrapCell(row[0], first), wrapCell(row[1], room-first)
		lines := max(len(left), len(right))
		left = append(left, make([]string, lines-len(left))...)
		right = append(right, make([]string, lines-len(right))...)
		for i := range lines {
			wrapped = append(wrapped, []string{left[i], right[i]})
		}
	}
	return &wrapped
}

// wrapCell is like textfmt.Wrap, but also breaks the words that are longer than width.
func wrapCell(text string, width int) (lines []string) {
	for _, line := range textfmt.Wrap(text, width) {
		for piece := range slices.Chunk([]rune(line), width) {
			lines = append(lines, string(piece))
		}
	}
	return lines
}

// without returns t without the named columns.
func (t *Table) without(headers ...string) *Table {
	rest := make(Table, len(*t))
	for i, row := range *t {
		for column, cell := range row {
			if !slices.Contains(headers, (*t)[0][column]) {
				rest[i] = append(rest[i], cell)
			}
		}
	}
	return &rest
}
