// Package serve exposes a node over gRPC: CacheService for gateways and nodes, and PeerService for
// nodes only.
package serve

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cache is what the service answers from; *Node is one.
type Cache interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
}

// Holder tells what is held without reading it; *Node is one.
type Holder interface {
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
}

// Heat finds out what is asked for more than the replicas should bear; *hot.Keys does.
type HotTracker interface {
	// Sent notes that size bytes of t go out. It returns over how many ranks
	// callers may spread t for a minute; 0: over its replicas.
	Sent(t target.Target, size int64) int
	// Lacks says that a caller that spreads t over that many ranks was told that it is
	// not here. It does not block.
	Lacks(t target.Target, ranks int)
}

// Config says what CacheService answers from.
type Config struct {
	Cache   Cache
	Holder  Holder        // nil = Stat is not offered
	Heat    HotTracker    // nil = nothing is spread
	Index   Index         // nil = it is not offered
	Metrics *jobs.Metrics // nil = not measured
	Pool    *wire.Pool    // the server's, see wire.ServerOptions; nil = one of its own
	// View returns digest and sequence number of this member's view, which go with
	// every answer; nil = it has none.
	View func() (digest, seq uint64)
	// OnView is told of requests that come with another digest than ours, so that
	// the one that is behind can refresh. caller is the id of the member that asks, ""
	// where it is not known. It must not block; nil = it is not.
	OnView func(caller string, digest, seq uint64)
	// Caller returns the id of the member that makes a call; nil = not known.
	Caller func(ctx context.Context) string
	// OnDamaged is told of an object whose copy here could not be read to its end. It
	// must not block; nil = it is not.
	OnDamaged func(name string)
	Ending    <-chan struct{} // closed when this member stops, so that lanes end; nil = never
	Logger    *slog.Logger    // nil = silent
}

// Index has the module index; *modindex.Keeper is one. Errors are *cache.Error.
type Index interface {
	ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error)
}

// Register offers CacheService on server, which must have been made with
// wire.ServerOptions.
func Register(server grpc.ServiceRegistrar, cfg Config) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Pool = cmp.Or(cfg.Pool, new(wire.Pool))
	if cfg.Metrics == nil {
		cfg.Metrics = jobs.NewMetrics(nil)
	}
	if cfg.View == nil {
		cfg.View = func() (digest, seq uint64) { return 0, 0 }
	}
	if cfg.Caller == nil {
		cfg.Caller = func(context.Context) string { return "" }
	}
	ringmodv1.RegisterCacheServiceServer(server, &service{cfg: cfg})
}

// service is CacheService. Whatever a caller sends, it ends that call and nothing
// else.
type service struct {
	ringmodv1.UnimplementedCacheServiceServer

	cfg Config
}

// Get implements CacheService.
func (s *service) Get(req *ringmodv1.GetRequest, stream grpc.ServerStreamingServer[ringmodv1.GetResponse]) (err error) {
	ctx := stream.Context()
	defer s.toStatus(ctx, "Get", &err)
	defer work.Recover(ctx, s.cfg.Logger, "answering", &err, "method", "Get")
	parsed, err := parseGet(req)
	if err != nil {
		return err
	}
	if spans.Sampled(ctx) {
		trace.SpanFromContext(ctx).SetAttributes(spans.Key.String(req.GetTarget()))
	}
	s.compareView(ctx, req.GetViewDigest(), req.GetViewSeq())
	out := newSender(ctx, stream, &s.cfg)
	defer out.stop()
	ctx = out.disk.With(ctx)
	if parsed.Mode == cache.Peek { // another node, which has the use
		ctx = store.Unused(ctx)
	}
	if parsed.Mode == cache.Coordinate {
		ctx = route.WithSearched(ctx, req.GetCallerRegion())
	}
	obj, err := s.cfg.Cache.Get(ctx, parsed)
	if err != nil {
		s.reportHotMiss(parsed, req, err)
		return err
	}
	defer obj.Body.Close()
	if parsed.Ahead && parsed.Target.Kind == target.Zip { // the caller has no use for its bytes yet
		return out.header(headerOf(obj, parsed.Target.Kind), false)
	}
	if s.cfg.Heat != nil && parsed.Mode != cache.Peek {
		out.fanout = uint32(s.cfg.Heat.Sent(parsed.Target, obj.Size-int64(req.GetOffset())))
	}
	err = sendObject(out, req, parsed.Target.Kind, obj)
	if status.Code(err) == codes.DataLoss && s.cfg.OnDamaged != nil {
		s.cfg.OnDamaged(parsed.Target.String())
	}
	return err
}

// lacks notes that a spare rank was asked for what is hot elsewhere.
func (s *service) reportHotMiss(parsed cache.Request, req *ringmodv1.GetRequest, err error) {
	if s.cfg.Heat != nil && req.GetFanout() > 0 && parsed.Mode == cache.OnlyIfCached && cache.ReasonOf(err) == cache.NotCached {
		s.cfg.Heat.Lacks(parsed.Target, int(req.GetFanout()))
	}
}

