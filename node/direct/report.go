package direct

import (
	"context"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxRepeats limits the repeatedly cloned repositories in a report.
const maxRepeats = 16

// AddTo adds the clones, the problems of Config.Hosts and any problem with git to a node's report.
func (d *Direct) AddTo(_ context.Context, report *ringmodv1.MemberReport) {
	report.Clones, report.CloneBytes = uint32(d.clones.Len()), uint64(d.clones.Size())
	if err := d.checkGit(); err != nil {
		report.GitError = err.Error()
	}
	d.cfg.Hosts.Outcomes().Report(report)
	repeats := d.clones.Repeats()
	for _, r := range repeats[:min(len(repeats), maxRepeats)] {
		report.SourceProblems = append(report.SourceProblems, &ringmodv1.SourceProblem{
			Kind:   ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_REPEATED_CLONES,
			Source: wire.Line(r.URL), Count: uint64(r.Count), Detail: textfmt.Size(uint64(r.Bytes)) + " in total",
		})
	}
}
