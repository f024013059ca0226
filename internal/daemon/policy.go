package daemon

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/policy/engine"
)

type gatewayPolicy struct{ engine *engine.Engine }

// openPolicy loads --rules. It must follow openVulnDB and openAges.
func (g *gatewayRole) openPolicy() error {
	e, err := engine.New(engine.Config{
		File: g.RulesFile, Ages: g.ages.client, VulnDB: g.vulns.source, Private: g.isPrivate, Metrics: g.Metrics, Logger: g.log,
	})
	if err != nil {
		return settings.Usagef("--rules: %w", err)
	}
	g.policy.engine, g.tasks = e, append(g.tasks, e.Run)
	return nil
}

// isPrivate reports whether this gateway's --private, or that of its nodes, covers a module.
func (g *gatewayRole) isPrivate(path string) bool {
	return module.MatchPrefixPatterns(g.Private, path) || module.MatchPrefixPatterns(g.nodesPrivate(), path)
}

// nodesPrivate returns the --private of the nodes in other processes, once one has sent it.
func (g *gatewayRole) nodesPrivate() string {
	if g.state == nil {
		return ""
	}
	return g.state.Private()
}
