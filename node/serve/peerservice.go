package serve

import (
	"cmp"
	"context"

	"google.golang.org/grpc"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Announcer receives announcements of objects to replicate. *copies.Keeper implements it.
type Announcer interface {
	Announce(ctx context.Context, req *ringmodv1.AnnounceRequest) (*ringmodv1.AnnounceResponse, error)
}

// Comparer serves the anti-entropy RPCs. *antientropy.Comparer implements it.
type Comparer interface {
	Digests(ctx context.Context, req *ringmodv1.DigestsRequest) (*ringmodv1.DigestsResponse, error)
	Keys(req *ringmodv1.KeysRequest, stream grpc.ServerStreamingServer[ringmodv1.KeysResponse]) error
}

// Purger exchanges tombstones with other nodes. *purge.Keeper implements it.
type Purger interface {
	Tombstones(req *ringmodv1.TombstonesRequest, stream grpc.ServerStreamingServer[ringmodv1.TombstonesResponse]) error
}

// Invalidator receives refresh orders from other nodes. Its errors are of type *cacheapi.Error.
type Invalidator interface {
	Outdate(ctx context.Context, req *ringmodv1.OutdateRequest) (*ringmodv1.OutdateResponse, error)
}

// HostExchanger shares the backoff state of upstream hosts. *hostlimit.Keeper implements it.
type HostExchanger interface {
	Exchange(ctx context.Context, req *ringmodv1.HostsRequest) (*ringmodv1.HostsResponse, error)
}

// Follower streams the module index to other nodes. *modindex.Keeper implements it.
type Follower interface {
	FollowModuleIndex(req *ringmodv1.FollowModuleIndexRequest, stream grpc.ServerStreamingServer[ringmodv1.FollowModuleIndexResponse]) error
}

// Finder returns the recorded repository locations of import paths. *direct.Direct implements it.
type Finder interface {
	Place(ctx context.Context, req *ringmodv1.PlaceRequest) (*ringmodv1.PlaceResponse, error)
}

// PeerParts holds the handlers of PeerService. The RPCs of a nil handler return Unimplemented.
type PeerParts struct {
	Announcer Announcer
	Comparer  Comparer
	Purger    Purger
	Outdater  Invalidator
	Visitor   HostExchanger
	Index     Follower
	Finder    Finder
}

// RegisterPeer registers PeerService with server, whose interceptors must authorize the calls.
func RegisterPeer(server grpc.ServiceRegistrar, parts PeerParts) {
	var none unimplemented
	ringmodv1.RegisterPeerServiceServer(server, &peerService{
		none,
		cmp.Or[Announcer](parts.Announcer, none),
		cmp.Or[Comparer](parts.Comparer, none),
		cmp.Or[Purger](parts.Purger, none),
		cmp.Or[Invalidator](parts.Outdater, none),
		cmp.Or[Follower](parts.Index, none),
		cmp.Or[Finder](parts.Finder, none),
		parts.Visitor,
	})
}

// unimplemented handles the RPCs that have no handler. This extra level of embedding makes the
// handlers' methods take precedence over those of the generated type.
type unimplemented struct {
	ringmodv1.UnimplementedPeerServiceServer
}

type peerService struct {
	unimplemented
	Announcer
	Comparer
	Purger
	Invalidator
	Follower
	Finder

	hosts HostExchanger
}

// Hosts implements PeerService.
func (s *peerService) Hosts(ctx context.Context, req *ringmodv1.HostsRequest) (*ringmodv1.HostsResponse, error) {
	if s.hosts == nil {
		return s.unimplemented.Hosts(ctx, req)
	}
	return s.hosts.Exchange(ctx, req)
}
