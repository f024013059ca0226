package member

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestFollowerTracksMembershipChanges(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		servers := newGRPCNetwork(t)
		for _, p := range all {
			servers.serveMember(p)
		}
		f := servers.follow(nil, firstAddr)
		<-f.Joined()
		if !f.agrees(all[0]) || f.up() != "n1 n2 n3" {
			t.Fatalf("initially up: %s", f.up())
		}
		if a, ok := f.Addr("n2"); a != "10.0.0.2:8082" || !ok {
			t.Errorf("address of n2: %q, %v", a, ok)
		}

		changed := f.Changed()
		if err := all[2].SetState(t.Context(), ring.Leaving); err != nil {
			t.Fatal(err)
		}
		within(t, convergeTimeout, func() bool { e, _ := f.Member("n3"); return e.State == ring.Leaving && f.agrees(all[0]) })
		<-changed
		if err := all[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		within(t, convergeTimeout, func() bool { _, in := f.Member("n3"); return !in && f.up() == "n1 n2" && f.agrees(all[0]) })

		n4 := w.start(w.config(4), gossipAddr(4))
		within(t, convergeTimeout, func() bool { return f.up() == "n1 n2 n4" && f.agrees(n4) })
		n4.kill()
		within(t, convergeTimeout, func() bool { return f.up() == "n1 n2" })
		if _, in := f.View().Find("n4"); !in || !f.agrees(all[0]) {
			t.Error("a member that is down was removed from the view")
		}
		moved := w.config(4)
		moved.Entry.Addr = "10.0.0.44:8082"
		w.start(moved, gossipAddr(44))
		within(t, convergeTimeout, func() bool { a, _ := f.Addr("n4"); return a == moved.Entry.Addr && f.Up("n4") })
		if s := f.Stats(); s.Joins != 1 || s.JoinFailures+s.Refused+s.ViewErrors != 0 || s.ViewChanges < 4 {
			t.Errorf("counted %+v", s)
		}
	})
}

func TestFollowerFailsOverAndKeepsItsViewWhileNoMemberResponds(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		servers := newGRPCNetwork(t)
		stops := make([]func(), 3)
		for i, p := range all {
			stops[i] = servers.serveMember(p)
		}
		f := servers.follow(nil, firstAddr)
		<-f.Joined()
		digest := f.View().Digest()
		check := func(when string) {
			t.Helper()
			if f.up() != "n1 n2 n3" || f.View().Digest() != digest {
				t.Errorf("%s: the view changed; members up: %s", when, f.up())
			}
		}
		stops[0]()
		took := within(t, 3*time.Second, func() bool { return f.logs.count("following a member") == 2 })
		t.Logf("failed over after %s", took)
		check("one server down")
		stops[1]()
		stops[2]()
		time.Sleep(5 * time.Minute)
		check("all servers down")
		if got := f.logs.count("failed to follow"); got != 3 {
			t.Errorf("logged %d failures in 5m, want one per member", got)
		}
		servers.serveMember(all[0])
		took = within(t, 2*followBackoff.Max, func() bool { return f.logs.count("following a member") == 3 })
		t.Logf("follows again %s after the first is back", took)
		if err := all[0].SetReadOnly(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		within(t, convergeTimeout, func() bool { e, _ := f.Member("n1"); return e.ReadOnly })
	})
}

// scriptedMember is a ClusterService that sends a fixed list of WatchView messages.
type scriptedMember struct {
	ringmodv1.UnimplementedClusterServiceServer

	messages []*ringmodv1.WatchViewResponse
	err      error // returned after the messages; if nil, the stream stays open
}

func (s *scriptedMember) WatchView(_ *ringmodv1.WatchViewRequest, stream grpc.ServerStreamingServer[ringmodv1.WatchViewResponse]) error {
	for _, msg := range s.messages {
		if err := stream.Send(msg); err != nil {
			return err
		}
	}
	if s.err == nil {
		<-stream.Context().Done()
	}
	return s.err
}

