package hostlimit

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
)

func TestThrottlingAfterAPrefetchStopsPrefetchesButNotClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		host, prefetch := New(Config{}).Host("proxy.test", Proxy), cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()}
		admits := func(o cacheapi.Options) bool {
			leave, err := host.Enter(t.Context(), false, time.Now(), o)
			if err == nil {
				leave()
			}
			return err == nil
		}
		for _, ban := range []time.Duration{time.Hour, 2 * time.Hour} {
			if !admits(prefetch) {
				t.Fatalf("no prefetch is admitted before the ban of %v", ban)
			}
			host.Refused(0, false, "429")
			time.Sleep(time.Second)
			if !admits(cacheapi.Options{}) {
				t.Error("a client is refused")
			}
			host.Answered()
			time.Sleep(ban - time.Minute)
			if admits(prefetch) {
				t.Errorf("a prefetch is admitted during the ban of %v", ban)
			}
			time.Sleep(time.Minute)
		}
	})
}
