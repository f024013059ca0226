package sim

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestNewNodeBecomesActiveOnlyAfterCopyingItsObjects(t *testing.T) {
	t.Parallel()
	for name, port := range map[string]uint16{"all ports": 0, "gRPC only": grpcPort} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withFourNodes(t, func(s *scenario) {
				others, m := s.nodes(""), s.add("n5", "r1", "", ring.Node)
				for _, other := range others {
					s.net.Cut(membertest.Host(m.host), netip.AddrPortFrom(other.host, port), membertest.All)
				}
				s.run(m)
				s.sleep(16 * time.Minute) // longer than the timeouts for joining and for becoming ready
				status := callAdmin(s, m.id, func(c ringmodv1.AdminServiceClient) (*ringmodv1.StatusResponse, error) {
					return c.Status(s.t.Context(), &ringmodv1.StatusRequest{})
				})
				reported := slices.ContainsFunc(status.GetHealth().GetReasons(), func(r *ringmodv1.HealthReason) bool { return r.GetCode() == "join-failed" })
				if ready := m.running.NodeRole.Life.Ready(); m.currentState() != ring.Joining || ready == nil || !reported {
					s.t.Fatalf("the blocked node is %s, Ready returns %v, and its health is %v", m.currentState(), ready, status.GetHealth())
				}

				s.net.Heal()
				for end := time.Now().Add(3 * time.Minute); m.currentState() == ring.Joining; time.Sleep(time.Millisecond) {
					if time.Now().After(end) {
						s.t.Fatalf("still joining: %v", m.running.NodeRole.Life.Ready())
					}
				}
				var cached []string
				for mod := range zipSizes {
					if name := file(mod, 0, ".zip").String(); m.disk.has(name) {
						cached = append(cached, name)
					}
				}
				s.wantReplicas("after n5 joined", 2)
				share := 0
				for mod := range zipSizes {
					if name := file(mod, 0, ".zip").String(); slices.Contains(s.replicas("r1", name), m.id) {
						if share++; !slices.Contains(cached, name) {
							s.t.Errorf("the node became active without %s", name)
						}
					}
				}
				if share == 0 {
					s.t.Error("the node owns none of the zips")
				}
			})
		})
	}
}
