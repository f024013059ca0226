package admincmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Drain decommissions a node and shows its progress until it has left. streamTimeout is how long
// active downloads may continue after the handover. It fails unless the node confirms that its data
// is fully replicated, which a node that had already left cannot do.
func (c *Client) Drain(ctx context.Context, node string, streamTimeout time.Duration) error {
	v := &drainView{json: c.JSON, out: c.Out, progress: c.Progress(), node: node}
	defer v.progress.Clear()
	req := &ringmodv1.DrainRequest{NodeId: node, StreamTimeout: durationpb.New(streamTimeout)}
	err := watch(ctx, c, ringmodv1.AdminServiceClient.Drain, req, v.show)
	if err == nil && !v.left {
		err = fmt.Errorf("%s stopped reporting progress before %s left; see 'ringmod status'", c.Addr, node)
	}
	if err == nil && v.declined > 0 {
		err = fmt.Errorf("other nodes declined %s of %s, probably for lack of space: keep its data directory, and add disk space and import its objects directory if you need them",
			textfmt.Number(int(v.declined), "object", "objects"), node)
	}
	if err == nil && !v.replicated {
		err = fmt.Errorf("%s did not confirm that all its data is on other nodes: keep its data directory, unless an earlier drain said that you can delete it", node)
	}
	return err
}

// Forget removes nodes and gateways that will not come back, and stops at the first failure. With force, it also
// removes those that are up. If any name is unknown, it removes none.
func (c *Client) Forget(ctx context.Context, nodes []string, force bool) error {
	if len(nodes) > 1 {
		if err := c.checkMembers(ctx, nodes); err != nil {
			return err
		}
	}
	onlySeeds := true
	var others []string // not gateways
	for _, node := range nodes {
		req := &ringmodv1.SetStateRequest{MemberId: node, State: ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN, Force: force}
		r, err := invoke(ctx, c, ringmodv1.AdminServiceClient.SetState, req)
		if err == nil {
			err = c.Print(r, func() { fmt.Fprintf(c.Out, "%s was removed from the cluster.\n", Sanitize(r.GetMember().GetId())) })
		}
		if err != nil {
			return err
		}
		if r.GetMember().GetRole() != ringmodv1.Role_ROLE_GATEWAY {
			others = append(others, node)
			onlySeeds = onlySeeds && r.GetSeed()
		}
	}
	if c.JSON || len(others) == 0 {
		return nil
	}
	if !onlySeeds {
		fmt.Fprintln(c.Out, "Any remaining nodes of the same region start re-replicating within seconds; see 'ringmod status'.")
		fmt.Fprintln(c.Out, "Modules and --private patterns that only a removed node had are gone: import or set them again.")
	}
	fmt.Fprintln(c.Out, seedAdvice(others...))
	return nil
}

// AcceptLostDownloads stops queries from reporting the download records that have been lost so far.
func (c *Client) AcceptLostDownloads(ctx context.Context) error {
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.AcceptLostDownloadsResponse, error) {
		return ringmodv1.NewUsageServiceClient(conn).AcceptLostDownloads(ctx, &ringmodv1.AcceptLostDownloadsRequest{})
	})
	if err != nil {
		return err
	}
	return c.Print(r, func() {
		fmt.Fprintln(c.Out, "Download records that were lost until now no longer make results partial.")
	})
}

// AcceptLostCopies stops the status from reporting the partitions that have lost all replicas so far.
func (c *Client) AcceptLostCopies(ctx context.Context) error {
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.AcceptLostCopiesResponse, error) {
		return ringmodv1.NewPlacementServiceClient(conn).AcceptLostCopies(ctx, &ringmodv1.AcceptLostCopiesRequest{})
	})
	if err != nil {
		return err
	}
	return c.Print(r, func() {
		for _, region := range r.GetRegions() {
			fmt.Fprintf(c.Out, "The loss of modules in region %s is no longer reported.\n", Sanitize(region))
		}
		if len(r.GetRegions()) == 0 {
			fmt.Fprintln(c.Out, "No loss of modules is known.")
		}
	})
}

