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
func (u *Updater) Register(server grpc.ServiceRegistrar) {
	ringmodv1.RegisterVulnDBServiceServer(server, service{u: u})
}

type service struct {
	ringmodv1.UnimplementedVulnDBServiceServer

	u *Updater
}

// GetVulnDB implements ringmodv1.VulnDBServiceServer.
func (s service) GetVulnDB(req *ringmodv1.GetVulnDBRequest, stream grpc.ServerStreamingServer[ringmodv1.GetVulnDBResponse]) error {
	u := s.u
	if u.cfg.Disabled {
		return status.Error(codes.FailedPrecondition, vulndb.ErrDisabled.Error())
	}
	firstUse := req.GetUsed() && !u.used.Swap(true)
	if firstUse || req.GetFailed() || req.GetVersion() != nil && u.accepts(metaOf(req.GetVersion())) {
		u.wake.Notify()
	}
	// The snapshot is read last, so that a status never shows a finished fetch without its result.
	state := &ringmodv1.VulnDBStatus{
		Used: u.used.Load(), HasSources: u.hasSources(), Fetching: u.fetching.Load(), Failed: u.failed.Load(),
		Sources: u.cfg.Feed.Keys(), Joining: u.joining(),
	}
	expected := state.GetUsed() && u.loadFailure() == nil
	current := u.Current()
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
	u := s.u
	if u.cfg.Disabled {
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
	stored, err := u.store(stream.Context(), func(old *vulndb.Snapshot) (*vulndb.Snapshot, error) {
		// The floors order the snapshots of one cluster only.
		theirs, ours := snapshot.Meta(), old.Meta()
		theirs.Floor, ours.Floor = time.Time{}, time.Time{}
		if !theirs.Newer(ours) {
			return old, nil
		}
		return u.cfg.Feed.Import(snapshot, old)
	})
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if stored {
		u.wake.Notify() // the next round notifies all nodes
	}
	return stream.SendAndClose(&ringmodv1.PutVulnDBResponse{Stored: stored, Info: u.Current().Info(time.Now())})
}
