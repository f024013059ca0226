package privateguard

import (
	"cmp"
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/node"
)

// probeTimeout limits the check whether a node is offline, which waits for upstream if it is not.
const probeTimeout = 2 * time.Second

// Handover lets a node fetch a module that this member knows to be private only with evidence that the name stays
// private: the node has a matching pattern, has learned one, or is offline.
type Handover struct {
	Self    string
	Private *privacy.Modules
	State   func() *clusterstate.State
	Members conns.View
	Conns   *conns.Set
}

// Check is the privacy.NodeCheck for calls other than Get that can make a node fetch.
func (h *Handover) Check(ctx context.Context, id, path string) error {
	if id == h.Self || !h.isPrivate(path) {
		return nil
	}
	if knows, err := h.knows(ctx, id, path); knows || err != nil || h.isOffline(ctx, id) {
		return err
	}
	return lacksPattern(id)
}

// Get implements conns.Config.Guard. A node without the evidence still serves its cached files.
func (h *Handover) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options, send conns.GetFunc) (*cacheapi.Object, error) {
	mayFetch := req.Mode == cacheapi.AllowFill || req.Mode == cacheapi.Coordinate || req.FromRepository
	if !mayFetch || !h.isPrivate(req.Target.Path) {
		return send(ctx, id, req, o)
	}
	if node, _ := h.Members.Member(id); h.State().Guards(node, req.Target.Path) {
		req.Private = true
		return send(ctx, id, req, o)
	}
	knows, err := h.knows(ctx, id, req.Target.Path)
	if err != nil {
		return nil, err
	}
	if req.Private = knows; knows {
		return send(ctx, id, req, o)
	}
	if req.Mode == cacheapi.AllowFill && req.Target.Kind.Immutable() {
		cached := req
		cached.Mode = cacheapi.OnlyIfCached
		obj, err := send(ctx, id, cached, o)
		reason := cacheapi.ReasonOf(err)
		lacksFile := reason == cacheapi.NotCached || reason.Missing()
		if err == nil || !lacksFile {
			return obj, err
		}
		o.Started = nil // the call has used it
	}
	if h.isOffline(ctx, id) {
		return send(ctx, id, req, o)
	}
	return nil, lacksPattern(id)
}

// Admit refuses a request whose sender's evidence about this node is outdated.
func (h *Handover) Admit(req cacheapi.Request) error {
	if req.Private && !h.Private.Contains(req.Target.Path) {
		return lacksPattern(h.Self)
	}
	return nil
}

func (h *Handover) isPrivate(path string) bool { return isModule(path) && h.Private.Contains(path) }

// knows reports whether a node treats a module as private. That takes a call, because the node may have
// dropped a learned pattern, or restarted without its own.
func (h *Handover) knows(ctx context.Context, id, path string) (bool, error) {
	conn, err := h.Conns.Conn(id)
	if err != nil {
		return false, err
	}
	call, cancel := context.WithTimeout(ctx, wire.Silence)
	defer cancel()
	msg, err := wire.GetView(call, conn)
	if err != nil {
		return false, cmp.Or(ctx.Err(), wire.FromStatus(err, id))
	}
	return privacy.Patterns(msg.GetPrivate() + "," + msg.GetLearnedPrivate()).Match(path), nil
}

// isOffline reports whether neither a node nor those that it forwards requests to have an upstream.
func (h *Handover) isOffline(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return egress.IsOffline(ctx, func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
		return h.Conns.Get(ctx, id, req, wire.Options{})
	})
}

func lacksPattern(id string) error {
	err := refusal("the module is private, but the node has no pattern for it and would request it from a public host: " +
		"ask the proxy operator to set the same --private on all members")
	err.Source, err.SourceIsNode = id, true
	return err
}

// Node is a node as other members reach it.
type Node struct {
	*node.Node

	Handover *Handover
}

// Get serves the requests that the handover admits.
func (g Node) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if err := g.Handover.Admit(req); err != nil {
		return nil, err
	}
	return g.Node.Get(ctx, req)
}