func (c *Client) checkMembers(ctx context.Context, ids []string) error {
	r, err := c.status(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		isListed := slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool { return m.GetMember().GetId() == id || missesSeed(m, id) })
		isGateway := slices.ContainsFunc(presence.ForgettableGateways(r), func(g *ringmodv1.GatewayRun) bool { return g.GetId() == id })
		isRemoved := slices.ContainsFunc(presence.RemovedMembers(r), func(m *ringmodv1.RemovedMember) bool { return m.GetId() == id })
		isMissing := slices.Contains(presence.MissingGateways(r), id)
		if !isListed && !isGateway && !isRemoved && !isMissing {
			return fmt.Errorf("unknown member %q: no member was removed; see 'ringmod status' for the IDs", id)
		}
	}
	return nil
}

// missesSeed reports whether name is the host or the address of one of m's missing seeds.
func missesSeed(m *ringmodv1.MemberStatus, name string) bool {
	return slices.ContainsFunc(m.GetReport().GetMissingSeeds(), func(seed string) bool { return seed == name || settings.Host(seed) == name })
}

func seedAdvice(nodes ...string) string {
	return "Remove " + Sanitize(strings.Join(nodes, ", ")) + " from any --join and --view-from lists of the other members."
}

// drainView prints a drain's progress. On a terminal, text output is updated in place.
type drainView struct {
	json     bool
	out      io.Writer
	progress Progress
	node     string
	last     string
	left     bool
	declined uint64

	replicated bool // the node confirmed that other nodes have all its data
}

func (v *drainView) show(r *ringmodv1.DrainResponse) error {
	v.left = v.left || r.GetState() == ringmodv1.MemberState_MEMBER_STATE_LEFT
	v.declined, v.replicated = r.GetObjectsDeclined(), r.GetReplicated()
	if v.json {
		return printJSONLine(v.out, r)
	}
	text := v.text(r)
	var err error
	switch {
	case v.progress.out != nil && !v.left:
		v.progress.Printf("%s", text)
	case text != v.last:
		v.progress.Clear()
		_, err = fmt.Fprintln(v.out, text)
	}
	v.last = text
	return err
}

func (v *drainView) text(r *ringmodv1.DrainResponse) string {
	node, streams := Sanitize(v.node), ""
	if n := r.GetStreamsLeft(); n > 0 {
		streams = ", " + textfmt.Number(int(n), "active download", "active downloads")
	}
	switch {
	case v.left && r.GetObjectsLost() > 0:
		return fmt.Sprintf("%s has left without handing off %s that it could not repair. Its log names the corrupt files; restore them from a backup if you need them.\n%s",
			node, textfmt.Number(int(r.GetObjectsLost()), "object", "objects"), seedAdvice(v.node))
	case v.left && v.declined > 0:
		return node + " has left, but some of its data is not fully replicated.\n" + seedAdvice(v.node)
	case v.left && !r.GetReplicated():
		return node + " had already left, so it cannot confirm that its data is fully replicated.\n" +
			"Keep its data directory if it may have modules that neither upstream nor an archive has.\n" + seedAdvice(v.node)
	case v.left:
		return node + " has left and all its data is on other nodes. You can delete its data directory.\n" + seedAdvice(v.node)
	case r.GetWaiting() != "":
		return node + " is waiting: " + Sanitize(r.GetWaiting())
	case v.declined > 0:
		return fmt.Sprintf("%s is leaving: other nodes declined %s%s", node, textfmt.Number(int(v.declined), "object", "objects"), streams)
	case !r.GetCounted():
		return node + " is leaving: counting objects to hand off" + streams
	case r.GetObjectsLeft() > 0:
		if left := r.GetTimeLeft(); left != nil {
			streams = ", about " + textfmt.Duration(left.AsDuration()) + " left" + streams
		}
		return fmt.Sprintf("%s is leaving: %s (%s) to hand off%s", node, textfmt.Number(int(r.GetObjectsLeft()), "object", "objects"), textfmt.Size(r.GetBytesLeft()), streams)
	default:
		return node + " is leaving: handoff complete" + streams
	}
}
