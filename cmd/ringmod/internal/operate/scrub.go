package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Scrub has nodes check what they hold and get again what is bad, and shows what comes of it.
// Its error says what could not be repaired and which nodes did not finish.
func (c *Client) Scrub(ctx context.Context, req *ringmodv1.ScrubRequest) error {
	v := &scrubView{json: c.JSON, out: c.Out, progress: c.Progress(), nodes: map[string]*ringmodv1.ScrubResponse{}}
	if err := watch(ctx, c, ringmodv1.AdminServiceClient.Scrub, req, v.show); err != nil {
		return err
	}
	return v.end()
}

// scrubView shows a scrub to people, or to programs: a line for each message.
type scrubView struct {
	json     bool
	out      io.Writer
	progress Progress

	nodes           map[string]*ringmodv1.ScrubResponse // the last of each
	found, repaired int
}

func (v *scrubView) show(r *ringmodv1.ScrubResponse) error {
	v.nodes[r.GetNodeId()] = r
	v.found += len(r.GetFindings())
	for _, f := range r.GetFindings() {
		if f.GetRepaired() {
			v.repaired++
		}
	}
	if v.json {
		return printJSONLine(v.out, r)
	}
	v.progress.Clear()
	for _, f := range r.GetFindings() {
		end := "NOT repaired"
		if f.GetRepaired() {
			end = "repaired"
		}
		fmt.Fprintf(v.out, "%s: %s: %s: %s\n", Words(r.GetNodeId()), Words(f.GetTarget()), end, Words(f.GetText()))
	}
	v.bar()
	return nil
}

func (v *scrubView) bar() {
	var checked, total, objects, ofObjects uint64
	over := 0
	for _, r := range v.nodes {
		checked, total = checked+r.GetBytesChecked(), total+r.GetBytesTotal()
		objects, ofObjects = objects+r.GetObjectsChecked(), ofObjects+r.GetObjectsTotal()
		if r.GetDone() {
			over++
		}
	}
	part := 1.0
	if total > 0 {
		part = min(1, float64(checked)/float64(total))
	}
	v.progress.Printf("%s %3.0f%%  %s of %s  %d of %s  %s corrupt  %d of %s done", Bar(part), 100*part, Size(checked), Size(total),
		objects, Number(int(ofObjects), "object", "objects"), Number(v.found, "copy", "copies"), over, Number(len(v.nodes), "node", "nodes"))
}

// end prints the sum, and returns an error when not all is well.
func (v *scrubView) end() error {
	v.progress.Clear()
	var trouble []string
	if open := v.found - v.repaired; open > 0 {
		trouble = append(trouble, Number(open, "corrupt copy was not repaired", "corrupt copies were not repaired"))
	}
	t := newTable("NODE", "CHECKED", "TOTAL", "BYTES")
	for _, id := range slices.Sorted(maps.Keys(v.nodes)) {
		r := v.nodes[id]
		t.Row(id, fmt.Sprint(r.GetObjectsChecked()), Number(int(r.GetObjectsTotal()), "object", "objects"), Size(r.GetBytesChecked()))
		switch {
		case r.GetError() != nil:
			trouble = append(trouble, Words(id)+" did not finish: "+Words(Failure(r.GetError())))
		case !r.GetDone():
			trouble = append(trouble, Words(id)+" did not finish")
		}
	}
	if len(v.nodes) == 0 {
		trouble = append(trouble, "no node is up")
	}
	if !v.json {
		t.Print(v.out, "")
		fmt.Fprintf(v.out, "%s found, %d repaired.\n", Number(v.found, "corrupt copy", "corrupt copies"), v.repaired)
	}
	if len(trouble) > 0 {
		return errors.New(strings.Join(trouble, "; "))
	}
	return nil
}
