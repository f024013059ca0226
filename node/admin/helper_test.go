package admin_test

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// behavior is how a fake member responds to calls.
type behavior int

const (
	healthy    behavior = iota
	hanging             // accepts unary calls and never responds
	dead                // refuses connections
	noConn              // Conn returns an error
	mismatched          // responds with the wrong member ID or targets
)

// cluster is a set of members that share one view and are connected by in-memory gRPC.
type cluster struct {
	t         testing.TB
	entries   []ring.Member
	view      *ring.View
	behaviors map[string]behavior
	down      []string // members that gossip reports as down
	conns     map[string]*grpc.ClientConn
	purger    admin.Purges
	orders    map[string]*refresh.Orders               // by member ID
	holdings  map[string]map[string]*ringmodv1.Holding // by member ID, then target

	auditors    map[string]*fakeAuditor               // by member ID
	inventories map[string]fakeInventory              // by member ID
	filler      fakeFiller                            // shared by all members
	gateways    map[string][]*ringmodv1.GatewayReport // by ID of the member that received them
}

func entry(id, region, zone string) ring.Member {
	return ring.Member{
		ID: id, Boot: "0000000000000001", Epoch: 1, State: ring.Active, Role: ring.Node,
		Region: region, Zone: zone, Weight: 1, Addr: id + ":8082", Spec: ring.DefaultSpec().Hash(),
	}
}

func newCluster(t testing.TB, entries ...ring.Member) *cluster {
	t.Helper()
	c := &cluster{
		t: t, entries: entries, view: ringtest.View(t, entries...), behaviors: map[string]behavior{}, conns: map[string]*grpc.ClientConn{},
		holdings: map[string]map[string]*ringmodv1.Holding{}, auditors: map[string]*fakeAuditor{},
	}
	for _, e := range entries {
		c.serve(e)
	}
	return c
}

// serve starts a member. Its behavior is looked up on each call, so tests can change it later.
func (c *cluster) serve(e ring.Member) {
	listener := memconn.Listen(64 << 10)
	server := grpc.NewServer(append(wire.ServerOptions(new(wire.Pool)), grpc.UnaryInterceptor(c.behaviorInterceptor(e.ID)))...)
	ringmodv1.RegisterAdminServiceServer(server, admin.New(c.config(e.ID)))
	if e.Role == ring.Node {
		serve.Register(server, serve.Config{Holder: fakeHolder{c, e.ID}})
		serve.RegisterPeer(server, serve.PeerParts{Outdater: c.refreshes(e.ID)})
	}
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient("passthrough:///"+e.ID, append(wire.DialOptions(new(wire.Pool), wire.Near),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			if c.behaviors[e.ID] == dead {
				return nil, errors.New("connection refused")
			}
			return listener.DialContext(ctx)
		}))...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.conns[e.ID] = conn
	c.t.Cleanup(func() {
		conn.Close()
		server.Stop()
	})
}

func (c *cluster) behaviorInterceptor(id string) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if c.behaviors[id] == hanging {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		resp, err := next(ctx, req)
		if c.behaviors[id] == mismatched && err == nil {
			switch r := resp.(type) {
			case *ringmodv1.StatusResponse:
				r.MemberId = "another"
			case *ringmodv1.StatResponse:
				r.Holdings = append(r.GetHoldings(), nil)
			}
		}
		return resp, err
	}
}

func (c *cluster) config(id string) admin.Config {
	return admin.Config{
		Purges: cmp.Or[admin.Purges](c.purger, &fakePurger{}), Refreshes: c.refreshes(id),
		Holder: fakeHolder{c, id}, Leaver: &fakeLeaver{}, Auditor: cmp.Or(c.auditors[id], &fakeAuditor{}), Inventory: c.inventories[id], Filler: c.filler,
		Presence: onlyTable{}, Seeds: noSeeds{}, Daily: noDays{}, Disk: emptyDisk{}, Replicas: noReplicas{},
		ConfirmHash: func(context.Context, target.Target, string) error { return nil },
		Verifies:    func(string) bool { return false },
		Self:        id, Membership: c, Conns: fakeConns{c, id},
		Reporter: &admin.Local{
			Version: "v1-" + id, Started: time.Now(), View: c.View, Fills: func() int { return len(id) },
			Gateways: func() []*ringmodv1.GatewayReport { return c.gateways[id] },
			Certificates: func() []*ringmodv1.CertificateStatus {
				return []*ringmodv1.CertificateStatus{{Use: "authority", Id: "3f2a91bc", Generation: 1, InUse: true}}
			},
		},
	}
}

// operator returns an AdminService client for the member.
func (c *cluster) operator(id string) ringmodv1.AdminServiceClient {
	return ringmodv1.NewAdminServiceClient(c.conns[id])
}

