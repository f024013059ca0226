package admin

import (
	"context"
	"errors"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/scrub"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Scrubber verifies this node's stored objects. *scrub.Scrubber implements it.
type Scrubber interface {
	ScrubNow(ctx context.Context, rate int64, all bool, report func(scrub.Progress) error) error
}

var (
	errStopping = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the member is stopping"}
	errDown     = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node is down"}
)

func (s *service) Scrub(req *ringmodv1.ScrubRequest, stream grpc.ServerStreamingServer[ringmodv1.ScrubResponse]) (err error) {
	ctx, cancel := s.withShutdown(stream.Context())
	defer cancel()
	defer s.finish(ctx, "Scrub", &err)
	ids, err := s.nodesToScrub(req)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	send := func(r *ringmodv1.ScrubResponse) error {
		mu.Lock()
		defer mu.Unlock()
		return stream.Send(r)
	}
	// By default, nodes that are down are not called, but are reported as not finished.
	if len(req.GetNodeIds()) == 0 {
		for _, id := range s.nodeIDs() {
			if slices.Contains(ids, id) {
				continue
			}
			if err := send(scrubResult(id, nil, errDown)); err != nil {
				return err
			}
		}
	}
	progress := func(r *ringmodv1.ScrubResponse) error {
		if r.GetDone() { // the final message is sent below, built by scrubResult
			return nil
		}
		return send(r)
	}
	for r := range relay(ctx, s, ids, s.scrubCall(req), progress) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := send(scrubResult(r.ID, r.Value, r.Err)); err != nil {
			return err
		}
	}
	return nil
}

func (s *service) scrubCall(req *ringmodv1.ScrubRequest) streamCall[ringmodv1.ScrubResponse] {
	return streamCall[ringmodv1.ScrubResponse]{
		local: func(ctx context.Context, send func(*ringmodv1.ScrubResponse) error) error {
			return s.scrubLocal(ctx, req, send)
		},
		remote: func(ctx context.Context, client ringmodv1.AdminServiceClient, id string) (grpc.ServerStreamingClient[ringmodv1.ScrubResponse], error) {
			return client.Scrub(ctx, &ringmodv1.ScrubRequest{NodeIds: []string{id}, BytesPerSecond: req.GetBytesPerSecond(), All: req.GetAll(), Local: true})
		},
		valid: func(r *ringmodv1.ScrubResponse, id string) bool { return r.GetNodeId() == id },
	}
}

// withShutdown returns a context that is also canceled when this member shuts down.
func (s *service) withShutdown(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	go func() {
		if work.Await(ctx, s.cfg.Ending) {
			cancel(errStopping)
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (s *service) nodesToScrub(req *ringmodv1.ScrubRequest) ([]string, error) {
	if req.GetLocal() {
		if !slices.Equal(req.GetNodeIds(), []string{s.cfg.Self}) {
			return nil, malformed("this is " + s.cfg.Self + ", not the node to scrub")
		}
		return req.GetNodeIds(), nil
	}
	nodes := s.nodes()
	var ids []string
	for _, id := range req.GetNodeIds() {
		if _, known := nodes[id]; !known {
			return nil, malformed("the cluster has no node named " + id)
		}
		ids = append(ids, id)
	}
	if len(ids) == 0 {
		for id, isUp := range nodes {
			if isUp {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

func malformed(text string) error { return &cacheapi.Error{Reason: cacheapi.Malformed, Text: text} }

func scrubResult(id string, last *ringmodv1.ScrubResponse, err error) *ringmodv1.ScrubResponse {
	result := &ringmodv1.ScrubResponse{
		NodeId: id, ObjectsChecked: last.GetObjectsChecked(), ObjectsTotal: last.GetObjectsTotal(),
		BytesChecked: last.GetBytesChecked(), BytesTotal: last.GetBytesTotal(), Done: true, Error: last.GetError(),
	}
	if last.GetDone() { // the findings in a progress message have already been relayed
		result.Findings = last.GetFindings()
	}
	if err != nil {
		result.Error = detailOf(err)
	}
	return result
}

func detailOf(err error) *ringmodv1.ErrorDetail {
	e, ok := errors.AsType[*cacheapi.Error](err)
	switch {
	case errors.Is(err, scrub.ErrBusy):
		e = &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error()}
	case !ok:
		e = &cacheapi.Error{Reason: cacheapi.Internal, Text: err.Error()}
	}
	return wire.Detail(e)
}

func (s *service) scrubLocal(ctx context.Context, req *ringmodv1.ScrubRequest, send func(*ringmodv1.ScrubResponse) error) error {
	s.operatorLog(ctx).InfoContext(ctx, "scrub requested", "all", req.GetAll())
	rate := int64(min(req.GetBytesPerSecond(), 1<<40))
	return s.cfg.Scrubber.ScrubNow(ctx, rate, req.GetAll(), func(p scrub.Progress) error {
		r := &ringmodv1.ScrubResponse{
			NodeId: s.cfg.Self, ObjectsChecked: uint64(p.Objects), ObjectsTotal: uint64(p.TotalObjects),
			BytesChecked: uint64(p.Bytes), BytesTotal: uint64(p.TotalBytes),
		}
		for _, f := range p.Findings {
			r.Findings = append(r.Findings, &ringmodv1.ScrubFinding{Target: f.Name, Text: wire.Line(f.Text), Repaired: f.Repaired})
		}
		return send(r)
	})
}
