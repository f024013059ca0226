// Package serve provides the gRPC CacheService, for gateways and nodes, and PeerService, for nodes.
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

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cache supplies the objects that the service sends. *node.Node implements it.
type Cache interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
}

// Holder describes cached objects without reading them. *node.Node implements it.
type Holder interface {
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
}

// HotTracker detects objects that are too popular for their replicas. *hot.Keys implements it.
type HotTracker interface {
	// Sent records that size bytes of t are being sent. It returns the number of ranks over which
	// callers may spread requests for t during the next minute, or 0 to use only the replicas.
	Sent(t target.Target, size int64) int
	// Lacks records a cache miss for t in a request with the given fanout. It never blocks.
	Lacks(t target.Target, ranks int)
}

// Config configures CacheService.
type Config struct {
	Cache   Cache
	Holder  Holder        // if nil, Stat is unimplemented
	Heat    HotTracker    // if nil, reads of popular objects are not spread beyond their replicas
	Index   Index         // if nil, ModuleIndex is unimplemented
	Metrics *jobs.Metrics // optional
	Pool    *wire.Pool    // the pool passed to wire.ServerOptions; if nil, a new one is used
	// View, if set, returns this member's view digest and sequence number for responses.
	View func() (digest, seq uint64)
	// OnView, if set, is called for each request whose view digest differs from this member's, so
	// that the outdated side can catch up. caller is the calling member's ID, or "" if unknown.
	// OnView must not block.
	OnView func(caller string, digest, seq uint64)
	// Caller returns the ID of the member that is making a call. It is optional.
	Caller func(ctx context.Context) string
	// Used, if set, receives each immutable object that Get sends to a gateway for a client, or that this
	// node stores because a node outside Region has requested it. It must not block.
	Used   func(name string, size int64)
	Region string
	// OnDamaged, if set, is called when reading a local copy fails. It must not block.
	OnDamaged func(name string)
	Ending    <-chan struct{} // optional; closed at shutdown to make callers close their GetSmall streams, and to end queued requests
	Logger    *slog.Logger    // if nil, nothing is logged
}

// Index serves the module index. *modindex.Keeper implements it. Errors are *cacheapi.Error.
type Index interface {
	ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error)
}

// Register registers CacheService with server, which must use wire.ServerOptions.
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

// service implements CacheService. An invalid request or a panic fails only the call concerned.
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
	ctx, out := newSender(ctx, stream, &s.cfg, queuing.Client(req.GetClient()))
	defer out.stop()
	parsed.Unused = parsed.Mode == cacheapi.Peek // copying an object to another node must not protect it from eviction
	if parsed.Mode == cacheapi.Coordinate {
		parsed.Searched = req.GetCallerRegion()
	}
	obj, err := s.cfg.Cache.Get(ctx, parsed)
	if err != nil && errors.Is(context.Cause(ctx), fault.ErrStopping) {
		return fault.Stopping()
	}
	if err != nil {
		s.reportHotMiss(parsed, req, err)
		return err
	}
	defer obj.Body.Close()
	if parsed.IsHeaderOnly() {
		s.recordUse(parsed, obj.Size)
		return out.header(headerOf(obj, parsed.Target.Kind), false)
	}
	if s.cfg.Heat != nil && parsed.Mode != cacheapi.Peek {
		out.fanout = uint32(s.cfg.Heat.Sent(parsed.Target, obj.Size-int64(req.GetOffset())))
	}
	err = sendObject(out, req, parsed.Target.Kind, obj)
	if err == nil {
		s.recordUse(parsed, max(obj.Size, int64(out.fetched))) // a fill may not have known its size
	}
	if status.Code(err) == codes.DataLoss && s.cfg.OnDamaged != nil {
		s.cfg.OnDamaged(parsed.Target.String())
	}
	return err
}

func (s *service) recordUse(req cacheapi.Request, size int64) {
	forClient := req.Mode == cacheapi.AllowFill && req.Purpose.May(purpose.CountAsUse)
	forOtherRegion := req.Mode == cacheapi.Coordinate && req.Searched != s.cfg.Region && req.Purpose.May(purpose.CountAsRemoteUse)
	isStored := req.Target.Kind.Immutable() && !req.FromRepository && size >= 0
	if s.cfg.Used != nil && isStored && (forClient || forOtherRegion) {
		s.cfg.Used(req.Target.String(), size)
	}
}

