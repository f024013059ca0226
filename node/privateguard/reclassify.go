package privateguard

import (
	"context"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// DropReclassified evicts the responses for modules that become private or public, because their
// headers are stored with them. It runs until ctx ends.
func DropReclassified(ctx context.Context, private *privacy.Modules, before privacy.Patterns, drop func(func(name string) bool)) error {
	for {
		changed := private.Changed()
		if now := private.Patterns(); now != before {
			drop(func(name string) bool {
				t, err := target.Parse(name)
				return err == nil && before.Match(t.Path) != now.Match(t.Path)
			})
			before = now
		}
		if !work.Await(ctx, changed) {
			return nil
		}
	}
}
