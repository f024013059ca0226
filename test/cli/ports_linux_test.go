package cli

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// The test blocks one protocol between two sites, as a firewall would, and then unblocks it.
func TestStatusReportsBlockedPortsUntilTheyReopen(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		cut  wan.Cut
		want []string // the peer's ports that each node reports as closed
	}{{"UDP", wan.UDP, []string{"gossip-udp"}}, {"TCP", wan.TCP, []string{"gossip-tcp", "grpc"}}} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			w := wan.New(t, 2, wan.Path{}, 1)
			c := harness.NewCluster(t, "--upstream", "off")
			for i, site := range w.Sites {
				c.StartNode(harness.Spec{Name: fmt.Sprint("n", i+1), Host: site})
			}
			c.WaitConverged()
			check := func(want []string) func() error {
				return func() error {
					for i, p := range c.Running() {
						var got []string
						for _, port := range reportsOf(t, p)[p.Name].GetClosedPorts() {
							other := c.Running()[1-i]
							if port.GetMember() != other.Name || port.GetAddress() != other.Gossip && port.GetAddress() != other.GRPC || port.GetAge() == nil {
								t.Errorf("%s reports %v", p.Name, port)
							}
							got = append(got, port.GetPort())
						}
						if slices.Sort(got); !slices.Equal(got, want) {
							return fmt.Errorf("%s reports %q, want %q", p.Name, got, want)
						}
					}
					return nil
				}
			}
			if err := check(nil)(); err != nil {
				t.Error(err)
			}
			w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Cut: tt.cut})
			systest.Within(t, 2*time.Minute, "the closed ports", check(tt.want))
			w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{})
			systest.Within(t, 2*time.Minute, "the ports to be reported as open", check(nil))
		})
	}
}
