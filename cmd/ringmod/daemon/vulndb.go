package daemon

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/vulnhttp"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	"github.com/ringmod/ringmod/node/sourcecheck"
	"github.com/ringmod/ringmod/ring"
)

const vulnDBFile = "vulndb"

// vulnDBSource is a gateway's access to the vulnerability database.
type vulnDBSource interface {
	engine.VulnDB
	Peek(context.Context) (*vulndb.Snapshot, error)
	Disabled() bool
}

func (b *base) openVulnDB(services grpc.ServiceRegistrar, dbs []*sumdb.DB) (*vulnsync.Updater, error) {
	if err := b.ParseVulnDB(); err != nil {
		return nil, err
	}
	modules := sourcecheck.Uncached{Upstream: b.upstream, Databases: dbs, Private: b.private.Own()}
	transport := b.machine.VulnDBTransport
	if transport == nil {
		transport = b.occasionalTransport()
	}
	feed := vulnfeed.New(vulnfeed.Config{
		Sources:  b.VulnSources,
		Upstream: strings.Join(b.upstream.Entries(), ","),
		Offline:  b.upstream.Offline() || b.Offline,
		Client:   &http.Client{Transport: transport},
		Module:   vulnfeed.ModuleSource{Latest: modules.Latest, Zip: modules.Zip},
		Logger:   b.log,
	})
	keeper := vulnsync.NewUpdater(vulnsync.Config{
		Cluster:   b.vulnDBCluster(),
		Self:      b.ID,
		File:      filepath.Join(b.DataDir, vulnDBFile),
		Reluctant: b.Fetch == ring.FetchRemote,
		Interval:  b.machine.VulnDBInterval,
		Disabled:  b.VulnSources.Off(),
		Eager:     b.EagerVulnDB,
		Seeded:    b.peers.Seeded,
		JoinError: b.Membership.JoinError,
		Feed:      feed,
		Metrics:   b.Metrics,
	})
	keeper.Register(services)
	b.run("vulndb", keeper.Run)
	b.run("vulndb-notice", b.noticeNodes(keeper.Notice))
	return keeper, nil
}

// persistVulnDB makes a gateway without a node keep its copy in --cache-dir while a rule uses it.
func (b *base) persistVulnDB(source vulnDBSource, rules *engine.Engine) {
	if follower, ok := source.(*vulnsync.Follower); ok && b.CacheDir != "" {
		follower.Persist(b.state.FilePath("."+vulnDBFile), rules.UsesDatabase)
	}
}

func (b *base) vulnDBCluster() vulnsync.Cluster {
	members := func() []string { return peersync.IDs(b.peers.Others()) }
	return vulnsync.Cluster{Nodes: b.peers.UsableIDs, Members: members, Conns: b.conns, Logger: b.log}
}

// noticeNodes returns a task that calls notice for each node that is new or has returned.
func (b *base) noticeNodes(notice func(ctx context.Context, id string) error) func(context.Context) error {
	return func(ctx context.Context) error {
		b.peers.Run(ctx, peersync.Loop{Retry: time.Second, Exchange: func(ctx context.Context, m ring.Member) error { return notice(ctx, m.ID) }})
		return nil
	}
}

// vulnDBHandler serves /-/vulndb. A gateway without a node also applies the nodes' --private, so it
// serves nothing until it has received that setting.
func (b *base) vulnDBHandler(source vulnDBSource) http.Handler {
	return vulnhttp.New(vulnhttp.Config{
		Private: b.private,
		Snapshot: func(ctx context.Context) (*vulndb.Snapshot, error) {
			if err := b.private.Wait(ctx); err != nil {
				return nil, err
			}
			s, err := source.Snapshot(ctx)
			if err == nil && b.state != nil && b.state.Known() != nil {
				return nil, fmt.Errorf("%w: no node has sent its private module patterns yet; try again", vulndb.ErrUnavailable)
			}
			return s, err
		},
	})
}
