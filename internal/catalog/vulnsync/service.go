package vulnsync

import (
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Register adds VulnDBService to a node's server.
func (k *Updater) Register(server grpc.ServiceRegistrar) {
	ringmodv1.RegisterVulnDBServiceServer(server, service{k: k})
}

type service struct {
	ringmodv1.UnimplementedVulnDBServiceServer

	k *Updater
}

// GetVulnDB implements ringmodv1.VulnDBServiceServer.
func (s service) GetVulnDB(req *ringmodv1.GetVulnDBRequest, stream grpc.ServerStreamingServer[ringmodv1.GetVulnDBResponse]) error {
	k := s.k
	if k.cfg.Disabled {
		return status.Error(codes.FailedPrecondition, vulndb.ErrDisabled.Error())
	}
	firstUse := req.GetUsed() && !k.used.Swap(true)
	if firstUse || req.GetFailed() || req.GetVersion() != nil && k.accepts(metaOf(req.GetVersion())) {
		k.wake.Notify()
	}
	// The snapshot is read last, so that a status never shows a finished fetch without its result.
	state := &ringmodv1.VulnDBStatus{
		Used: k.used.Load(), HasSources: k.hasSources(), Fetching: k.fetching.Load(), Failed: k.failed.Load(),
		Sources: k.cfg.Feed.Keys(), Joining: k.joining(),
	}
	expected := state.GetUsed() && k.loadFailure() == nil
	current := k.Current()
	state.Version, state.Loading = versionOf(current), expected && current == nil
	if err := stream.Send(&ringmodv1.GetVulnDBResponse{Status: state}); err != nil {
		return err
	}
	if req.GetStatusOnly() || current == nil || req.GetVersion() != nil && !current.Meta().Newer(metaOf(req.GetVersion())) {
		return nil
	}
	for part := range slices.Chunk(current.Bytes(), wire.ChunkSize) {
		if err := stream.Send(&ringmodv1.GetVulnDBResponse{Data: part}); err != nil {
			return err
		}
	}
	return nil
}

// PutVulnDB implements ringmodv1.VulnDBServiceServer.
func (s service) PutVulnDB(stream grpc.ClientStreamingServer[ringmodv1.PutVulnDBRequest, ringmodv1.PutVulnDBResponse]) error {
	k := s.k
	if k.cfg.Disabled {
		return status.Error(codes.FailedPrecondition, vulndb.ErrDisabled.Error())
	}
	data, err := receive(stream.Recv)
	if errors.Is(err, vulndb.ErrTooLarge) {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if err != nil {
		return err
	}
	snapshot, err := vulndb.Decode(data)
	if err == nil && inFuture(snapshot.Meta()) {
		err = errFuture
	}
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	stored, err := k.store(stream.Context(), func(old *vulndb.Snapshot) (*vulndb.Snapshot, error) {
		// The floors order the snapshots of one cluster only.
		theirs, ours := snapshot.Meta(), old.Meta()
		theirs.Floor, ours.Floor = time.Time{}, time.Time{}
		if !theirs.Newer(ours) {
			return old, nil
		}
		return k.cfg.Feed.Import(snapshot, old)
	})
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if stored {
		k.wake.Notify() // the next round notifies all nodes
	}
	return stream.SendAndClose(&ringmodv1.PutVulnDBResponse{Stored: stored, Info: k.Current().Info(time.Now())})
}
