package privateguard

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
)

func TestChangedPatternsEvictOnlyTheReclassifiedResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		private, evicted := privacy.New("own.example"), map[string]int{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		before := private.Patterns()
		go func() {
			_ = DropReclassified(ctx, private, before, func(matches func(name string) bool) {
				for _, path := range []string{"own.example", "corp.example", "public.example"} {
					if list, _ := target.ForModule(path, target.List); matches(list.String()) {
						evicted[path]++
					}
				}
			})
		}()
		for _, patterns := range []string{"corp.example,own.example", ""} {
			private.Learn(patterns)
			synctest.Wait()
		}
		if len(evicted) != 1 || evicted["corp.example"] != 2 {
			t.Errorf("evicted %v", evicted)
		}
	})
}
