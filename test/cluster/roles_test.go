package cluster

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// permissionMethods lists the methods in each row of the table of roles in the security page, by the
// first word of the row.
var permissionMethods = map[string][]string{
	"Read": {
		"CacheService/Get", "CacheService/GetSmall", "CacheService/Stat", "CacheService/ModuleIndex",
		"InventoryService/ListVersions", "InventoryService/ListModules", "ImpactService/Vulns", "ImpactService/Uses", "ImpactService/Usage",
		"VulnDBService/GetVulnDB", "AgeService/Ages", "LicenseService/GetLicenses", "ClusterService/GetView", "ClusterService/WatchView",
		"ChangeService/ListChanges",
		"AdminService/Status", "AdminService/Explain", "Health/Check", "Health/List", "Health/Watch", "ServerReflection/ServerReflectionInfo",
	},
	"Refresh": {"AdminService/Refresh", "AdminService/Publish"},
	"Announce": {
		"PeerService/Announce", "ClusterService/ReportGateway", "GatewayService/CheckIn", "UsageService/RecordUsage",
		"ChangeService/ReportFile", "DailyService/SyncDaily",
	},
	"Anti-entropy": {
		"PeerService/Digests", "PeerService/Keys", "PeerService/Tombstones", "PeerService/Outdate", "PeerService/Hosts",
		"PeerService/FollowModuleIndex", "PeerService/Place", "EgressService/ExchangeEgress", "InventoryService/ScanInventory",
		"ImpactService/ScanRequirements", "ImpactService/SyncFindings", "AgeService/SyncAges", "SourceService/PingSource", "SourceService/ListSamples", "SeedService/ForgetSeed",
		"SettingsService/SyncSettings",
	},
	"Drain": {
		"BackupService/Backup", "BackupService/Restore", "BundleService/SyncTrees",
		"AdminService/Drain", "AdminService/Scrub", "AdminService/Audit", "AdminService/Held", "AgeService/ExportAges", "AgeService/ImportAges",
	},
	"Purge": {
		"AdminService/Purge", "AdminService/Purges", "AdminService/Import", "VulnDBService/PutVulnDB", "AdminService/SetState",
		"AdminService/Replicas", "UsageService/AcceptLostDownloads", "PlacementService/AcceptLostCopies", "TunnelService/Tunnel",
		"SettingsService/ApplySettings", "SettingsService/GetSettings", "SettingsService/EditTokens", "SettingsService/ListTokens",
	},
}

// documentedRoles returns the roles that the security page allows to call each method.
func documentedRoles(t *testing.T) map[string][]identity.Role {
	t.Helper()
	page, err := os.ReadFile("../../docs/deploy/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "|Permission|Gateway|Node|Operator|\n|-|-|-|-|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	roles := map[string][]identity.Role{}
	for row := range strings.Lines(table) {
		cells := strings.Split(row, "|")
		methods := permissionMethods[strings.TrimSuffix(strings.Fields(cells[1])[0], ",")]
		if methods == nil {
			t.Fatalf("permissionMethods has no entry for %q", cells[1])
		}
		for i, role := range []identity.Role{identity.Gateway, identity.Node, identity.Operator} {
			for _, method := range methods {
				if cells[2+i] == "Yes" {
					roles[method] = append(roles[method], role)
				}
			}
		}
	}
	return roles
}

// offeredMethods returns the methods of all services that a server lists by reflection.
func offeredMethods(t *testing.T, conn *grpc.ClientConn) []protoreflect.MethodDescriptor {
	t.Helper()
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}) // Recv returns the error
	resp, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	var all []protoreflect.MethodDescriptor
	for _, s := range resp.GetListServicesResponse().GetService() {
		descriptor, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.GetName()))
		service, ok := descriptor.(protoreflect.ServiceDescriptor)
		if !ok {
			t.Fatalf("service %s: %v", s.GetName(), err)
		}
		for i := range service.Methods().Len() {
			all = append(all, service.Methods().Get(i))
		}
	}
	return all
}

