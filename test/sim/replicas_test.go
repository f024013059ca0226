package sim

import (
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// withFourNodes runs f in a cluster of four nodes and a gateway, with the default replication
// factor. The cluster has already cached one zip of each module.
func withFourNodes(t *testing.T, f func(s *scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{World: newWorld(t, 1, ring.DefaultSpec())}
		defer func() {
			for _, violation := range s.shutdown() {
				t.Error(violation)
			}
		}()
		s.setDelays(500*time.Microsecond, 40*time.Millisecond)
		s.addMembers("r1", 4, 1)
		for mod := range zipSizes {
			s.origin.publish(mod)
			if r := s.get("g1", file(mod, 0, ".zip").String()); r.status != http.StatusOK {
				t.Fatalf("module %d: status %d", mod, r.status)
			}
		}
		s.sleep(5 * time.Second)
		f(s)
	})
}

// callAdmin calls a node's admin service from the node's own machine. It fails the test on error.
func callAdmin[R any](s *scenario, id string, call func(ringmodv1.AdminServiceClient) (R, error)) R {
	s.t.Helper()
	m := s.machines[id]
	conn, err := grpc.NewClient("passthrough:///"+netip.AddrPortFrom(m.host, grpcPort).String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(m.running.admin.Dial))
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	resp, err := call(ringmodv1.NewAdminServiceClient(conn))
	if err != nil {
		s.t.Fatal(err)
	}
	return resp
}

// setReplicas sets the replication factor through the given node. It returns the factor in effect,
// and the nodes that are down and have not adopted the new factor.
func (s *scenario) setReplicas(id string, n uint32) (inEffect uint32, down []string) {
	s.t.Helper()
	resp := callAdmin(s, id, func(c ringmodv1.AdminServiceClient) (*ringmodv1.ReplicasResponse, error) {
		return c.Replicas(s.t.Context(), &ringmodv1.ReplicasRequest{Replicas: &n})
	})
	for _, node := range resp.GetNodes() {
		if !node.GetAdopted() && !node.GetUp() {
			down = append(down, node.GetId())
		}
	}
	return resp.GetReplicas(), down
}

// wantReplicas waits until all running members use a replication factor of n and all nodes
// advertise it.
func (s *scenario) wantReplicas(when string, n int) {
	s.t.Helper()
	spec := ring.DefaultSpec()
	spec.Replicas = n
	differs := func(p *process) bool {
		view := p.Membership.View()
		return view.Spec().Replicas != n || slices.ContainsFunc(view.Members(), func(m ring.Member) bool { return m.Spec != spec.Hash() })
	}
	for end := time.Now().Add(convergeTimeout); s.disagreement() != "" || slices.ContainsFunc(s.live(), differs); s.sleep(time.Second) {
		if time.Now().After(end) {
			s.t.Fatalf("%s: the members do not all use %d replicas (%s)", when, n, s.disagreement())
		}
	}
}

func (s *scenario) reportsIgnoredReplicas() bool {
	s.t.Helper()
	resp := callAdmin(s, "n1", func(c ringmodv1.AdminServiceClient) (*ringmodv1.StatusResponse, error) {
		return c.Status(s.t.Context(), &ringmodv1.StatusRequest{})
	})
	ignored := false
	for _, reason := range resp.GetHealth().GetReasons() {
		if reason.GetCode() == "settings-differ" {
			s.t.Errorf("status reports %v", reason)
		}
		ignored = ignored || reason.GetCode() == "replicas-ignored"
	}
	return ignored
}

func TestReplicationFactorReachesEveryNodeAndSurvivesRestarts(t *testing.T) {
	t.Parallel()
	withFourNodes(t, func(s *scenario) {
		s.kill(s.machines["n4"])
		s.sleep(30 * time.Second)
		if got, down := s.setReplicas("n2", 3); got != 3 || !slices.Equal(down, []string{"n4"}) {
			s.t.Errorf("%d replicas, not adopted by %q; want 3 and n4", got, down)
		}
		s.restart(s.machines["n4"])
		s.wantReplicas("after n4 returned", 3)
		s.newFetches()
		fetched := s.fetched
		s.sleep(2 * time.Minute)
		for mod := range zipSizes {
			name := file(mod, 0, ".zip").String()
			if holders := slices.DeleteFunc(s.nodes(""), func(m *machine) bool { return !m.disk.has(name) }); len(holders) < 3 {
				s.t.Errorf("%s is on %s, want 3 nodes", name, ids(holders))
			}
		}
		if text := s.newFetches(); s.fetched != fetched {
			s.t.Errorf("replicas came from upstream: %s", text)
		}

		s.kill(s.machines["n3"])
		s.wipe(s.machines["n3"])
		s.restart(s.machines["n3"])
		s.run(s.add("n5", "r1", "", ring.Node))
		s.wantReplicas("with an empty and a new node", 3)

		for _, p := range s.live() {
			s.kill(p.m)
		}
		s.restart(s.machines["n5"])
		s.sleep(time.Second)
		s.wantReplicas("alone after a restart", 3)
	})
}

func TestReplicationFactorsConvergeAfterANetworkPartition(t *testing.T) {
	t.Parallel()
	withFourNodes(t, func(s *scenario) {
		nodes := s.nodes("")
		split := cut{from: nodes[:1], to: append(slices.Clone(nodes[1:]), s.gateways()...), both: true, kind: membertest.All}
		s.addCut(split)
		s.sleep(time.Minute)
		if got, down := s.setReplicas("n1", 4); got != 2 || len(down) != 3 {
			s.t.Errorf("in the minority: %d replicas, not adopted by %q; want 2 and three nodes", got, down)
		}
		s.setReplicas("n2", 3)
		s.removeCut(split)
		s.wantReplicas("after the partition", 4)
		s.setReplicas("n3", 1)
		s.wantReplicas("after a later command", 1)
	})
}

func TestStatusWarnsWhenAnEditedReplicasFlagIsIgnored(t *testing.T) {
	t.Parallel()
	withFourNodes(t, func(s *scenario) {
		s.setReplicas("n1", 3)
		for _, step := range []struct {
			flag    int
			ignored bool
		}{{2, false}, {4, true}, {4, true}, {3, false}, {2, true}} {
			s.configure = func(_ *process, o *config.Options, _ *daemon.Machine) { o.Replicas = step.flag }
			s.kill(s.machines["n2"])
			s.restart(s.machines["n2"])
			s.sleep(30 * time.Second)
			s.wantReplicas("after the flag was edited", 3)
			if got := s.reportsIgnoredReplicas(); got != step.ignored {
				s.t.Errorf("--replicas %d: reported as ignored: %t, want %t", step.flag, got, step.ignored)
			}
		}
		s.setReplicas("n1", 3)
		s.wantReplicas("after the factor was confirmed", 3)
		if s.reportsIgnoredReplicas() {
			s.t.Error("the flag is still reported after the factor was confirmed")
		}
	})
}
