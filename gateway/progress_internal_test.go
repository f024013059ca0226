package gateway

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestBlockedWriteTimesOutOnlyAfterTheClientStopsReading(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const reading = 5 * time.Minute
		start := time.Now()
		conn, _ := net.Pipe()
		go extendWhileRead(t.Context(), conn, func() uint64 { return uint64(min(time.Since(start), reading).Seconds()) * 16000 })
		_ = conn.SetWriteDeadline(start.Add(writeTimeout))
		if _, err := conn.Write([]byte{0}); err == nil || time.Since(start) != reading+writeTimeout {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}
