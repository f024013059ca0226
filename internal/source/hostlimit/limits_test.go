package hostlimit_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
)

func TestDefaultScaleRaisesOnlyTheDefaultLimitsOfAProxy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		cfg   hostlimit.Config
		kind  hostlimit.Kind
		rate  float64
		slots int
	}{
		"proxy":          {hostlimit.Config{}, hostlimit.Proxy, 500, 48},
		"code host":      {hostlimit.Config{}, hostlimit.Repository, 10, 8},
		"set limits":     {hostlimit.Config{Rate: 500, AtOnce: 48}, hostlimit.Proxy, 250, 24},
		"limits of host": {hostlimit.Config{Hosts: map[string]hostlimit.Limits{"host": {Rate: 100, AtOnce: 10}}}, hostlimit.Proxy, 50, 5},
	} {
		tt.cfg.Share = func() float64 { return 0.5 }
		tt.cfg.DefaultScale = func() float64 { return 2 }
		hosts := hostlimit.New(tt.cfg)
		request := hosts.Host("host", tt.kind).NewRequest(false, cacheapi.Options{})
		if err := request.Turn(t.Context()); err != nil {
			t.Fatal(err)
		}
		request.Leave()
		if got := hosts.Reports(1)[0].Queue; got.Rate != tt.rate || got.Slots != tt.slots {
			t.Errorf("%s: got %g per second and %d slots, want %g and %d", name, got.Rate, got.Slots, tt.rate, tt.slots)
		}
	}
}