// setHolding sets the state that a node reports for h's target.
func (c *cluster) setHolding(id string, h *ringmodv1.Holding) {
	if c.holdings[id] == nil {
		c.holdings[id] = map[string]*ringmodv1.Holding{}
	}
	c.holdings[id][h.GetTarget()] = h
}

func (c *cluster) View() *ring.View { return c.view }

func (c *cluster) Snapshot() *ringmodv1.View {
	v := &ringmodv1.View{Cluster: "test", ViewDigest: c.view.Digest(), ViewSeq: c.view.Seq()}
	for _, e := range c.entries {
		v.Members = append(v.Members, &ringmodv1.Member{
			Id: e.ID, Role: ringmodv1.Role(e.Role), State: ringmodv1.MemberState(e.State),
			Region: e.Region, Zone: e.Zone, GrpcAddress: e.Addr,
		})
	}
	slices.SortFunc(v.GetMembers(), func(a, b *ringmodv1.Member) int { return strings.Compare(a.GetId(), b.GetId()) })
	return v
}

func (c *cluster) Members() []member.Status {
	var all []member.Status
	for _, e := range c.entries {
		all = append(all, member.Status{
			Entry: e, Up: !slices.Contains(c.down, e.ID), Since: time.Now().Add(-time.Minute),
			RTT: time.Duration(len(e.ID)) * time.Millisecond,
		})
	}
	return all
}

// Forget imitates member.Membership.Forget.
func (c *cluster) Forget(_ context.Context, id string, force bool) error {
	i := slices.IndexFunc(c.entries, func(e ring.Member) bool { return e.ID == id })
	switch {
	case i < 0:
		return member.ErrUnknown
	case !force && !slices.Contains(c.down, id):
		return member.ErrUp
	}
	c.entries[i].State = ring.Forgotten
	return nil
}

// fakeConns implements admin.Conns. It fails the test if a member calls itself or a nonmember.
type fakeConns struct {
	c    *cluster
	self string
}

func (k fakeConns) Conn(id string) (grpc.ClientConnInterface, error) {
	conn := k.c.conns[id]
	switch {
	case id == k.self:
		k.c.t.Errorf("%s calls itself", id)
	case conn == nil:
		k.c.t.Errorf("%s calls %s, which is not a member", k.self, id)
	case k.c.behaviors[id] != noConn:
		return conn, nil
	}
	return nil, errors.New("no connection")
}

// fakeHolder implements admin.Holder with the states set by setHolding.
type fakeHolder struct {
	c  *cluster
	id string
}

func (h fakeHolder) Holding(_ context.Context, t target.Target) (*ringmodv1.Holding, error) {
	if holding := h.c.holdings[h.id][t.String()]; holding != nil {
		return holding, nil
	}
	if strings.Contains(t.Path, "/unreadable") {
		return nil, &cacheapi.Error{Reason: cacheapi.Internal, Text: "the cache cannot read its disk"}
	}
	return &ringmodv1.Holding{Target: t.String()}, nil
}

func seconds(n int) *durationpb.Duration { return durationpb.New(time.Duration(n) * time.Second) }

// emptyDisk implements admin.ImportDisk.
type emptyDisk struct{}

func (emptyDisk) Room(context.Context) (int64, error)          { return math.MaxInt64, nil }
func (emptyDisk) FreeRoom() int64                              { return math.MaxInt64 }
func (emptyDisk) KeepCost(_ string, size int64) (int64, error) { return size, nil }

// noReplicas implements admin.Replicas.
type noReplicas struct{}

func (noReplicas) Keep(context.Context, target.Target, store.KeepMark) (bool, error) {
	return true, nil
}
func (noReplicas) HandOver(context.Context, target.Target) error { return nil }

// onlyTable implements admin.Presence for a cluster whose member table has all members.
type onlyTable struct{}

func (onlyTable) ConfirmPurge(context.Context, *ringmodv1.PurgeResponse) {}

func (onlyTable) ExtraPurges(context.Context) ([]*ringmodv1.PurgeRecord, []*ringmodv1.Gap) {
	return nil, nil
}

func (onlyTable) LiftExtraPurges(context.Context, *ringmodv1.PurgeRequest) *ringmodv1.PurgeResponse {
	return nil
}

func (onlyTable) Forget(_ context.Context, _ *ringmodv1.SetStateRequest, entry *ringmodv1.Member, err error) (*ringmodv1.Member, error) {
	return entry, err
}

// noSeeds implements admin.Seeds.
type noSeeds struct{}

func (noSeeds) Forget(context.Context, string) bool { return false }

// noDays implements admin.Daily.
type noDays struct{}

func (noDays) WorkingSet() *ringmodv1.WorkingSet { return nil }

func (noDays) Traffic(context.Context, *ringmodv1.StatusResponse) *ringmodv1.Traffic { return nil }
