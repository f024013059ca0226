package conns_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/conns"
)

func TestUnreachablePortIsReportedOnlyWhileTheMemberIsUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, v := &network{}, newView(entry("n1"), entry("n2"))
		n := w.start(t, "n1:1", serveData())
		s := start(t, conns.Config{Self: "n0", Region: "eu", View: v, Dial: w.dial})
		call := func() { _, _ = fetch(t.Context(), t, s, "n1") }
		call()
		time.Sleep(time.Minute)
		if got := s.Closed(); len(got) > 0 {
			t.Errorf("while the port is reachable: got %v", got)
		}
		lost := time.Now()
		w.refuse(true)
		n.hangUp()
		synctest.Wait() // let the client notice the disconnect, so that the next call dials
		call()
		time.Sleep(10 * time.Second)
		if got := s.Closed(); len(got) > 0 {
			t.Errorf("after 10 s of failed dials: got %v", got)
		}
		time.Sleep(20 * time.Second)
		got := s.Closed()
		if len(got) != 1 || got[0].ID != "n1" || got[0].Addr != "n1:1" || got[0].Since.After(lost) || got[0].Err != errRefused { //nolint:errorlint // the dial error must be returned unwrapped
			t.Errorf("after 30 s of failed dials: got %v", got)
		}
		v.setDown("n1", true)
		if got := s.Closed(); len(got) > 0 {
			t.Errorf("when the member is down: got %v", got)
		}
		v.setDown("n1", false)
		w.refuse(false)
		time.Sleep(10 * time.Second)
		if got := s.Closed(); len(got) > 0 {
			t.Errorf("after the port reopened, without calls: got %v", got)
		}
	})
}

func TestPortThatTimesOutIsReportedClosedWithANilError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		silent := func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		s := start(t, conns.Config{Self: "n0", Region: "eu", View: newView(entry("n1")), Dial: silent})
		_, _ = fetch(t.Context(), t, s, "n1")
		time.Sleep(time.Minute)
		if got := s.Closed(); len(got) != 1 || got[0].Err != nil {
			t.Errorf("got %v, want the port without an error", got)
		}
	})
}
