package daemon

import (
	"context"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/age"
	"github.com/ringmod/ringmod/internal/catalog/age/observed"
	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/catalog/impact"
	"github.com/ringmod/ringmod/internal/catalog/listing"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/viewer"
	"github.com/ringmod/ringmod/node/life"
	"github.com/ringmod/ringmod/node/peer"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// agesFile is the file in the data directory that stores age evidence.
const agesFile = "ages"

func (b *base) serveUsage(services grpc.ServiceRegistrar, disk Disk) *usage.Replicator {
	modules, err := disk.ModulesFrom("", 1)
	replicator := usage.NewReplicator(usage.ReplicatorConfig{
		Self:    b.ID,
		Store:   usage.NewStore(disk.Tables()),
		Empty:   err == nil && len(modules) == 0 && !b.ArchiveReadOnly,
		Cluster: b.members,
		Conns:   b.conns,
		Logger:  b.log,
	})
	ringmodv1.RegisterUsageServiceServer(services, replicator)
	b.run(replicator.Run)
	return replicator
}

// usageHandover makes a drain wait until download records, as well as objects, are handed over.
type usageHandover struct {
	life.Copies

	usage *usage.Replicator
}

// Left implements life.Copies.
func (h usageHandover) Left() (objects, bytes int64, known bool) {
	objects, bytes, known = h.Copies.Left()
	return objects, bytes, known && (objects > 0 || h.usage.HandedOver())
}

func (b *base) serveInventory(services grpc.ServiceRegistrar, disk Disk, pending listing.Pending, a nodeArchive, downloads *usage.Replicator) *listing.Service {
	cfg := listing.Config{
		Cluster:   &catalog.Cluster{Self: b.ID, View: b.members.View, Conns: usableConns{b.conns}, Logger: b.log},
		Disk:      disk,
		Pending:   pending,
		Private:   b.private,
		Purged:    b.Purges.CheckVersion,
		LastPurge: b.Purges.Ordered,
		Downloads: downloads,
		OldGateways: func() (ids []string) {
			for _, g := range b.gateways() {
				if !g.GetRecordsUsage() {
					ids = append(ids, g.GetId())
				}
			}
			return ids
		},
	}
	if a.keeper != nil {
		cfg.Archive, cfg.ArchiveURL = a.keeper.Contents(), b.Archive
	}
	service := listing.New(cfg)
	ringmodv1.RegisterInventoryServiceServer(services, service)
	return service
}

func (b *base) serveImpact(services grpc.ServiceRegistrar, disk Disk, vulns impact.Database, versions impact.Inventory) {
	service := impact.New(impact.Config{
		Self:      b.ID,
		View:      b.members.View,
		Nodes:     usableConns{b.conns},
		Database:  vulns,
		Inventory: versions,
		Objects:   disk,
		Tables:    disk.Tables(),
		Private:   b.private,
		Purged:    b.Purges.CheckVersion,
		Metrics:   b.Metrics,
		Logger:    b.log,
	})
	ringmodv1.RegisterImpactServiceServer(services, service)
	b.run(service.Run)
}

func (b *base) serveAges(services grpc.ServiceRegistrar, disk Disk, c nodeCache, others *peer.Peers) *age.Keeper {
	cfg := age.Config{
		File:    filepath.Join(b.DataDir, agesFile),
		Peers:   b.peers,
		Disk:    disk,
		Get:     c.node.Get,
		Peek:    others.Peek,
		Private: b.private,
		Offline: b.Offline || b.upstream.Offline(),
		Logger:  b.log,
	}
	if len(c.dbs) > 0 {
		cfg.Database, cfg.Shipped = c.dbs[0], observed.Pairs(c.dbs[0].Key())
	}
	keeper := age.NewKeeper(cfg)
	ringmodv1.RegisterAgeServiceServer(services, keeper)
	b.run(keeper.Run)
	return keeper
}

func (b *base) newAgeClient(nodes *nodeClient) *age.Client {
	client := age.NewClient(age.ClientConfig{Nodes: nodes.ranked, Conns: nodes.conns, Private: b.private, Logger: b.log})
	b.run(client.Run)
	b.drops = append(b.drops, func(func(string) bool) { client.DropUnrecorded() })
	return client
}

func (b *base) newUsageRecorder(nodes *nodeClient) *usage.Recorder {
	recorder := usage.NewRecorder(usage.RecorderConfig{
		Self:    b.ID,
		Region:  b.Region,
		Cluster: b.members,
		Conns:   nodes.conns,
		Peers:   b.peers,
		Metrics: b.Metrics,
		Logger:  b.log,
	})
	b.run(recorder.Run, recorder.Sync)
	return recorder
}

// knownVersions implements gateway.Config.KnownVersions with the cluster's inventory.
func knownVersions(ctx context.Context, client *api.Client, path string) (versions []string, _ error) {
	ctx = viewer.NewContext(ctx, viewer.Unrestricted()) // the request for path is already authorized
	req := &ringmodv1.ListVersionsRequest{Modules: []string{path}, PageSize: 1000}
	for {
		result, err := client.ListVersions(ctx, req)
		var page *ringmodv1.ListVersionsResponse
		if err == nil {
			page, err = result.Complete()
		}
		if err != nil {
			return nil, &cache.Error{Reason: cache.Busy, RetryAfter: 5 * time.Second, Text: "cannot list the cached versions", Err: err}
		}
		for _, v := range page.GetVersions() {
			versions = append(versions, v.GetVersion())
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return versions, nil
		}
	}
}
