package daemon

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/holdings"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/publisher"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// nodeArchive is the store that --archive names. Its fields are nil if the flag is not set.
type nodeArchive struct {
	store  archive.Store
	keeper *archiver.Keeper
}

func (b *base) openArchive(s storage, others *peer.Peers, purger *purge.Keeper) (nodeArchive, error) {
	if b.Archive == "" {
		return nodeArchive{}, nil
	}
	tlsConfig, err := upstreamTLSConfig(b.log)
	if err != nil {
		return nodeArchive{}, err
	}
	bucket, err := archive.Open(archive.Config{URL: b.Archive, TLS: tlsConfig, Encryption: b.ArchiveEncryption, KMSKeyID: b.ArchiveKMSKeyID})
	if err != nil {
		return nodeArchive{}, settings.Usagef("--archive: %w", err)
	}
	bucket = cmp.Or(b.machine.Archive, bucket)
	keeper := archiver.New(archiver.Config{
		Archive:  bucket,
		Disk:     s.disk,
		Purges:   b.Purges,
		Mine:     coordinates(others),
		Metrics:  b.Metrics,
		Logger:   b.log,
		URL:      b.Archive,
		ReadOnly: b.ArchiveReadOnly,
		Catalog:  filepath.Join(b.DataDir, catalogFile),
		Verifier: s.verifier,
		Peers:    b.queryCatalogs,
		Copied:   b.isCopied,
		Tables:   s.disk.Tables(),
		Private:  b.private.Own(),
		Ready:    purger.Wait,
	})
	b.run("archive", keeper.Run)
	return nodeArchive{bucket, keeper}, nil
}

// isCopied reports whether another node that responds has t.
func (b *base) isCopied(ctx context.Context, t target.Target) bool {
	holdings, _ := b.holdings.Holdings(ctx, false, t)
	for _, files := range holdings {
		if files[0].GetCopy() != nil {
			return true
		}
	}
	return false
}

const catalogTimeout = 2 * time.Second

// queryCatalogs looks up name in the archive catalog of each other node, for archiver.Config.Peers.
func (b *base) queryCatalogs(ctx context.Context, name string) []ringmodv1.ArchivePresence {
	var presences []ringmodv1.ArchivePresence
	for _, r := range fanout.All(ctx, peersync.IDs(b.peers.Others()), fanout.Call[*ringmodv1.StatResponse]{
		Conns:   usableConns{b.conns},
		Timeout: catalogTimeout,
		Logger:  b.log,
		Remote:  fanout.Unary(ringmodv1.NewCacheServiceClient, ringmodv1.CacheServiceClient.Stat, &ringmodv1.StatRequest{Targets: []string{name}}),
	}) {
		presence := ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
		if holdings := r.Value.GetHoldings(); len(holdings) == 1 {
			presence = holdings[0].GetArchive()
		}
		presences = append(presences, presence)
	}
	return presences
}

func (a nodeArchive) addTo(cfg *admin.Config, readOnly bool) {
	if a.keeper == nil {
		return
	}
	cfg.Archived, cfg.Archive = a.keeper.Versions, &admin.Archive{Published: a.keeper.Published}
	if !readOnly {
		cfg.Archive.Secure = a.keeper.Secure
	}
}

func (b *base) newPublisher(a nodeArchive, c nodeCache, verifier *verify.Verifier) *publisher.Publisher {
	cfg := publisher.Config{Archive: a.store, Node: c.node, Purges: b.Purges, Verifier: verifier, ReadOnly: b.ArchiveReadOnly, Logger: b.log}
	if a.keeper != nil {
		cfg.Guarded, cfg.Secure = a.keeper.Guarded(), a.keeper.Secure
		cfg.Copies = holdings.PublishingNode{Node: c.node, Cluster: b.holdings, Records: c.records, Archive: a.keeper}
	}
	p := publisher.New(cfg)
	b.run("publisher", p.Run)
	return p
}

// databaseOf returns the checksum database that verifies a module, or the zero value if none does.
func (b *base) databaseOf(dbs []*sumdb.DB, path string) archiver.Database {
	if len(dbs) == 0 || privacy.Patterns(b.private.Own()).Match(path) {
		return archiver.Database{}
	}
	return archiver.Database{Name: dbs[0].Name(), Key: dbs[0].Key()}
}

func (b *base) archiveReport(a nodeArchive, disk Disk) func() *ringmodv1.ArchiveReport {
	if a.keeper == nil {
		return nil
	}
	return func() *ringmodv1.ArchiveReport {
		s := a.keeper.State()
		r := &ringmodv1.ArchiveReport{
			Url:         b.Archive,
			Objects:     uint64(s.Objects),
			Bytes:       uint64(s.Bytes),
			Trouble:     s.Trouble,
			BadFiles:    uint64(s.BadFiles),
			BadFile:     s.BadFile,
			ForeignFile: s.ForeignFile,
			Id:          s.ID,
			ReadOnly:    b.ArchiveReadOnly,
		}
		if u := disk.Usage(); u.EvictedUnarchived > 0 {
			r.EvictedObjects, r.EvictedAge = uint64(u.EvictedUnarchived), durationpb.New(time.Since(u.LastEvictedUnarchived))
		}
		if s.Oldest > 0 {
			r.Lag = durationpb.New(s.Oldest)
		}
		if s.Trouble != "" {
			r.TroubleAge = durationpb.New(s.Since)
		}
		return r
	}
}
