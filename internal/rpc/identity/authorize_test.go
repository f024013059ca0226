package identity

import (
	"path"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ringmod/ringmod/internal/testing/golden"
	"github.com/ringmod/ringmod/ring"
)

type empty = emptypb.Empty

// Every registered method must be in the callers table. The test calls each method with each role.
func TestEveryMethodHasAnEnforcedAuthorizationRule(t *testing.T) {
	t.Parallel()
	ca := newCA(t, "ringmod")
	server, l := serve(t, ca.member(t, "spiffe://ringmod/node/n1"))
	methods := make(map[string]grpc.MethodInfo)
	for service, info := range server.GetServiceInfo() {
		for _, m := range info.Methods {
			methods["/"+service+"/"+m.Name] = m
		}
	}
	for name := range callers {
		if _, ok := methods[name]; !ok {
			t.Errorf("%s has a rule but does not exist", name)
		}
	}
	for _, role := range []Role{Node, Gateway, Operator} {
		conn := dial(t, l, ca.member(t, Identity{"ringmod", role, "x"}.URI()).Client("n1", ring.Node))
		for name, m := range methods {
			allowed, ok := callers[name]
			if !ok {
				t.Errorf("%s has no rule", name)
			}
			err := invoke(t, conn, name, m)
			if got, want := status.Code(err) != codes.PermissionDenied, slices.Contains(allowed, role); got != want {
				t.Errorf("%s calls %s: allowed is %v (%v), want %v", role, name, got, err, want)
			}
		}
	}
}

// invoke calls a method with an empty message and returns the error, if any, from receiving the
// first response.
func invoke(t *testing.T, conn *grpc.ClientConn, name string, m grpc.MethodInfo) error {
	t.Helper()
	if !m.IsClientStream && !m.IsServerStream {
		return conn.Invoke(t.Context(), name, &empty{}, &empty{})
	}
	desc := &grpc.StreamDesc{ClientStreams: m.IsClientStream, ServerStreams: m.IsServerStream}
	stream, err := conn.NewStream(t.Context(), desc, name)
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.SendMsg(&empty{}) // RecvMsg returns the actual status
	return stream.RecvMsg(&empty{})
}

func TestAuthorizationTableRestrictsMethodsToTheirIntendedRoles(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ method, roles string }{
		{"/ringmod.v1.CacheService/Get", "node gateway operator"},
		{"/ringmod.v1.CacheService/GetSmall", "node gateway operator"},
		{"/ringmod.v1.CacheService/Stat", "node gateway operator"},
		{"/ringmod.v1.PeerService/Announce", "node gateway"},
		{"/ringmod.v1.PeerService/Digests", "node"},
		{"/ringmod.v1.PeerService/Keys", "node"},
		{"/ringmod.v1.PeerService/Tombstones", "node"},
		{"/ringmod.v1.ClusterService/WatchView", "node gateway operator"},
		{"/ringmod.v1.ClusterService/ReportGateway", "node gateway"},
		{"/ringmod.v1.AdminService/Status", "node gateway operator"},
		{"/ringmod.v1.AdminService/Drain", "node operator"},
		{"/ringmod.v1.AdminService/Purge", "operator"},
		{"/ringmod.v1.AdminService/Scrub", "node operator"},
		{"/ringmod.v1.AdminService/Publish", "gateway node operator"},
		{"/ringmod.v1.AdminService/Audit", "node operator"},
		{"/grpc.health.v1.Health/Check", "node gateway operator"},
		{"/ringmod.v1.CacheService/Unknown", ""},
	} {
		var got []string
		for _, role := range callers[tt.method] {
			got = append(got, string(role))
		}
		if strings.Join(got, " ") != tt.roles {
			t.Errorf("%s: got %v, want %s", tt.method, got, tt.roles)
		}
	}
}

func TestCallWithoutACertificateIsUnauthenticated(t *testing.T) {
	t.Parallel()
	if err := authorize(t.Context(), "/grpc.health.v1.Health/Check"); status.Code(err) != codes.Unauthenticated {
		t.Errorf("got %v", err)
	}
}

// Gateways face clients, so their key must not be able to administer the cluster or to act as a node.
func TestGatewayMayOnlyReadReportAndRelayForClients(t *testing.T) {
	t.Parallel()
	allowed := strings.Fields(`Get GetSmall Stat ModuleIndex GetView WatchView Status Explain ListVersions ListModules Vulns Uses Usage GetVulnDB GetLicenses Ages
		Check List Watch ServerReflectionInfo ReportGateway Announce RecordUsage CheckIn Refresh Publish ListChanges ReportFile SyncDaily`)
	for method, roles := range callers {
		if got := slices.Contains(roles, Gateway); got != slices.Contains(allowed, path.Base(method)) {
			t.Errorf("a gateway may call %s: %v", method, got)
		}
	}
}

func TestNodeMayNotMakeAnOperatorsDecisions(t *testing.T) {
	t.Parallel()
	reserved := strings.Fields("SetState Replicas Purge Purges Import AcceptLostDownloads AcceptLostCopies PutVulnDB Tunnel ApplySettings GetSettings EditTokens ListTokens")
	for method, roles := range callers {
		if got := slices.Contains(roles, Node); got == slices.Contains(reserved, path.Base(method)) {
			t.Errorf("a node may call %s: %v", method, got)
		}
	}
}

func TestOperatorMayNotActAsAMember(t *testing.T) {
	t.Parallel()
	reserved := strings.Fields(`Announce ReportGateway CheckIn RecordUsage ReportFile SyncDaily Digests Keys Tombstones Outdate Hosts FollowModuleIndex Place
		ExchangeEgress ScanInventory ScanRequirements SyncFindings SyncAges PingSource ListSamples ForgetSeed SyncSettings`)
	for method := range callers {
		if got := MayCall(Operator, method); got == slices.Contains(reserved, path.Base(method)) {
			t.Errorf("an operator may call %s: %v", method, got)
		}
	}
}

func TestGeneratedSectionsOfTheSecurityPageAreCurrent(t *testing.T) {
	t.Parallel()
	var table strings.Builder
	table.WriteString("|Permission|Gateway|Node|Operator|\n|-|-|-|-|\n")
	methods := 0
	for _, p := range permissions {
		methods += len(p.methods)
		table.WriteString("|" + p.doc + "|")
		for _, role := range []Role{Gateway, Node, Operator} {
			table.WriteString(map[bool]string{true: "Yes|", false: "No|"}[slices.Contains(p.roles, role)])
		}
		table.WriteString("\n")
	}
	if methods != len(callers) {
		t.Error("permissions lists a method twice")
	}
	golden.CheckSection(t, "../../../docs/deploy/security.md", "roles", table.String())
}
