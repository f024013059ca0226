package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Changes prints the newest changes that match req, or all if limit is 0. It then fails if a node may have others.
func (c *Client) Changes(ctx context.Context, req *ringmodv1.ListChangesRequest, limit uint32) error {
	all := &ringmodv1.ListChangesResponse{Coverage: coverage.New()}
	for more := true; more; {
		if limit > 0 {
			req.PageSize = limit - uint32(len(all.GetChanges()))
		}
		r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.ListChangesResponse, error) {
			return ringmodv1.NewChangeServiceClient(conn).ListChanges(ctx, req)
		})
		if err != nil {
			return err
		}
		all.Changes = append(all.Changes, r.GetChanges()...)
		all.NextPageToken, all.Dropped, all.Damaged = r.GetNextPageToken(), r.GetDropped(), r.GetDamaged()
		coverage.Merge(all.GetCoverage(), r.GetCoverage())
		req.PageToken = r.GetNextPageToken()
		more = req.GetPageToken() != "" && (limit == 0 || len(all.GetChanges()) < int(limit))
	}
	return cmp.Or(c.Print(all, func() { printChanges(c.Out, all) }), coverage.Check(all.GetCoverage()))
}

func printChanges(out io.Writer, r *ringmodv1.ListChangesResponse) {
	const shownItems = 5
	t := newTable("TIME (UTC)", "KIND", "BY", "CHANGE")
	for _, c := range r.GetChanges() {
		parts := []string{c.GetSubject(), changelog.Describe(c, shownItems)}
		text := strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
		if c.GetReason() != "" {
			text += "; reason: " + c.GetReason()
		}
		t.Row(changelog.When(c.GetTime()), c.GetKind(), changelog.Who(c.GetActor()), text)
	}
	if len(r.GetChanges()) == 0 {
		fmt.Fprintln(out, "No recorded changes match.")
	} else {
		t.Print(out, "")
	}
	if r.GetNextPageToken() != "" {
		fmt.Fprintln(out, "There are older changes. Use --limit 0 to list all.")
	}
	for _, sentence := range changelog.Losses(r) {
		fmt.Fprintln(out, sentence)
	}
}
