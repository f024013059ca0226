package member

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
)

func TestBlockedGossipPortsAreReportedOnlyForLiveMembers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		cut  func(n *membertest.Network, a, b netip.AddrPort)
		want string // result of Closed on the first member
	}{
		{"UDP blocked", func(n *membertest.Network, a, b netip.AddrPort) {
			n.Split([]netip.AddrPort{a}, []netip.AddrPort{b}, membertest.Packets)
		}, "[n2 gossip-udp]"},
		{"TCP blocked", func(n *membertest.Network, a, b netip.AddrPort) {
			n.Split([]netip.AddrPort{a}, []netip.AddrPort{b}, membertest.Streams)
		}, "[n2 gossip-tcp]"},
		{"a member that dies", func(n *membertest.Network, _, b netip.AddrPort) { n.Isolate(b) }, "[]"},
	} {
		inBubble(t, func(w *world) {
			t := w.t
			all := w.startAll(3)
			closed := func() string {
				var found []string
				for _, c := range all[0].Closed() {
					if c.Addr != all[1].addr.String() || c.Err != nil || time.Since(c.Since) < closedAfter {
						t.Errorf("%s: got %+v", tt.name, c)
					}
					found = append(found, c.Member+" "+c.Port)
				}
				return fmt.Sprint(found)
			}
			watch := func(phase string, d time.Duration, allowed string) {
				t.Helper()
				for range int(d / time.Second) {
					time.Sleep(time.Second)
					if got := closed(); got != "[]" && got != allowed {
						t.Fatalf("%s, %s: got %s, want %s at most", tt.name, phase, got, allowed)
					}
				}
			}
			watch("from the start", time.Minute, "[]")
			tt.cut(w.net, membertest.Host(all[0].addr.Addr()), membertest.Host(all[1].addr.Addr()))
			watch("while blocked", time.Minute, tt.want)
			if got := closed(); got != tt.want {
				t.Errorf("%s: a minute later got %s, want %s", tt.name, got, tt.want)
			}
			w.net.Heal()
			time.Sleep(15 * time.Second)
			if got := closed(); got != "[]" {
				t.Errorf("%s: after unblocking, got %s", tt.name, got)
			}
		})
	}
}