func methodName(m protoreflect.MethodDescriptor) string {
	return path.Join(string(m.Parent().Name()), string(m.Name()))
}

// The results of tryMethod.
const (
	refused    = "refused at the handshake"
	denied     = "denied"
	authorized = "authorized"
)

// tryMethod reports how far a call gets. The call has no effect: a unary request is empty, and a
// stream ends before its first request.
func tryMethod(t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), systest.Timeout)
	defer cancel()
	name := fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, name)
	if status.Code(err) == codes.Unavailable {
		return refused
	}
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if !m.IsStreamingClient() && !m.IsStreamingServer() {
		_ = stream.SendMsg(&emptypb.Empty{}) // RecvMsg returns the error
	}
	_ = stream.CloseSend()
	switch err := stream.RecvMsg(&emptypb.Empty{}); status.Code(err) {
	case codes.PermissionDenied:
		return denied
	case codes.DeadlineExceeded, codes.Unauthenticated:
		return err.Error()
	default:
		return authorized
	}
}

func TestEachKeyAllowsOnlyTheDocumentedMethodsOfItsRole(t *testing.T) {
	t.Parallel()
	keys, foreign := initKeys(t), initKeys(t)
	// Without an archive, Publish would be denied for another reason.
	c := newSecureCluster(t, "--upstream", upstreamtest.New(t).URL, "--vulndb", "off", "--archive", "file://"+t.TempDir())
	node := c.StartNode(harness.Spec{Name: "n1", Flags: keys.flags(identity.Node)})
	c.WaitConverged()
	operator := dialWith(t, node.GRPC, keys.issuer(t, identity.Operator).leaf("me", identity.Operator))
	methods, documented := offeredMethods(t, operator), documentedRoles(t)
	offered := map[string]bool{}
	for _, m := range methods {
		offered[methodName(m)] = true
	}
	if got, want := slices.Sorted(maps.Keys(offered)), slices.Sorted(maps.Keys(documented)); !slices.Equal(got, want) {
		t.Fatalf("the node offers the methods\n%q\nbut permissionMethods and the security page cover\n%q", got, want)
	}

	want := func(who string, conn *grpc.ClientConn, result func(method string) string) {
		for _, m := range methods {
			if got, want := tryMethod(t, conn, m), result(methodName(m)); got != want {
				t.Errorf("%s: %s is %s, want %s", who, methodName(m), got, want)
			}
		}
		_ = conn.Close()
	}
	none := func(string) string { return refused }
	want("no TLS", dial(t, node.GRPC, insecure.NewCredentials()), none)
	want("no certificate", dialWith(t, node.GRPC, tls.Certificate{}), none)
	for _, role := range allRoles() {
		asDocumented := func(method string) string {
			if slices.Contains(documented[method], role) {
				return authorized
			}
			return denied
		}
		creds, err := identity.Open(identity.Config{KeyFile: keys.file(role), Self: identity.Identity{ID: "caller"}})
		if err != nil {
			t.Fatal(err)
		}
		want(fmt.Sprintf("the %s key", role), dial(t, node.GRPC, creds.Client("", 0)), asDocumented)
		own := keys.issuer(t, role)
		want(fmt.Sprintf("the test's own %s certificate", role), dialWith(t, node.GRPC, own.leaf("caller", role)), asDocumented)
		want(fmt.Sprintf("the %s issuer as a leaf", role), dialWith(t, node.GRPC, tls.Certificate{Certificate: own.chain, PrivateKey: own.key}), none)
		for signer, cert := range forgeries(t, keys, foreign, "caller", role) {
			want(fmt.Sprintf("%s signed by %s", role, signer), dialWith(t, node.GRPC, cert), none)
		}
	}

	resp, err := ringmodv1.NewAdminServiceClient(operator).Status(t.Context(), &ringmodv1.StatusRequest{})
	if members := resp.GetMembers(); len(members) != 1 || members[0].GetMember().GetState() != ringmodv1.MemberState_MEMBER_STATE_ACTIVE {
		t.Errorf("the calls changed the members to %v (error %v)", members, err)
	}
}

