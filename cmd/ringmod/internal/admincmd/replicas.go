package admincmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Replicas sets the replication factor if req specifies one, and prints the current factor. It
// fails if the requested factor is not in effect.
func (c *Client) Replicas(ctx context.Context, req *ringmodv1.ReplicasRequest) error {
	r, err := invoke(ctx, c, ringmodv1.AdminServiceClient.Replicas, req)
	if err != nil {
		return err
	}
	if err := c.Print(r, func() { showReplicas(c.Out, r) }); err != nil {
		return err
	}
	switch want := req.GetReplicas(); {
	case want == 0 || r.GetReplicas() == want:
		return nil
	case r.GetSetting().GetCount() != want:
		return fmt.Errorf("another command has set the replication factor to %d; run this one again to override it", r.GetSetting().GetCount())
	default:
		fix := "start the nodes that are down"
		if slices.ContainsFunc(r.GetNodes(), func(n *ringmodv1.NodeReplicas) bool { return n.GetUp() && !n.GetAdopted() }) {
			fix = "start the others"
		}
		return fmt.Errorf("the replication factor is still %d; it becomes %d when most nodes have adopted the setting: %s", r.GetReplicas(), want, fix)
	}
}

func showReplicas(out io.Writer, r *ringmodv1.ReplicasResponse) {
	source := "the --replicas of most nodes"
	switch setting := r.GetSetting(); {
	case setting.GetCount() == r.GetReplicas():
		source = "set for the cluster"
	case setting != nil:
		source = fmt.Sprintf("%d is set for the cluster, but too few nodes have adopted it", setting.GetCount())
	}
	fmt.Fprintf(out, "Replication factor: %d (%s)\n", r.GetReplicas(), source)
	table, sizes := newTable("NODE", "REPLICAS", "NOTE"), make(map[string]int)
	for _, n := range r.GetNodes() {
		sizes[n.GetRegion()]++
		note := ""
		switch {
		case r.GetSetting() == nil || n.GetAdopted():
		case !n.GetUp():
			note = "down: adopts the setting when it returns"
		default:
			note = "has not adopted the setting yet"
		}
		if note != "" || n.GetReplicas() != r.GetReplicas() {
			table.Row(n.GetId(), fmt.Sprint(n.GetReplicas()), note)
		}
	}
	for _, region := range slices.Sorted(maps.Keys(sizes)) {
		if size := sizes[region]; size < int(r.GetReplicas()) {
			fmt.Fprintf(out, "Region %s has %s, so it keeps %s.\n", Sanitize(region), textfmt.Number(size, "node", "nodes"), textfmt.Number(size, "replica", "replicas"))
		}
	}
	if len(*table) > 1 {
		fmt.Fprintln(out)
		table.Compact().Print(out, "")
	}
}
