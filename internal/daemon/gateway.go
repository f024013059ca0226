package daemon

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (p *Process) openGateway() error {
	nodes := cluster.New(cluster.Config{
		Cluster: p.Cluster, Region: p.Region, Zone: p.Zone, Peers: reachable{p.conns, p.ID, p.node, p.hot}, Conns: p.conns, View: p.members,
		Upstream: p.withoutNodes(), Private: p.Private, Pool: p.pool, Metrics: p.Metrics, Logger: p.log,
	})
	p.tasks = append(p.tasks, nodes.Run)
	p.nodesReady = nodes.Ready
	var objects gateway.Cache = heeding{nodes, p.hosts}
	if p.node != nil {
		objects = localFirst{p.node, p.Membership, nodes}
	}
	hooks, err := p.hooks(nodes)
	if err != nil {
		return err
	}
	var readers *access.List // nil: every client may read everything
	if p.AuthFile != "" {
		if readers, err = access.Open(p.AuthFile, p.log); err != nil {
			return settings.Usagef("--auth-file: %w", err)
		}
	}
	var sumdbs []string
	for _, spec := range p.specs() {
		sumdbs = append(sumdbs, spec.Name)
	}
	front, err := gateway.New(gateway.Config{
		Index: p.index(nodes), VanityHosts: p.VanityHosts, Ours: p.isOurs,
		Cache: objects, Access: readers, Purges: p.Purges, Refreshes: p.orders, Hooks: hooks, Publish: p.publishing(nodes, readers), PublicURL: p.public, Sumdbs: sumdbs, Via: p.via,
		Region: p.Region, Node: p.ID, Private: p.Private, Readahead: p.Readahead && !p.Offline, Ready: p.canServe, Version: Version(), Regions: p.regions, Health: p.pageHealth, Upstreams: p.outside.Entries(),
		Memory: p.machine.Memory, Logger: p.access, Metrics: p.Metrics,
	})
	if err != nil {
		return err
	}
	p.closers = append(p.closers, front.Close)
	p.drops = append(p.drops, nodes.Drop, front.Drop)
	p.reportGateway(front, nodes)
	p.web = gateway.Server(spans.Handler(p.tracers, front), p.log)
	if p.https != nil {
		p.web.TLSConfig = p.https.Config()
		p.tasks = append(p.tasks, func(ctx context.Context) error { return p.https.Run(ctx, p.log) })
	}
	return nil
}

// hooks listens to code hosts, if there is a secret. The node in this process passes on
// what they tell, else any other.
func (p *Process) hooks(nodes *cluster.Cluster) (http.Handler, error) {
	if p.HookSecretFile == "" {
		return nil, nil //nolint:nilnil // no hooks
	}
	secrets, err := hook.OpenSecrets(p.HookSecretFile, p.log)
	if err != nil {
		return nil, settings.Usagef("--hook-secret-file: %w", err)
	}
	give := nodes.Refresh
	if p.operator != nil {
		give = func(ctx context.Context, s refresh.Subject) error {
			_, err := p.operator.Refresh(ctx, &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: s.Path}})
			return err
		}
	}
	return hook.New(hook.Config{Secrets: secrets, Refresh: give, Logger: p.log}), nil
}

// isOurs reports whether a pseudonym in a Via header is that of a member.
func (p *Process) isOurs(pseudonym string) bool {
	return slices.ContainsFunc(p.members.View().Members(), func(m ring.Member) bool { return strings.HasPrefix(pseudonym, pseudonymOf(m.ID)) })
}

// pseudonymOf is how the pseudonym of a member in Via headers begins.
func pseudonymOf(id string) string { return "ringmod-" + id + "-" }

// publishing takes versions from CI. The node in this process creates them, else any other.
func (p *Process) publishing(nodes *cluster.Cluster, readers *access.List) http.Handler {
	send := nodes.Publish
	if p.operator != nil {
		send = func(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
			return admin.PublishHere(ctx, p.operator, m, zip, size)
		}
	}
	return publish.New(publish.Config{Access: readers, Send: send, Purges: p.Purges, Logger: p.log})
}

// index has the module index of the node in this process, else of any other.
func (p *Process) index(nodes *cluster.Cluster) gateway.Index {
	if p.modules != nil {
		return p.modules.ModuleIndex
	}
	return nodes.ModuleIndex
}

// regions is what the gateway's page shows of the cluster.
func (p *Process) regions() []gateway.Region {
	var all []gateway.Region
	for _, r := range admin.Regions(p.members.View(), p.members.Up) {
		all = append(all, gateway.Region{
			Name: r.GetRegion(), Nodes: int(r.GetNodes()), Up: int(r.GetNodesUp()), Short: r.GetPartitionsBelowReplicas() > 0,
		})
	}
	return all
}
