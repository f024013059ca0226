package daemon

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/catalog/licenses"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/consistency/age"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

func (b *base) openPolicy(ages *age.Client, detected *licenses.Client, nodes *nodeClient, inventory *api.Client) (*engine.Engine, error) {
	cfg := engine.Config{
		File:         b.RulesFile,
		OnFileChange: b.reportEdits("rule-edits", nodes).Rules,
		Shared:       func() *policy.Rules { return b.settings.Snapshot().Rules },
		Ages:         ages,
		Licenses:     detected.Get,
		VulnDB:       nodes.vulnDB,
		StartAging:   ages.StartAging,
		Get:          nodes.cache.Get,
		Stored: func(ctx context.Context, paths []string) ([]module.Version, error) {
			return b.storedVersions(ctx, nodes, inventory, paths)
		},
		Private: b.private,
		Metrics: b.Metrics,
		Logger:  b.log,
	}
	if nodes.edge != nil {
		cfg.Ages, cfg.Licenses = nodes.edge.Ages(ages), nodes.edge.Licenses(detected.Get)
	}
	rules, err := engine.New(cfg)
	if err != nil {
		return nil, settings.Usagef("--rules: %w", err)
	}
	b.persistVulnDB(nodes.vulnDB, rules)
	b.run("rules", rules.Run)
	return rules, nil
}

// storedVersions lists the versions that the gateway can serve without upstream; see api.Client.StoredVersions.
func (b *base) storedVersions(ctx context.Context, nodes *nodeClient, client *api.Client, paths []string) ([]module.Version, error) {
	if nodes.edge != nil && nodes.edge.Available() && nodes.cluster.Reachable() == 0 { // it can serve no others
		return nodes.edge.Versions(ctx, paths...), nil
	}
	return client.StoredVersions(ctx, b.members.View, paths)
}

// knownVersions implements gateway.Config.KnownVersions.
func (b *base) knownVersions(ctx context.Context, nodes *nodeClient, client *api.Client, path string) (versions []string, _ error) {
	stored, err := b.storedVersions(ctx, nodes, client, []string{path})
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 5 * time.Second, Text: "cannot list the cached versions", Err: err}
	}
	return sliceutil.Map(stored, func(m module.Version) string { return m.Version }), nil
}
