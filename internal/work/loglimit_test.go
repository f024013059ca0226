package work_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

func TestLogLinesAreLimitedPerKeyAndOverall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const burst = 10
		var l work.LogLimiter
		logged := func(key func(i int) string) (n int) {
			for i := range 1000 {
				if _, ok := l.Allow(key(i), burst, time.Minute); ok {
					n++
				}
			}
			return n
		}
		if got := logged(func(int) string { return "one" }); got != 1 {
			t.Errorf("%d lines with one key, want 1", got)
		}
		if got := logged(strconv.Itoa); got != burst-1 {
			t.Errorf("%d lines with many keys, want %d", got, burst-1)
		}
		time.Sleep(time.Minute)
		if dropped, ok := l.Allow("one", burst, time.Minute); dropped != 1000-(burst-1) || !ok {
			t.Errorf("a minute later: %d were dropped, %v", dropped, ok)
		}
	})
}
