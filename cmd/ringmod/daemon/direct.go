package daemon

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func (b *base) openDirect(disk Disk, later *lateComponents) (*direct.Direct, error) {
	if b.machine.Upstream != nil || b.machine.ConnectUpstream != nil {
		return nil, nil // a simulation has no version control
	}
	dir, err := filepath.Abs(filepath.Join(b.DataDir, directDir))
	if err != nil {
		return nil, err
	}
	creds, err := b.OpenCredentials(b.log)
	if err != nil {
		return nil, err
	}
	creds.AddTo(&b.files)
	var lastPurge atomic.Pointer[time.Time] // purges are rare, so each invalidates all listings
	lastPurge.Store(&time.Time{})
	b.drops = append(b.drops, func(func(string) bool) { lastPurge.Store(new(time.Now())) })
	vcs := direct.New(direct.Config{
		Dir:              dir,
		Env:              direct.Environ(),
		Private:          b.private.Own(),
		PrivateElsewhere: b.private.Learned,
		AllowInternal:    len(b.Sumdbs) == 0,
		Netrc:            config.NetrcFile(),
		Credentials:      creds,
		Hosts:            b.hosts,
		Prober:           b.prober,
		AtOnce:           min(direct.DefaultAtOnce, max(b.MaxFills()/4, 1)),
		Agent:            upstream.UserAgent(version.String(), b.Contact),
		CAFile:           cmp.Or(os.Getenv("GIT_SSL_CAINFO"), os.Getenv("SSL_CERT_FILE")),
		Via:              b.via,
		Logger:           b.log,
		Moved: func(ctx context.Context, root, before, now string) {
			later.node.Get().auditor.Leads(ctx, root, before, now)
		},
		Others:    b.otherConns,
		Received:  b.meter.AddUpstream,
		HelperEnv: os.Environ(),
		Room:      func() int64 { return disk.Usage().Unclaimed() },
		Invalidated: func(path string) time.Time {
			return slices.MaxFunc([]time.Time{b.refreshes.Latest(path).Given, *lastPurge.Load()}, time.Time.Compare)
		},
		Delegate: func(ctx context.Context, url string, t target.Target, o cacheapi.Options) (*upstream.Response, bool, error) {
			return later.node.Get().others.FromRepository(ctx, url, t, b.refreshes.Latest(t.Path).Number, o)
		},
	})
	b.run("clones", vcs.Run)
	return vcs, nil
}

// otherConns returns connections to the other usable nodes.
func (b *base) otherConns() (others []grpc.ClientConnInterface) {
	for _, id := range b.peers.UsableIDs() {
		if conn, err := b.conns.Conn(id); err == nil {
			others = append(others, conn)
		}
	}
	return others
}

// addRepositories adds the problems of sources and the state of version control to a node's report.
func (n *NodeRole) addRepositories(r *ringmodv1.MemberReport) {
	if n.vcs == nil {
		n.hosts.Outcomes().Report(r)
	} else {
		n.vcs.AddTo(context.Background(), r)
	}
	n.prober.AddTo(r)
	if !n.needsGit() {
		r.GitError = ""
	}
}

// needsGit reports whether version control is the first source of some modules. The default list of
// upstreams ends with "direct" too, but works without git.
func (n *NodeRole) needsGit() bool {
	if n.upstream.Offline() {
		return false
	}
	isFirst := func(path string) bool { return n.upstream.SourceOf(path) == egress.Repository(path) }
	hasLogins := n.Credentials != "" || n.GitConfig != ""
	return isFirst(egress.PublicProbe) || (hasLogins && isFirst(egress.PrivateProbe))
}

// checkGit logs at startup if git is needed, but missing or too old.
func (n *NodeRole) checkGit(ctx context.Context) error {
	var r ringmodv1.MemberReport
	n.addRepositories(&r) //nolint:contextcheck // reports have no context
	if r.GetGitError() != "" {
		n.log.ErrorContext(ctx, "cannot fetch from version control: install or upgrade git", "err", r.GetGitError())
	}
	return nil
}

func (n *NodeRole) collectRepositoryMetrics(emit promutil.Emit) {
	var r ringmodv1.MemberReport
	n.addRepositories(&r)
	emit("ringmod_clone_bytes", "Bytes used by clones of repositories, which share the disk limit with ringmod_disk_bytes.", float64(r.GetCloneBytes()))
	for _, entry := range sliceutil.Unique(sliceutil.Map(r.GetRejectedCredentials(), (*ringmodv1.RejectedCredentials).GetEntry)) {
		emit("ringmod_credentials_rejected",
			"Always 1, for each entry of --credentials, --upstream or --private-upstream, and each host or URL of netrc and --git-config, whose login is rejected.",
			1, "entry", entry)
	}
}
