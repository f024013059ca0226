// Package coverage keeps the result of a query together with the sources that it could not consult,
// so that a caller cannot mistake "unknown" for "none".
package coverage

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Response is a message that states its own coverage.
type Response interface{ GetCoverage() *ringmodv1.Coverage }

// Result is a response that may be partial. To read it, a caller must accept its coverage.
type Result[T Response] struct{ resp T }

// Of returns the result that contains resp.
func Of[T Response](resp T) Result[T] { return Result[T]{resp} }

// Partial returns the response and its coverage, which the caller must report along with it.
func (r Result[T]) Partial() (T, *ringmodv1.Coverage) { return r.resp, r.resp.GetCoverage() }

// ErrPartial is the error for a result to which a source did not contribute.
var ErrPartial = errors.New("the result is partial")

// Check returns an error that wraps [ErrPartial] and names the gaps if c is partial.
func Check(c *ringmodv1.Coverage) error {
	if c.GetPartial() {
		return fmt.Errorf("%w: %s", ErrPartial, Describe(c))
	}
	return nil
}

// New returns the coverage of a result with the given gaps.
func New(gaps ...*ringmodv1.Gap) *ringmodv1.Coverage {
	gaps = slices.SortedFunc(slices.Values(gaps), compare)
	gaps = slices.CompactFunc(gaps, func(a, b *ringmodv1.Gap) bool { return compare(a, b) == 0 })
	return &ringmodv1.Coverage{Partial: len(gaps) > 0, Gaps: gaps}
}

// ForViewer is like [New]. Unless admin is set, the result reveals neither the IDs nor the number of
// members, and no details.
func ForViewer(admin bool, gaps ...*ringmodv1.Gap) *ringmodv1.Coverage {
	if admin {
		return New(gaps...)
	}
	redacted := sliceutil.Map(gaps, func(g *ringmodv1.Gap) *ringmodv1.Gap { return &ringmodv1.Gap{Reason: g.GetReason()} })
	return New(redacted...)
}

// DropDetails removes the details from c, which may be nil. They can quote errors that name any module.
func DropDetails(c *ringmodv1.Coverage) {
	if c == nil {
		return
	}
	for _, g := range c.GetGaps() {
		g.Detail = ""
	}
	c.Gaps = New(c.GetGaps()...).GetGaps()
}

// Merge adds the gaps of part, which may be nil, to into.
func Merge(into, part *ringmodv1.Coverage) {
	into.Gaps = New(slices.Concat(into.GetGaps(), part.GetGaps())...).GetGaps()
	into.Partial = into.GetPartial() || part.GetPartial()
}

func compare(a, b *ringmodv1.Gap) int {
	return cmp.Or(cmp.Compare(a.GetReason(), b.GetReason()), strings.Compare(a.GetMember(), b.GetMember()), strings.Compare(a.GetDetail(), b.GetDetail()))
}
