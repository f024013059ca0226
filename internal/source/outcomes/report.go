package outcomes

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxReported limits the problems in a member's report.
const maxReported = 64

var wireKinds = map[Kind]ringmodv1.SourceProblemKind{
	Errors:       ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS,
	WrongContent: ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_WRONG_CONTENT,
}

// Report sets the problems of sources in a member's report.
func (t *Table) Report(report *ringmodv1.MemberReport) {
	var merged []Problem // one for each source and kind
	for _, p := range t.Problems() {
		if last := len(merged) - 1; last >= 0 && merged[last].Source == p.Source && merged[last].Kind == p.Kind {
			merged[last] = merge(merged[last], p)
		} else {
			merged = append(merged, p)
		}
	}
	slices.SortStableFunc(merged, func(a, b Problem) int { return b.Last.Compare(a.Last) })
	report.SourceProblems = sliceutil.Map(merged[:min(len(merged), maxReported)], encode)
}

func merge(a, b Problem) Problem {
	if b.Last.After(a.Last) {
		a, b = b, a
	}
	if b.First.Before(a.First) {
		a.First = b.First
	}
	a.Count += b.Count
	return a
}

func encode(p Problem) *ringmodv1.SourceProblem {
	encoded := &ringmodv1.SourceProblem{Source: wire.Line(p.Source), Kind: wireKinds[p.Kind], Count: uint64(p.Count), Age: age(p.First), LastAge: age(p.Last)}
	if p.Err != nil {
		encoded.Detail = wire.Line(p.Err.Text)
	}
	return encoded
}

func age(t time.Time) *durationpb.Duration { return durationpb.New(time.Since(t)) }
