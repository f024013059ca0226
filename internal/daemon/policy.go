package daemon

import (
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/age"
	"github.com/ringmod/ringmod/internal/catalog/api"
	"github.com/ringmod/ringmod/internal/catalog/licenses"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/policy/engine"
)

func (b *base) openPolicy(ages *age.Client, detected *licenses.Client, nodes *nodeClient, inventory *api.Client) (*engine.Engine, error) {
	cfg := engine.Config{
		File:       b.RulesFile,
		Ages:       ages,
		Licenses:   detected.Get,
		VulnDB:     nodes.vulnDB,
		StartAging: ages.StartAging,
		Get:        nodes.cache.Get,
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
