package sim

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/ring"
)

func TestNodeThatRestartsAloneKeepsTheOtherNodesPrivatePatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{World: newWorld(t, 1, ring.DefaultSpec())}
		defer func() {
			for _, violation := range s.shutdown() {
				t.Error(violation)
			}
		}()
		s.configure = func(p *process, o *daemon.Options, _ *daemon.Machine) {
			if p.m.id == "n1" && p.boot == 1 {
				o.Private = modulePath(0)
			}
		}
		s.origin.publish(0)
		s.origin.publish(1)
		s.addMembers("r1", 2, 1)
		s.sleep(10 * time.Second)
		s.kill(s.machines["n1"])
		s.kill(s.machines["n2"])
		s.restart(s.machines["n2"])
		s.sleep(time.Minute)

		r := s.clients.get(s.machines["g1"], file(0, 0, ".zip"), requestOptions{})
		if fetches := s.newFetches(); r.status != http.StatusServiceUnavailable || fetches != "" {
			t.Errorf("the private module: status %d%s", r.status, fetches)
		}
		if r := s.get("g1", file(1, 0, ".zip").String()); r.status != http.StatusOK {
			t.Errorf("a public module: status %d", r.status)
		}

		s.restart(s.machines["n1"]) // without the pattern
		s.sleep(time.Minute)
		s.kill(s.machines["n1"])
		s.kill(s.machines["n2"])
		s.restart(s.machines["n2"])
		s.sleep(time.Minute)
		if r := s.get("g1", file(0, 0, ".zip").String()); r.status != http.StatusOK {
			t.Errorf("after the pattern was removed: status %d", r.status)
		}
	})
}
