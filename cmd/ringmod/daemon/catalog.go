package daemon

import (
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/licenses"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/consistency/age"
	"github.com/ringmod/ringmod/internal/consistency/age/observed"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/holdings"
	"github.com/ringmod/ringmod/node/impact"
	"github.com/ringmod/ringmod/node/lifecycle"
	"github.com/ringmod/ringmod/node/listing"
	"github.com/ringmod/ringmod/node/peer"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// agesFile is the file in the data directory that stores age evidence.
const agesFile = "ages"

func (b *base) serveUsage(services grpc.ServiceRegistrar, disk Disk) *usage.Replicator {
	replicator := usage.NewReplicator(usage.ReplicatorConfig{
		Self:    b.ID,
		Store:   usage.NewStore(disk.Tables()),
		Empty:   hasNoModules(disk) && !b.ArchiveReadOnly,
		Cluster: b.members,
		Conns:   b.conns,
		Logger:  b.log,
	})
	ringmodv1.RegisterUsageServiceServer(services, replicator)
	b.run("download-replication", replicator.Run)
	return replicator
}

// usageHandover makes a drain wait until download records, as well as objects, are handed over.
type usageHandover struct {
	lifecycle.Copies

	usage *usage.Replicator
}

// Left implements lifecycle.Copies.
func (h usageHandover) Left() (objects, bytes int64, known bool) {
	objects, bytes, known = h.Copies.Left()
	return objects, bytes, known && (objects > 0 || h.usage.HandedOver())
}

// serveQueries serves the queries about the whole cluster's versions, findings and users.
func (b *base) serveQueries(services grpc.ServiceRegistrar, present *presence.Registry, disk Disk, pending listing.Pending, a nodeArchive,
	downloads *usage.Replicator, vulns impact.Database, detected *licenses.Detector, auditor impact.Auditor,
) {
	cfg := listing.Config{
		Cluster:          &catalog.Cluster{Self: b.ID, View: b.members.View, Conns: usableConns{b.conns}, Logger: b.log, Presence: present},
		Disk:             disk,
		Pending:          pending,
		Private:          b.private,
		Purges:           b.Purges,
		Downloads:        downloads,
		Licenses:         detected.Summary,
		ArchivedLicenses: detected.ArchivedSummary,
	}
	if a.keeper != nil {
		cfg.Archive, cfg.ArchiveURL = a.keeper.Contents(), b.Archive
	}
	versions := listing.New(cfg)
	ringmodv1.RegisterInventoryServiceServer(services, versions)
	b.run("module-paths", versions.Run)

	service := impact.New(impact.Config{
		Self:      b.ID,
		View:      b.members.View,
		Nodes:     usableConns{b.conns},
		Database:  vulns,
		Inventory: versions,
		Auditor:   auditor,
		Objects:   disk,
		Tables:    disk.Tables(),
		Private:   b.private,
		Presence:  present,
		Purges:    b.Purges,
		Metrics:   b.Metrics,
		Logger:    b.log,
	})
	ringmodv1.RegisterImpactServiceServer(services, service)
	b.run("vuln-findings", service.Run)
}

// openRecords returns the log of content records. It adds the versions with several contents to suspects.
func (b *base) openRecords(disk Disk, dbs []*sumdb.DB, suspects holdings.Suspects) *recordlog.Log {
	cfg := recordlog.Config{
		File:    filepath.Join(b.DataDir, agesFile),
		Purges:  b.Purges,
		Changed: suspects.Add,
		Peers:   b.peers,
		Disk:    disk,
		Tables:  disk.Tables(),
		Offline: b.Offline || b.upstream.Offline(),
		Logger:  b.log,
	}
	if len(dbs) > 0 {
		cfg.Database, cfg.Shipped = dbs[0], observed.Pairs(dbs[0].Key())
	}
	records := recordlog.New(cfg)
	b.run("records", records.Run)
	return records
}

func (b *base) serveAges(services grpc.ServiceRegistrar, c nodeCache, others *peer.Peers) {
	cfg := age.Config{Log: c.records, Get: c.node.Get, Peek: others.Peek, Private: b.private, Logger: b.log}
	if len(c.dbs) > 0 {
		cfg.Database = c.dbs[0]
	}
	service := age.NewService(cfg)
	ringmodv1.RegisterAgeServiceServer(services, service)
	b.run("ages", service.Run)
}

func (b *base) newAgeClient(nodes *nodeClient) *age.Client {
	client := age.NewClient(age.ClientConfig{Nodes: nodes.ranked, Conns: nodes.conns, Private: b.private, CheckNode: b.handover.Check, Logger: b.log})
	b.run("age-client", client.Run)
	b.drops = append(b.drops, func(func(string) bool) { client.DropUnrecorded() })
	return client
}

func (b *base) serveLicenses(services grpc.ServiceRegistrar, disk Disk, c nodeCache, a nodeArchive) *licenses.Detector {
	cfg := licenses.Config{Disk: disk, Get: c.node.Get, Scan: b.machine.ScanLicense, Logger: b.log}
	if cfg.Scan == nil {
		worker := licensescan.NewWorker()
		cfg.Scan, cfg.Stop = worker.Call, worker.Close
		b.closers = append(b.closers, worker.Close)
	}
	if a.keeper != nil {
		cfg.Archive = &licenses.Archive{Open: a.keeper.Open, Owns: func(t target.Target) bool {
			view := b.members.View()
			replicas := view.Current().Replicas(b.Region, ring.OfTarget(t))
			return len(replicas) > 0 && view.Member(replicas[0]).ID == b.ID
		}}
	}
	keeper := licenses.NewDetector(cfg)
	ringmodv1.RegisterLicenseServiceServer(services, keeper)
	b.run("licenses", keeper.Run)
	return keeper
}

func (b *base) newLicenseClient(nodes *nodeClient) *licenses.Client {
	client := licenses.NewClient(licenses.ClientConfig{Nodes: nodes.ranked, Conns: nodes.conns, CheckNode: b.handover.Check, Logger: b.log})
	b.closers = append(b.closers, client.Close)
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
	b.run("download-records", recorder.Run)
	b.run("download-ledger", recorder.Sync)
	return recorder
}
