package cluster

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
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
	return fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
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
	name := methodName(m)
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
	methods := offeredMethods(t, operator)
	for _, m := range methods {
		if !slices.ContainsFunc(allRoles(), func(role identity.Role) bool { return identity.MayCall(role, methodName(m)) }) {
			t.Errorf("the node offers %s, which no role may call", methodName(m))
		}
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
			if identity.MayCall(role, method) {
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