func (p *grpcNetwork) serveMessages(addr string, messages ...*ringmodv1.WatchViewResponse) (stop func()) {
	return p.serve(addr, func(r grpc.ServiceRegistrar) {
		ringmodv1.RegisterClusterServiceServer(r, &scriptedMember{messages: messages})
	})
}

// fullView returns the first WatchView message of a member whose table has these entries.
func fullView(entries ...ring.Member) *ringmodv1.WatchViewResponse {
	var members ring.Members
	for _, e := range entries {
		if _, err := members.Put(e); err != nil {
			panic(err)
		}
	}
	return &ringmodv1.WatchViewResponse{View: encodeView("test", ring.DefaultSpec(), &members)}
}

func TestFollowerDisconnectsFromMembersWithoutHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		servers := newGRPCNetwork(t)
		servers.serveMessages("10.0.0.8:1")                                           // accepts the stream but sends nothing
		servers.serveMessages("10.0.0.9:1", fullView(entry("n1", 5), entry("n2", 6))) // sends only one message
		f := servers.follow(nil, "10.0.0.8:1", "10.0.0.9:1")
		start := time.Now()
		<-f.Joined()
		if took := time.Since(start); took > firstMessageTimeout+time.Second {
			t.Errorf("joined after %s", took)
		}
		time.Sleep(2 * time.Minute)
		if got := f.logs.count("no heartbeat received"); got < 3 || got > 5 {
			t.Errorf("%d heartbeat timeouts in 2m, want 3 to 5", got)
		}
		if f.up() != "n1 n2" {
			t.Errorf("members up: %s, want n1 n2", f.up())
		}
	})
}

func TestFollowerRejectsAnInvalidViewAndTriesAnotherMember(t *testing.T) {
	t.Parallel()
	otherSpec := ring.DefaultSpec()
	otherSpec.VirtualNodes++
	incompatible := entry("odd", 9)
	incompatible.Spec = otherSpec.Hash()
	for _, tt := range []struct {
		name string
		edit func(*ringmodv1.WatchViewResponse)
		want string
	}{
		{"no view", func(m *ringmodv1.WatchViewResponse) { m.View = nil }, "belongs to cluster"},
		{"another cluster", func(m *ringmodv1.WatchViewResponse) { m.View.Cluster = "staging" }, `belongs to cluster \"staging\", not \"test\"`},
		{"no spec", func(m *ringmodv1.WatchViewResponse) { m.View.Spec = nil }, "placement settings are missing"},
		{"unknown algorithm", func(m *ringmodv1.WatchViewResponse) { m.View.Spec.Algorithm = 9 }, "algorithm 9"},
		{"negative numbers", func(m *ringmodv1.WatchViewResponse) { m.View.Spec.Replicas = 1<<32 - 1 }, "replicas must be"},
		{"placement settings of a minority", func(m *ringmodv1.WatchViewResponse) {
			m.View.Spec = encodeSpec(otherSpec)
			m.View.Members = append(m.View.Members, encodeMember(incompatible))
		}, "1 nodes share its placement settings and 2 do not"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				servers := newGRPCNetwork(t)
				bad := fullView(entry("n1", 5), entry("n2", 6))
				tt.edit(bad)
				servers.serveMessages("10.0.0.8:1", bad)
				f := servers.follow(nil, "10.0.0.8:1", "10.0.0.9:1")
				time.Sleep(time.Minute)
				select {
				case <-f.Joined():
					t.Error("followed a member with an invalid view")
				default:
				}
				if got := f.logs.count(tt.want); got != 1 {
					t.Errorf("logged the cause %d times, want once", got)
				}
				servers.serveMessages("10.0.0.9:1", fullView(entry("n1", 5)))
				within(t, time.Minute, func() bool { return f.up() == "n1" })
			})
		})
	}
}

