package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy/engine"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/internal/vulndb/vulnhttp"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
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
	if err := b.checkVulnDB(); err != nil {
		return nil, err
	}
	modules := uncachedModules{b.upstream, dbs, b.private.Own()}
	transport := b.machine.VulnDBTransport
	if transport == nil {
		transport = b.occasionalTransport()
	}
	feed := vulnfeed.New(vulnfeed.Config{
		Sources:  b.vulnSources,
		Upstream: strings.Join(b.upstream.Entries(), ","),
		Offline:  b.upstream.Offline() || b.Offline,
		Client:   &http.Client{Transport: transport},
		Module:   vulnfeed.ModuleSource{Latest: modules.latest, Zip: modules.zip},
		Logger:   b.log,
	})
	keeper := vulnsync.NewUpdater(vulnsync.Config{
		Cluster:   b.vulnDBCluster(),
		Self:      b.ID,
		File:      filepath.Join(b.DataDir, vulnDBFile),
		Reluctant: b.Fetch == ring.FetchRemote,
		Interval:  b.machine.VulnDBInterval,
		Disabled:  b.vulnSources.Off(),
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

// uncachedModules downloads modules directly from upstream, bypassing the cache and the archive.
type uncachedModules struct {
	upstream Upstream
	dbs      []*sumdb.DB
	private  string
}

func (u uncachedModules) latest(ctx context.Context, path string) (string, time.Time, error) {
	var info struct {
		Version string
		Time    time.Time
	}
	t, err := target.ForModule(path, target.Latest)
	if err != nil {
		return "", time.Time{}, err
	}
	resp, err := u.upstream.FetchWith(ctx, t, upstream.Validators{}, call.Options{})
	if err != nil {
		return "", time.Time{}, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil {
		err = verify.Info(t, data)
	}
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	return info.Version, info.Time, err
}

// zip downloads and verifies a module zip and passes it to the read function.
func (u uncachedModules) zip(ctx context.Context, path, version string, read func(zip io.ReaderAt, size int64) error) error {
	m := module.Version{Path: path, Version: version}
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return err
	}
	resp, err := u.upstream.FetchWith(ctx, t, upstream.Validators{}, call.Options{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	file, size, err := sysfile.CopyToTemp(resp.Body)
	if err != nil {
		return fmt.Errorf("downloading %s: %w", m, err)
	}
	defer func() { _ = file.Close() }()
	h1, err := verify.New(1).ZipWith(ctx, m, file, size, call.Options{})
	if err != nil {
		return err
	}
	// The path of a private module must not reach the checksum database.
	if len(u.dbs) > 0 && !privacy.Patterns(u.private).Match(path) {
		if err := u.dbs[0].CheckWith(ctx, m, target.Zip, h1, call.Options{}); err != nil {
			return err
		}
	}
	return read(file, size)
}