// reportHotMiss notifies Config.Heat if err is a cache miss for a request that has a fanout.
func (s *service) reportHotMiss(parsed cacheapi.Request, req *ringmodv1.GetRequest, err error) {
	if s.cfg.Heat == nil || req.GetFanout() == 0 {
		return
	}
	if parsed.Mode == cacheapi.OnlyIfCached && cacheapi.ReasonOf(err) == cacheapi.NotCached {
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

func (s *service) compareView(ctx context.Context, digest, seq uint64) {
	if s.cfg.OnView == nil || seq == 0 {
		return
	}
	if ours, _ := s.cfg.View(); ours != digest {
		s.cfg.OnView(s.cfg.Caller(ctx), digest, seq)
	}
}

// toStatus converts *err to a gRPC status. Shutdown and a dead disk become a plain Unavailable,
// which implies nothing about the object, so the caller tries the next rank.
func (s *service) toStatus(ctx context.Context, method string, err *error) {
	if _, known := errors.AsType[*cacheapi.Error](*err); *err != nil && !known && ctx.Err() == nil {
		s.cfg.Logger.WarnContext(ctx, "RPC failed", "method", method, "err", *err)
	}
	for _, nodeErr := range []error{fault.ErrStopping, store.ErrDead} {
		if errors.Is(*err, nodeErr) {
			*err = status.Error(codes.Unavailable, nodeErr.Error())
		}
	}
	*err = wire.Status(*err)
}

// parseGet validates req. Only an invalid target yields a *cacheapi.Error. Other violations are
// protocol errors between members and must not look like a result for the object.
func parseGet(req *ringmodv1.GetRequest) (cacheapi.Request, error) {
	t, err := parseTarget(req.GetTarget())
	if err != nil {
		return cacheapi.Request{}, err
	}
	switch n := len(req.GetWantSha256()); {
	case n != 0 && n != sha256.Size:
		return cacheapi.Request{}, invalid("want_sha256 has %d bytes, must have 32", n)
	case n == 0 && req.GetOffset() != 0:
		return cacheapi.Request{}, invalid("offset requires want_sha256")
	case req.GetHops() > wire.MaxHops:
		return cacheapi.Request{}, invalid("hops is %d, which exceeds the limit", req.GetHops())
	case len(req.GetRequestId()) > wire.MaxRequestID:
		return cacheapi.Request{}, invalid("request_id is too long (%d bytes)", len(req.GetRequestId()))
	}
	return cacheapi.Request{
		Target: t, Purpose: wire.PurposeOf(req), Mode: modeOf(req.GetMode()), Hops: wire.MaxHops - int(req.GetHops()), Refresh: req.GetRefresh(),
		Scope: scopeOf(req.GetScope()), FromRepository: req.GetFromRepository(), Revalidate: req.GetRevalidate(), Private: req.GetPrivate(),
		Provisional: req.GetProvisional(), OmitZip: req.GetOmitZip(),
		VCS: cacheapi.VCSOptions{Commit: req.GetCommit(), OnlyCloned: req.GetOnlyCloned(), IsEarly: req.GetEarly()},
		// A request for a specific SHA-256 must wait, because an unfinished fill has no digest yet.
		Whole: req.GetWhole() || len(req.GetWantSha256()) > 0,
	}, nil
}

func parseTarget(name string) (target.Target, error) {
	t, err := target.Parse(name)
	if err != nil {
		return t, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	return t, nil
}

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// modeOf converts a protocol mode. An unknown one becomes OnlyIfCached, which never fetches.
func modeOf(m ringmodv1.Mode) cacheapi.Mode {
	switch m {
	case ringmodv1.Mode_MODE_ALLOW_FILL:
		return cacheapi.AllowFill
	case ringmodv1.Mode_MODE_COORDINATE:
		return cacheapi.Coordinate
	case ringmodv1.Mode_MODE_PEEK:
		return cacheapi.Peek
	default:
		return cacheapi.OnlyIfCached
	}
}

func scopeOf(s ringmodv1.Scope) cacheapi.Scope {
	if s < 0 || s > ringmodv1.Scope_SCOPE_ANY_FILE {
		return cacheapi.AllVersions
	}
	return cacheapi.Scope(s)
}
