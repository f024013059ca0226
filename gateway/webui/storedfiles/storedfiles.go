// Package storedfiles reads files from nodes for the module pages, without fetching them or marking them as used.
package storedfiles

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// PeekTimeout is how long the web UI waits for a node's first response before it tries the next.
const PeekTimeout = time.Second

// maxDocumentPeeks is the number of nodes that are asked for a document, which is often on none.
const maxDocumentPeeks = 3

// Store implements the web UI's module.Store. It calls nodes directly with cacheapi.Peek,
// because a normal download would mark the file as used and delay its eviction.
type Store struct {
	Conns     fanout.Conns
	Ranked    func(target.Target) []string // the usable nodes, replicas first
	Preferred func() []string              // the nodes to try for a query that any can serve
	Peek      func(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error)
	Logger    *slog.Logger
}

// Open implements module.Store.
func (s Store) Open(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	var opened atomic.Bool
	return s.first(ctx, t, func(call context.Context, id string) (*cacheapi.Object, error) {
		// The body must outlive the call, so the end of the call cancels only a pending request.
		ctx, cancel := context.WithCancel(ctx)
		defer context.AfterFunc(call, cancel)()
		obj, err := s.Peek(ctx, id, cacheapi.Request{Target: t, Mode: cacheapi.Peek, Whole: true})
		if err == nil && opened.Swap(true) { // another node responded first
			return nil, errors.Join(context.Canceled, obj.Body.Close())
		}
		return obj, err
	})
}

// Stat implements module.Store.
func (s Store) Stat(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return s.first(ctx, t, func(ctx context.Context, id string) (*cacheapi.Object, error) { return s.stat(ctx, id, t) })
}

// first calls the get function for each node in rank order until one succeeds or reports a purge.
// If none does, it returns the last error other than "not found", or else NotCached.
func (s Store) first(ctx context.Context, t target.Target, get func(ctx context.Context, id string) (*cacheapi.Object, error)) (*cacheapi.Object, error) {
	ids := s.Ranked(t)
	if !t.Kind.Immutable() {
		ids = ids[:min(len(ids), maxDocumentPeeks)]
	}
	var failure error = &cacheapi.Error{Reason: cacheapi.NotCached}
	obj, err := fanout.Any(ctx, ids, fanout.Call[*cacheapi.Object]{
		Conns:  s.Conns,
		Hedge:  true,
		Logger: s.Logger,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (*cacheapi.Object, error) {
			return get(ctx, id)
		},
		Final: func(err error) bool {
			reason := cacheapi.ReasonOf(err)
			if reason == cacheapi.Purged || !reason.Absent() {
				failure = err
			}
			return reason == cacheapi.Purged
		},
	})
	if err == nil || ctx.Err() != nil {
		return obj, err
	}
	return nil, failure
}

func (s Store) stat(ctx context.Context, id string, t target.Target) (*cacheapi.Object, error) {
	conn, err := s.Conns.Conn(id)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, PeekTimeout)
	defer cancel()
	resp, err := ringmodv1.NewCacheServiceClient(conn).Stat(ctx, &ringmodv1.StatRequest{Targets: []string{t.String()}})
	if err != nil {
		return nil, err
	}
	for _, holding := range resp.GetHoldings() {
		if c := holding.GetCopy(); c != nil {
			obj := &cacheapi.Object{Size: int64(c.GetSize()), H1: c.GetH1(), Verified: c.GetVerified()}
			copy(obj.SHA256[:], c.GetSha256())
			return obj, nil
		}
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
}

// Changes implements module.Store. It uses the Explain RPC, as gateways are denied the Audit RPC.
func (s Store) Changes(ctx context.Context, path string) ([]*ringmodv1.AuditFinding, error) {
	req := &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path}}}
	resp, err := fanout.Any(ctx, s.Preferred(), fanout.Call[*ringmodv1.ExplainResponse]{
		Conns:  s.Conns,
		Hedge:  true,
		Logger: s.Logger,
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Explain, req),
	})
	if err != nil {
		return nil, err
	}
	// Only nodes have findings, so a gap in the archive hides none.
	gaps := slices.DeleteFunc(resp.GetCoverage().GetGaps(), func(g *ringmodv1.Gap) bool { return g.GetReason() == ringmodv1.GapReason_GAP_REASON_ARCHIVE })
	return resp.GetFindings(), coverage.Check(coverage.New(gaps...))
}
