package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Scrub makes nodes verify their stored files and repair corrupt ones, and prints the results. It
// returns an error if a copy was not repaired or a node did not finish.
func (c *Client) Scrub(ctx context.Context, req *ringmodv1.ScrubRequest) error {
	v := &scrubView{json: c.JSON, out: c.Out, progress: c.Progress(), nodes: map[string]*ringmodv1.ScrubResponse{}}
	if err := watch(ctx, c, ringmodv1.AdminServiceClient.Scrub, req, v.show); err != nil {
		return err
	}
	return v.finish()
}

type scrubView struct {
	json     bool
	out      io.Writer
	progress Progress

	nodes           map[string]*ringmodv1.ScrubResponse // latest response of each node
	found, repaired int
}

func (v *scrubView) show(r *ringmodv1.ScrubResponse) error {
	v.nodes[r.GetNodeId()] = r
	v.found += len(r.GetFindings())
	v.repaired += sliceutil.Count(r.GetFindings(), (*ringmodv1.ScrubFinding).GetRepaired)
	if v.json {
		return printJSONLine(v.out, r)
	}
	v.progress.Clear()
	for _, f := range r.GetFindings() {
		outcome := "NOT repaired"
		if f.GetRepaired() {
			outcome = "repaired"
		}
		fmt.Fprintf(v.out, "%s: %s: %s: %s\n", Sanitize(r.GetNodeId()), Sanitize(f.GetTarget()), outcome, Sanitize(f.GetText()))
	}
	v.drawProgress()
	return nil
}

func (v *scrubView) drawProgress() {
	var checked, total, objects, totalObjects uint64
	nodesDone := 0
	for _, r := range v.nodes {
		checked, total = checked+r.GetBytesChecked(), total+r.GetBytesTotal()
		objects, totalObjects = objects+r.GetObjectsChecked(), totalObjects+r.GetObjectsTotal()
		if r.GetDone() {
			nodesDone++
		}
	}
	fraction := 1.0
	if total > 0 {
		fraction = min(1, float64(checked)/float64(total))
	}
	v.progress.Printf("%s %3.0f%%  %s of %s  %d of %s  %s corrupt  %d of %s done", Bar(fraction), 100*fraction, textfmt.Size(checked), textfmt.Size(total),
		objects, textfmt.Number(int(totalObjects), "object", "objects"), textfmt.Number(v.found, "copy", "copies"), nodesDone, textfmt.Number(len(v.nodes), "node", "nodes"))
}

func (v *scrubView) finish() error {
	v.progress.Clear()
	var problems []string
	if unrepaired := v.found - v.repaired; unrepaired > 0 {
		problems = append(problems, textfmt.Number(unrepaired, "corrupt copy was not repaired", "corrupt copies were not repaired"))
	}
	t := newTable("NODE", "CHECKED", "TOTAL", "BYTES")
	for _, id := range slices.Sorted(maps.Keys(v.nodes)) {
		r := v.nodes[id]
		t.Row(id, fmt.Sprint(r.GetObjectsChecked()), textfmt.Number(int(r.GetObjectsTotal()), "object", "objects"), textfmt.Size(r.GetBytesChecked()))
		switch {
		case r.GetError() != nil:
			problems = append(problems, Sanitize(id)+" did not finish: "+Sanitize(FormatError(r.GetError())))
		case !r.GetDone():
			problems = append(problems, Sanitize(id)+" did not finish")
		}
	}
	if len(v.nodes) == 0 {
		problems = append(problems, "no node is up")
	}
	if !v.json {
		t.Print(v.out, "")
		fmt.Fprintf(v.out, "%s found, %d repaired.\n", textfmt.Number(v.found, "corrupt copy", "corrupt copies"), v.repaired)
	}
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	return nil
}