// A member that has just started may have an incomplete table, so a Follower must not adopt that
// table immediately. The Follower must adopt it eventually, in case the cluster was recreated.
// The address of a running member applies at once.
func TestFollowerReplacesItsTableOnlyAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		servers := newGRPCNetwork(t)
		stop := servers.serveMessages(firstAddr, fullView(entry("n1", 50), entry("n2", 60), entry("n3", 70)))
		f := servers.follow(nil, firstAddr)
		<-f.Joined()
		stop()
		recreated := entry("n1", 2)
		recreated.Addr = "10.0.0.77:8082"
		// Heartbeats keep the Follower connected.
		stop = servers.serve(firstAddr, func(r grpc.ServiceRegistrar) {
			ringmodv1.RegisterClusterServiceServer(r, &heartbeatMember{first: fullView(recreated)})
		})
		defer stop()
		time.Sleep(4 * time.Minute)
		if a, _ := f.Addr("n1"); f.up() != "n1 n2 n3" || a != recreated.Addr || len(f.View().Members()) != 3 {
			t.Errorf("table replaced after only 4m: %s, n1 at %s", f.up(), a)
		}
		time.Sleep(2 * time.Minute)
		if a, _ := f.Addr("n1"); f.up() != "n1" || a != recreated.Addr || len(f.View().Members()) != 1 {
			t.Errorf("table not replaced after 6m: %s, n1 at %s", f.up(), a)
		}
	})
}

// heartbeatMember is a ClusterService that sends one message and then only heartbeats.
type heartbeatMember struct {
	ringmodv1.UnimplementedClusterServiceServer

	first *ringmodv1.WatchViewResponse
}

func (s *heartbeatMember) WatchView(_ *ringmodv1.WatchViewRequest, stream grpc.ServerStreamingServer[ringmodv1.WatchViewResponse]) error {
	msg := s.first
	for stream.Send(msg) == nil {
		msg = &ringmodv1.WatchViewResponse{View: &ringmodv1.View{Cluster: "test"}}
		select {
		case <-stream.Context().Done():
		case <-time.After(heartbeatInterval):
		}
	}
	return nil
}

// mapResolver resolves host names from a map.
type mapResolver struct {
	mu  sync.Mutex
	ips map[string]string
}

func (n *mapResolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ip, ok := n.ips[host]; ok {
		return []netip.Addr{netip.MustParseAddr(ip)}, nil
	}
	return nil, errors.New("lookup " + host + ": no such host")
}

func TestFollowerPicksUpDNSChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		servers := newGRPCNetwork(t)
		names := &mapResolver{ips: make(map[string]string)}
		servers.serve("10.0.0.9:8082", func(r grpc.ServiceRegistrar) {
			ringmodv1.RegisterClusterServiceServer(r, &heartbeatMember{first: fullView(entry("n1", 5))})
		})
		f := servers.follow(func(c *FollowerConfig) { c.Resolver = names }, "nodes.example.com:8082")
		for _, step := range []struct{ ip, logged string }{
			{"", "failed to resolve seed"}, {"10.0.0.8", "connection refused"}, {"10.0.0.9", "following a member"},
		} {
			names.mu.Lock()
			if step.ip != "" {
				names.ips["nodes.example.com"] = step.ip
			}
			names.mu.Unlock()
			time.Sleep(2 * followBackoff.Max)
			if got := f.logs.count(step.logged); got != 1 {
				t.Errorf("%q is logged %d times, want once", step.logged, got)
			}
		}
	})
}

func TestNewFollowerRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		cfg  FollowerConfig
		want string
	}{
		{FollowerConfig{From: []string{"h:1"}}, "its name"},
		{FollowerConfig{Cluster: "c"}, "address of a member"},
		{FollowerConfig{Cluster: "c", From: []string{"h"}}, "not host:port"},
		{FollowerConfig{Cluster: "c", From: []string{"h:0"}}, "not host:port"},
	} {
		if _, err := NewFollower(tt.cfg); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want an error containing %q", err, tt.want)
		}
	}
	f, err := NewFollower(FollowerConfig{Cluster: "c", From: []string{"h:1"}})
	if err != nil {
		t.Fatal(err)
	}
	if f.View() == nil || len(f.Members()) != 0 || f.Up("n1") {
		t.Error("want an empty view before Run")
	}
}

