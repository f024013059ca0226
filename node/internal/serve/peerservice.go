package serve

import (
	"context"

	"google.golang.org/grpc"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Announcer is told of objects; *copies.Keeper is one.
type Announcer interface {
	Announce(ctx context.Context, req *ringmodv1.AnnounceRequest) (*ringmodv1.AnnounceResponse, error)
}

// Comparer tells what is here; *antientropy.Comparer does.
type Comparer interface {
	Digests(ctx context.Context, req *ringmodv1.DigestsRequest) (*ringmodv1.DigestsResponse, error)
	Keys(req *ringmodv1.KeysRequest, stream grpc.ServerStreamingServer[ringmodv1.KeysResponse]) error
}

// Purger tells and is told what is purged; *purge.Keeper does.
type Purger interface {
	Tombstones(req *ringmodv1.TombstonesRequest, stream grpc.ServerStreamingServer[ringmodv1.TombstonesResponse]) error
}

// Outdater is told of orders to refresh. Its errors are a *cache.Error.
type Invalidator interface {
	Outdate(ctx context.Context, req *ringmodv1.OutdateRequest) (*ringmodv1.OutdateResponse, error)
}

// Visitor tells and is told how upstream hosts do; *polite.Keeper does.
type HostExchanger interface {
	Exchange(ctx context.Context, req *ringmodv1.HostsRequest) (*ringmodv1.HostsResponse, error)
}

// Follower tells others the module index; *modindex.Keeper does.
type Follower interface {
	FollowModuleIndex(req *ringmodv1.FollowModuleIndexRequest, stream grpc.ServerStreamingServer[ringmodv1.FollowModuleIndexResponse]) error
}

// Finder tells where repositories are; *direct.Direct does.
type Finder interface {
	Place(ctx context.Context, req *ringmodv1.PlaceRequest) (*ringmodv1.PlaceResponse, error)
}

// PeerParts are what PeerService is put together from. What is nil stays
// unimplemented.
type PeerParts struct {
	Announcer Announcer
	Comparer  Comparer
	Purger    Purger
	Outdater  Invalidator
	Visitor   HostExchanger
	Index     Follower
	Finder    Finder
}

// RegisterPeer offers PeerService on server. Which members may call is for the server's
// interceptors to say.
func RegisterPeer(server grpc.ServiceRegistrar, parts PeerParts) {
	var none unimplemented
	s := &peerService{none, none, none, none, none, none, none, parts.Visitor}
	if parts.Announcer != nil {
		s.Announcer = parts.Announcer
	}
	if parts.Comparer != nil {
		s.Comparer = parts.Comparer
	}
	if parts.Purger != nil {
		s.Purger = parts.Purger
	}
	if parts.Outdater != nil {
		s.Invalidator = parts.Outdater
	}
	if parts.Index != nil {
		s.Follower = parts.Index
	}
	if parts.Finder != nil {
		s.Finder = parts.Finder
	}
	ringmodv1.RegisterPeerServiceServer(server, s)
}

// unimplemented answers what there is no part for. It is one level deeper than the parts, so
// that their methods hide its own.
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
