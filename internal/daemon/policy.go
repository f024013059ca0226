package daemon

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/policy/engine"
)

func (b *base) openPolicy(ages policy.Ages, vulns engine.VulnDB) (*engine.Engine, error) {
	rules, err := engine.New(engine.Config{
		File:    b.RulesFile,
		Ages:    ages,
		VulnDB:  vulns,
		Private: b.isPrivate,
		Metrics: b.Metrics,
		Logger:  b.log,
	})
	if err != nil {
		return nil, settings.Usagef("--rules: %w", err)
	}
	b.run(rules.Run)
	return rules, nil
}

// isPrivate reports whether this gateway's --private, or that of its nodes, covers a module.
func (b *base) isPrivate(path string) bool {
	return module.MatchPrefixPatterns(b.Private, path) || module.MatchPrefixPatterns(b.nodesPrivate(), path)
}

// nodesPrivate returns the --private patterns that a gateway without a node has received, or "".
func (b *base) nodesPrivate() string {
	if b.state == nil {
		return ""
	}
	return b.state.Private()
}