// issueCredentials issues a certificate for a member and loads it from files, as a real process
// does.
func issueCredentials(t *testing.T, ca *identity.CA, role identity.Role, id string) *identity.Credentials {
	t.Helper()
	cert, key, err := ca.Issue(identity.Identity{Cluster: "test", Role: role, ID: id})
	if err != nil {
		t.Fatal(err)
	}
	root, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cfg := identity.Config{Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	for name, b := range map[string][]byte{cfg.Cert: cert, cfg.Key: key, cfg.CA: root} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, err := identity.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestFollowerRejectsAMemberWithTheWrongCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca, err := identity.NewCA("test")
		if err != nil {
			t.Fatal(err)
		}
		servers := newGRPCNetwork(t)
		serve := func(addr, id string) (stop func()) {
			return servers.serve(addr, func(r grpc.ServiceRegistrar) {
				ringmodv1.RegisterClusterServiceServer(r, &heartbeatMember{first: fullView(entry("n1", 5), entry("n2", 6))})
			}, issueCredentials(t, ca, identity.Node, id).ServerOptions()...)
		}
		stop := serve("10.0.0.9:1", "n1")
		serve("n2:8082", "n3") // pretends to be n2
		gatewayCreds := issueCredentials(t, ca, identity.Gateway, "g1")
		f := servers.follow(func(c *FollowerConfig) { c.Credentials = gatewayCreds.Client }, "10.0.0.9:1")
		<-f.Joined()
		stop()
		time.Sleep(time.Minute)
		if got := f.logs.count("node n3, not node n2"); got != 1 {
			t.Errorf("logged the identity mismatch %d times, want once", got)
		}
		serve("n1:8082", "n1")
		within(t, time.Minute, func() bool { return f.logs.count("following a member") == 2 })
	})
}

// FuzzFollowerTakes checks that no WatchView message makes a Follower panic or store an invalid
// entry.
func FuzzFollowerTakes(f *testing.F) {
	good := fullView(entry("n1", 5), entry("n2", 6))
	good.Down = []string{"n2", "n9"}
	for _, msg := range []*ringmodv1.WatchViewResponse{good, {View: &ringmodv1.View{Cluster: "test", ViewSeq: 1 << 63}}} {
		b, err := proto.Marshal(msg)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, b)
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		follower, err := NewFollower(FollowerConfig{Cluster: "test", From: []string{"h:1"}})
		if err != nil {
			t.Fatal(err)
		}
		ws := &watchState{started: time.Now()}
		for _, b := range [][]byte{first, second} {
			var msg ringmodv1.WatchViewResponse
			if proto.Unmarshal(b, &msg) != nil {
				return
			}
			if follower.applyMessage(ws, &msg) != nil {
				return
			}
			_ = follower.Merge(msg.GetView())
		}
		for _, s := range follower.Members() {
			if err := s.Entry.Check(); err != nil {
				t.Error(err)
			}
		}
		if err := follower.build(t.Context()); err != nil && len(follower.Members()) < 100 {
			t.Error(err) // building a view from a table this small should always succeed
		}
	})
}

func TestFollowerLimitsTheSizeOfItsMemberTable(t *testing.T) {
	t.Parallel()
	f, err := NewFollower(FollowerConfig{Cluster: "test", From: []string{"h:1"}})
	if err != nil {
		t.Fatal(err)
	}
	msg := fullView()
	for i := range 2 * maxEntries {
		msg.View.Members = append(msg.View.Members, encodeMember(entry(fmt.Sprintf("m%d", i), 3)))
	}
	if err := f.applyMessage(&watchState{started: time.Now()}, msg); err != nil {
		t.Fatal(err)
	}
	if got := len(f.Members()); got != maxEntries {
		t.Errorf("got %d members, want %d", got, maxEntries)
	}
}

func TestRejectedCertificateIsNotBlamedOnThePort(t *testing.T) {
	t.Parallel()
	if got := explainFollowError("error reading server preface: remote error: tls: bad certificate"); strings.Contains(got, "--grpc-addr") {
		t.Errorf("got %q", got)
	}
}
