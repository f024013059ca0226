package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	adoptTimeout = 5 * time.Second // maximum wait for nodes to adopt a replication factor; see admin.proto
	adoptPoll    = 50 * time.Millisecond
)

// Replicas implements AdminService.
func (s *service) Replicas(ctx context.Context, req *ringmodv1.ReplicasRequest) (_ *ringmodv1.ReplicasResponse, err error) {
	defer s.finish(ctx, "Replicas", &err)
	if s.cfg.Membership.View() == nil {
		return nil, errNotJoined
	}
	if req.Replicas == nil {
		return s.replicas(), nil
	}
	want := req.GetReplicas()
	switch own, _ := s.localReport(ctx); {
	case want < 1 || want > ring.MaxReplicas:
		return nil, status.Errorf(codes.InvalidArgument, "the replication factor must be between 1 and %d, not %d", ring.MaxReplicas, want)
	case own.GetJoinError() != "":
		return nil, status.Errorf(codes.FailedPrecondition, "%s has not reached the cluster; send the command to another node: %s", s.cfg.Self, own.GetJoinError())
	}
	if err := s.cfg.SetReplicas(ctx, int(want)); err != nil {
		return nil, err
	}
	s.operatorLog(ctx).InfoContext(ctx, "replication factor set", "replicas", want)
	deadline := time.Now().Add(adoptTimeout)
	resp := s.awaitAdoption(ctx, want, deadline.Add(-probeTimeout), nil)
	down := map[string]bool{} // nodes that fail a health check, although gossip may still report them as up
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, n := range resp.GetNodes() {
		if isPending(n) && n.GetId() != s.cfg.Self {
			probes.Go(func() {
				unresponsive := s.isUnresponsive(ctx, n.GetId())
				mu.Lock()
				defer mu.Unlock()
				down[n.GetId()] = unresponsive
			})
		}
	}
	probes.Wait()
	return s.awaitAdoption(ctx, want, deadline, down), nil
}

func isPending(n *ringmodv1.NodeReplicas) bool { return n.GetUp() && !n.GetAdopted() }

// awaitAdoption waits until the replication factor equals want and all nodes that are up have
// adopted it, or until the deadline. It does not wait for a node if down[id] is true.
func (s *service) awaitAdoption(ctx context.Context, want uint32, deadline time.Time, down map[string]bool) *ringmodv1.ReplicasResponse {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		resp := s.replicas()
		for _, n := range resp.GetNodes() {
			if isPending(n) && down[n.GetId()] {
				n.Up = false
			}
		}
		if !slices.ContainsFunc(resp.GetNodes(), isPending) && resp.GetReplicas() == want || work.Sleep(ctx, adoptPoll) != nil {
			return resp
		}
	}
}

// replicas describes the replication factor according to this node's member table.
func (s *service) replicas() *ringmodv1.ReplicasResponse {
	members, spec := s.cfg.Membership.Members(), s.cfg.Membership.View().Spec()
	var setting ring.ReplicaSetting
	for _, m := range members {
		if m.Entry.Replicas.Compare(setting) > 0 {
			setting = m.Entry.Replicas
		}
	}
	resp := &ringmodv1.ReplicasResponse{Replicas: uint32(spec.Replicas)}
	if setting.Generation > 0 {
		resp.Setting = &ringmodv1.ReplicaSetting{Count: uint32(setting.Count), Generation: setting.Generation}
	}
	up := s.liveness(members)
	for _, m := range members {
		if e := m.Entry; spec.Places(e) {
			count, _ := spec.ReplicasOf(e.Spec)
			resp.Nodes = append(resp.Nodes, &ringmodv1.NodeReplicas{
				Id: e.ID, Region: e.Region, Up: up(e.ID), Replicas: uint32(count), Adopted: setting.Generation > 0 && e.Replicas == setting,
			})
		}
	}
	return resp
}
