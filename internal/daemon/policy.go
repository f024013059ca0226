package daemon

import (
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/policy/engine"
)

func (b *base) openPolicy(ages policy.Ages, vulns engine.VulnDB) (*engine.Engine, error) {
	rules, err := engine.New(engine.Config{
		File:    b.RulesFile,
		Ages:    ages,
		VulnDB:  vulns,
		Private: b.private.Contains,
		Metrics: b.Metrics,
		Logger:  b.log,
	})
	if err != nil {
		return nil, settings.Usagef("--rules: %w", err)
	}
	b.run(rules.Run)
	return rules, nil
}