// ModuleIndex implements CacheService.
func (s *service) ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (_ *ringmodv1.ModuleIndexResponse, err error) {
	defer s.toStatus(ctx, "ModuleIndex", &err)
	defer work.Recover(ctx, s.cfg.Logger, "answering", &err, "method", "ModuleIndex")
	if s.cfg.Index == nil {
		return s.UnimplementedCacheServiceServer.ModuleIndex(ctx, req)
	}
	return s.cfg.Index.ModuleIndex(ctx, req)
}

// Stat implements CacheService.
func (s *service) Stat(ctx context.Context, req *ringmodv1.StatRequest) (_ *ringmodv1.StatResponse, err error) {
	defer s.toStatus(ctx, "Stat", &err)
	defer work.Recover(ctx, s.cfg.Logger, "answering", &err, "method", "Stat")
	if s.cfg.Holder == nil {
		return nil, status.Error(codes.Unimplemented, "this member does not store objects")
	}
	if n := len(req.GetTargets()); n == 0 || n > wire.MaxStatTargets {
		return nil, invalid("request has %d targets, must have 1 to %d", n, wire.MaxStatTargets)
	}
	s.compareView(ctx, req.GetViewDigest(), req.GetViewSeq())
	resp := &ringmodv1.StatResponse{}
	resp.ViewDigest, resp.ViewSeq = s.cfg.View()
	for _, name := range req.GetTargets() {
		t, err := parseTarget(name)
		if err != nil {
			return nil, err
		}
		holding, err := s.cfg.Holder.Holding(ctx, t)
		if err != nil {
			return nil, err
		}
		resp.Holdings = append(resp.Holdings, holding)
	}
	return resp, nil
}

// compare tells OnView when the caller's view is not ours.
func (s *service) compareView(ctx context.Context, digest, seq uint64) {
	if s.cfg.OnView == nil || seq == 0 {
		return
	}
	if ours, _ := s.cfg.View(); ours != digest {
		s.cfg.OnView(s.cfg.Caller(ctx), digest, seq)
	}
}

// end turns what ended a call into its status. A node that is stopping, or whose disk is
// dead, says nothing of the object: the caller takes the next rank.
func (s *service) toStatus(ctx context.Context, method string, err *error) {
	if _, known := errors.AsType[*cache.Error](*err); *err != nil && !known && ctx.Err() == nil {
		s.cfg.Logger.WarnContext(ctx, "RPC failed", "method", method, "err", *err)
	}
	for _, nodeErr := range []error{fault.ErrStopping, store.ErrDead} {
		if errors.Is(*err, nodeErr) {
			*err = status.Error(codes.Unavailable, nodeErr.Error())
		}
	}
	*err = wire.Status(*err)
}

// parseGet holds a request to its limits. Only a bad target is the developer's
// fault; anything else is between us and the caller and must not look like an
// answer about the object.
func parseGet(req *ringmodv1.GetRequest) (cache.Request, error) {
	t, err := parseTarget(req.GetTarget())
	if err != nil {
		return cache.Request{}, err
	}
	switch n := len(req.GetWantSha256()); {
	case n != 0 && n != sha256.Size:
		return cache.Request{}, invalid("want_sha256 has %d bytes, must have 32", n)
	case n == 0 && req.GetOffset() != 0:
		return cache.Request{}, invalid("offset requires want_sha256")
	case req.GetHops() > wire.MaxHops:
		return cache.Request{}, invalid("hops is %d, which exceeds the limit", req.GetHops())
	case len(req.GetRequestId()) > wire.MaxRequestID:
		return cache.Request{}, invalid("request_id is too long (%d bytes)", len(req.GetRequestId()))
	}
	return cache.Request{
		Target: t, Mode: modeOf(req.GetMode()), Hops: wire.MaxHops - int(req.GetHops()), Refresh: req.GetRefresh(), Ahead: req.GetAhead(),
		Scope: scopeOf(req.GetScope()),
		// What is being filled has no digest to compare yet.
		Whole: req.GetWhole() || len(req.GetWantSha256()) > 0,
	}, nil
}

func parseTarget(name string) (target.Target, error) {
	t, err := target.Parse(name)
	if err != nil {
		return t, &cache.Error{Reason: cache.Malformed, Text: err.Error(), Err: err}
	}
	return t, nil
}

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// modeOf takes the unknown for the least that a caller can have meant.
func modeOf(m ringmodv1.Mode) cache.Mode {
	switch m {
	case ringmodv1.Mode_MODE_ALLOW_FILL:
		return cache.AllowFill
	case ringmodv1.Mode_MODE_COORDINATE:
		return cache.Coordinate
	case ringmodv1.Mode_MODE_PEEK:
		return cache.Peek
	default:
		return cache.OnlyIfCached
	}
}

func scopeOf(s ringmodv1.Scope) cache.Scope {
	switch s {
	case ringmodv1.Scope_SCOPE_DOWNLOADABLE:
		return cache.Downloadable
	case ringmodv1.Scope_SCOPE_ANY_FILE:
		return cache.AnyFile
	default:
		return cache.AllVersions
	}
}
