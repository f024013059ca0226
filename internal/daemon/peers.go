package daemon

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Timeouts for a request to other nodes for the files of a module.
const (
	regionInventoryTimeout  = 500 * time.Millisecond
	clusterInventoryTimeout = 2 * time.Second
)

// askMembers calls ask concurrently for each member. It returns the zero value for those that are down.
func askMembers[T any](ctx context.Context, p *Process, members []ring.Member, timeout time.Duration, ask func(context.Context, grpc.ClientConnInterface) T) []T {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers := make([]T, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		if conn, err := p.conns.Conn(m.ID); err == nil && p.conns.Usable(m.ID) {
			asking.Go(func() { answers[i] = ask(ctx, conn) })
		}
	}
	asking.Wait()
	return answers
}

// inventories returns the files of a module on other nodes, and whether all nodes that are up responded.
func (p *Process) inventories(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
	view := p.members.View()
	if view == nil {
		return nil, false
	}
	others := slices.DeleteFunc(slices.Clone(view.Members()), func(m ring.Member) bool {
		return m.ID == p.ID || !allRegions && m.Region != p.Region || !p.conns.Usable(m.ID)
	})
	timeout := regionInventoryTimeout
	if allRegions {
		timeout = clusterInventoryTimeout
	}
	answers := askMembers(ctx, p, others, timeout, func(ctx context.Context, conn grpc.ClientConnInterface) *ringmodv1.HeldResponse {
		resp, _ := ringmodv1.NewAdminServiceClient(conn).Held(ctx, &ringmodv1.HeldRequest{Name: path, Local: true, Describe: true})
		return resp
	})
	all := resolve.Inventory{}
	for _, resp := range answers {
		for _, v := range resp.GetDescribed() {
			all[v.GetVersion()] |= filesOf(v)
		}
	}
	return all, !slices.Contains(answers, nil)
}

func filesOf(v *ringmodv1.HeldVersion) (files resolve.Files) {
	if v.GetZip() {
		files |= resolve.Zip
	}
	if v.Mod == nil { // older nodes report only the zip, which the go command requests last
		return files | resolve.Info | resolve.Mod
	}
	if v.GetInfo() {
		files |= resolve.Info
	}
	if v.GetMod() {
		files |= resolve.Mod
	}
	return files
}