// impostor is a TLS server that counts the results of its handshakes.
type impostor struct {
	addr              string
	accepted, refused atomic.Int64
}

func startImpostor(t *testing.T, cert tls.Certificate) *impostor {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &impostor{addr: l.Addr().String()}
	config := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2"}}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if tls.Server(conn, config).HandshakeContext(t.Context()) == nil {
				s.accepted.Add(1)
			} else {
				s.refused.Add(1)
			}
			conn.Close()
		}
	})
	t.Cleanup(func() {
		l.Close()
		serving.Wait()
	})
	return s
}

func TestGatewaysAndAdminCommandsAcceptOnlyTheNodeKeyFromAServer(t *testing.T) {
	t.Parallel()
	keys := initKeys(t)
	certs := forgeries(t, keys, initKeys(t), "n1", identity.Node)
	for _, role := range allRoles() {
		certs[string(role)] = keys.issuer(t, role).leaf("n1", role)
	}
	for client, connect := range map[string]func(t *testing.T, addrs []string){
		"gateway": func(t *testing.T, addrs []string) {
			t.Helper()
			newSecureCluster(t).StartGateway(keyedGateway("g1", keys, addrs...))
		},
		"admin command": func(t *testing.T, addrs []string) {
			t.Helper()
			accepts(t, strings.Join(addrs, ","), keys.flags(identity.Operator))
		},
	} {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			servers := map[string]*impostor{}
			var addrs []string
			for name, cert := range certs {
				servers[name] = startImpostor(t, cert)
				addrs = append(addrs, servers[name].addr)
			}
			connect(t, addrs)
			for name, s := range servers {
				systest.EventuallyWithin(t, time.Minute, "a handshake with "+name, func() bool { return s.accepted.Load()+s.refused.Load() > 0 })
				if got, want := s.accepted.Load() > 0, name == string(identity.Node); got != want {
					t.Errorf("server certificate from %s: accepted is %t, want %t", name, got, want)
				}
			}
		})
	}
}

// A node believes an attached document only if it comes from the holder itself. Any gateway can
// choose a node's ID as its own.
func TestGatewayWithANodesIDCannotAnnounceDocuments(t *testing.T) {
	t.Parallel()
	keys := initKeys(t)
	c := newSecureCluster(t, "--upstream", upstreamtest.New(t).URL)
	n1 := c.StartNode(harness.Spec{Name: "n1", Flags: keys.flags(identity.Node)})
	c.StartNode(harness.Spec{Name: "n2", Flags: keys.flags(identity.Node)})
	c.WaitConverged()
	const list, body = "example.com/m/@v/list", "v6.6.6\n"
	sum := sha256.Sum256([]byte(body))
	isHeld := func(role identity.Role, age time.Duration, documents map[string][]byte) bool {
		peer := ringmodv1.NewPeerServiceClient(dialWith(t, n1.GRPC, keys.issuer(t, role).leaf("n2", role)))
		resp, err := peer.Announce(t.Context(), &ringmodv1.AnnounceRequest{
			Holder: "n2", Documents: documents,
			Copies: []*ringmodv1.Copy{{Target: list, Size: uint64(len(body)), Sha256: sum[:], Age: durationpb.New(age)}},
		})
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetOutcomes()[0] == ringmodv1.Outcome_OUTCOME_HELD
	}
	attached := map[string][]byte{list: []byte(body)}
	for _, role := range []identity.Role{identity.Gateway, identity.Node} {
		accepted := isHeld(role, time.Second, attached)
		stored := isHeld(identity.Node, time.Hour, nil)
		if want := role == identity.Node; accepted != want || stored != want {
			t.Errorf("document from %s n2: accepted is %t and stored is %t, want %t", role, accepted, stored, want)
		}
	}
}
