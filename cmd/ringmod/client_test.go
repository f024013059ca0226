package main

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness/reserve"
)

// fakeMember is an AdminService that returns canned responses and records Explain requests.
type fakeMember struct {
	ringmodv1.UnimplementedAdminServiceServer

	status          *ringmodv1.StatusResponse
	err             error
	explainRequests chan *ringmodv1.ExplainRequest // receives each Explain request; must be buffered if Explain is called
	drainResponses  []*ringmodv1.DrainResponse     // responses to a Drain request for n3
}

func (m *fakeMember) Status(_ context.Context, req *ringmodv1.StatusRequest) (*ringmodv1.StatusResponse, error) {
	if req.GetLocal() {
		return nil, status.Error(codes.InvalidArgument, "unexpected local status request")
	}
	return m.status, m.err
}

func (m *fakeMember) Explain(_ context.Context, req *ringmodv1.ExplainRequest) (*ringmodv1.ExplainResponse, error) {
	m.explainRequests <- req
	return &ringmodv1.ExplainResponse{ViewSeq: 7}, m.err
}

// listen opens a loopback listener, passes it to serve in a goroutine, and returns its address.
func listen(t *testing.T, serve func(net.Listener)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go serve(l)
	return l.Addr().String()
}

func serveMember(t *testing.T, m *fakeMember, options ...grpc.ServerOption) string {
	t.Helper()
	server := grpc.NewServer(append(wire.ServerOptions(new(wire.Pool)), options...)...)
	if m != nil {
		ringmodv1.RegisterAdminServiceServer(server, m)
	}
	t.Cleanup(server.Stop)
	return listen(t, func(l net.Listener) { _ = server.Serve(l) })
}

// runCLI runs ringmod in this process with the given arguments.
func runCLI(t *testing.T, args ...string) (exit int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	exit = run(t.Context(), args, &out, &errs)
	return exit, out.String(), errs.String()
}

func TestStatusJSONRoundTripsAndIncludesZeroValues(t *testing.T) {
	t.Parallel()
	want := &ringmodv1.StatusResponse{
		MemberId: "n1", View: &ringmodv1.View{Cluster: "ringmod", ViewDigest: 1<<64 - 1, ViewSeq: 42},
		Members: []*ringmodv1.MemberStatus{{Member: &ringmodv1.Member{Id: "n1", Region: "eu"}, Report: &ringmodv1.MemberReport{DiskUsed: 1 << 60}}},
		Regions: []*ringmodv1.RegionStatus{{Region: "eu", Nodes: 3, PartitionsBelowReplicas: 5}},
		Health:  &ringmodv1.Health{Verdict: ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED, Reasons: []*ringmodv1.HealthReason{{Code: "node-down", Text: "n2 is down"}}},
	}
	addr := serveMember(t, &fakeMember{status: want})
	exit, stdout, stderr := runCLI(t, "status", "--json", "--addr", addr)
	if exit != 0 || stderr != "" {
		t.Fatalf("exit status %d, %q", exit, stderr)
	}
	var got ringmodv1.StatusResponse
	if err := protojson.Unmarshal([]byte(stdout), &got); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(&got, want) {
		t.Errorf("got %v, want %v", &got, want)
	}
	// Scripts rely on these field names, and on zero values being present.
	for _, field := range []string{
		`  "member_id": "n1"`, `"partitions_below_replicas": 5`, `"partitions_unavailable": 0`, `"up": false`, `"view_digest": "18446744073709551615"`,
	} {
		if !strings.Contains(stdout, field) {
			t.Errorf("no %s in\n%s", field, stdout)
		}
	}
	if exit, table, _ := runCLI(t, "status", "--addr", addr); exit != 0 || !strings.HasPrefix(table, "cluster ringmod, reported by n1") {
		t.Errorf("without --json: exit status %d, %q", exit, table)
	}
}

func TestExplainParsesItsArgumentAsModuleOrRequestPath(t *testing.T) {
	t.Parallel()
	m := &fakeMember{explainRequests: make(chan *ringmodv1.ExplainRequest, 1)}
	addr := serveMember(t, m)
	module := func(path, version string) *ringmodv1.ExplainRequest {
		return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path, Version: version}}}
	}
	target := func(name string) *ringmodv1.ExplainRequest {
		return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: name}}
	}
	for arg, want := range map[string]*ringmodv1.ExplainRequest{
		"golang.org/x/mod":                                            module("golang.org/x/mod", ""),
		"golang.org/x/mod@v0.42.0":                                    module("golang.org/x/mod", "v0.42.0"),
		"github.com/Azure/azure-sdk-for-go@latest":                    module("github.com/Azure/azure-sdk-for-go", "latest"),
		"golang.org/x/mod@master":                                     module("golang.org/x/mod", "master"),
		"/golang.org/x/mod/@v/list":                                   target("golang.org/x/mod/@v/list"),
		"https://127.0.0.1:8080/github.com/%21azure/a/@v/v1.0.0.zip":  target("github.com/!azure/a/@v/v1.0.0.zip"),
		"http://localhost:8080/golang.org/x/mod/@latest":              target("golang.org/x/mod/@latest"),
		"sumdb/sum.golang.org/lookup/golang.org/x/mod@v0.42.0":        target("sumdb/sum.golang.org/lookup/golang.org/x/mod@v0.42.0"),
		"http://localhost:8080/sumdb/sum.golang.org/tile/8/0/001.p/7": target("sumdb/sum.golang.org/tile/8/0/001.p/7"),
	} {
		exit, stdout, stderr := runCLI(t, "explain", arg, "--json", "--addr", addr)
		if exit != 0 || stderr != "" || !strings.Contains(stdout, `"view_seq": "7"`) {
			t.Fatalf("%s: exit status %d, %q, %q", arg, exit, stdout, stderr)
		}
		if got := <-m.explainRequests; !proto.Equal(got, want) {
			t.Errorf("%s: got request %v, want %v", arg, got, want)
		}
	}
}

func TestFailedAdminCommandPrintsAOneLineError(t *testing.T) {
	t.Parallel()
	closed := reserve.Address(t)
	silent := listen(t, func(l net.Listener) {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			defer conn.Close()
		}
	})
	web := listen(t, func(l net.Listener) { _ = http.Serve(l, http.NotFoundHandler()) })
	member := func(err error) string { return serveMember(t, &fakeMember{err: err}) }
	const hint = "--addr"
	tests := []struct {
		name string
		args []string
		exit int
		want string // substring of the error line
	}{
		{"no listener", []string{"status", "--addr", closed}, 1, hint},
		{"no listener for explain", []string{"explain", "example.com/m", "--addr", closed}, 1, hint},
		{"unresponsive server", []string{"status", "--addr", silent, "--timeout", "100ms"}, 1, hint},
		{"a web server", []string{"status", "--addr", web}, 1, hint},
		{"unrelated gRPC server", []string{"status", "--addr", serveMember(t, nil)}, 1, "is not a ringmod member"},
		{"permission denied", []string{"status", "--addr", member(status.Error(codes.PermissionDenied, "gateway g1\nmay not"))}, 1, ": gateway g1 may not"},
		{
			"internal error",
			[]string{"status", "--addr", member(wire.Status(&cacheapi.Error{Reason: cacheapi.Internal, Text: "the member failed while answering"}))},
			1, "ringmod: the member failed while answering",
		},
		{"invalid module", []string{"explain", "not a module", "--addr", closed}, 1, `"not a module": missing dot`},
		{"invalid version", []string{"explain", "example.com/m@../..", "--addr", closed}, 1, "not a version"},
		{"invalid target", []string{"explain", "example.com/m/@v/v1.0.0.exe", "--addr", closed}, 1, "not of the form"},
		{"explain without a module", []string{"explain"}, 2, "ringmod explain MODULE"},
		{"explain with two modules", []string{"explain", "example.com/a", "example.com/b"}, 2, "ringmod explain MODULE"},
		{"invalid address", []string{"status", "--addr", "8082"}, 2, "host:port"},
		{"zero timeout", []string{"status", "--timeout", "0s"}, 2, "--timeout"},
		{"incomplete mTLS flags", []string{"status", "--peer-ca", "ca.pem"}, 2, "must be set together"},
		{"missing certificate files", []string{"status", "--peer-ca", "x", "--peer-cert", "x", "--peer-key", "x"}, 2, "--peer-cert"},
		{"unexpected argument", []string{"status", "n1"}, 2, "n1"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			exit, stdout, stderr := runCLI(t, test.args...)
			if exit != test.exit || stdout != "" {
				t.Errorf("exit status %d and %q, want %d and nothing", exit, stdout, test.exit)
			}
			if strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, test.want) || len(stderr) > 400 {
				t.Errorf("got %q, want one line with %q", stderr, test.want)
			}
		})
	}
}

func TestStatusFailsIfOnlyOneSideUsesMTLS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca, err := identity.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	path := func(name string) string { return filepath.Join(dir, name) }
	write := func(name string, data []byte) {
		if err := os.WriteFile(path(name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	caCert, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	write("ca.pem", caCert)
	for _, ident := range []identity.Identity{{Cluster: "test", Role: identity.Node, ID: "n1"}, {Cluster: "test", Role: identity.Operator, ID: "me"}} {
		cert, key, err := ca.Issue(ident)
		if err != nil {
			t.Fatal(err)
		}
		write(ident.ID+".pem", cert)
		write(ident.ID+"-key.pem", key)
	}
	creds, err := identity.Open(identity.Config{Cert: path("n1.pem"), Key: path("n1-key.pem"), CA: path("ca.pem")})
	if err != nil {
		t.Fatal(err)
	}
	m := &fakeMember{status: &ringmodv1.StatusResponse{MemberId: "n1"}}
	addr := serveMember(t, m, creds.ServerOptions()...)
	certs := []string{"--peer-cert", path("me.pem"), "--peer-key", path("me-key.pem"), "--peer-ca", path("ca.pem")}

	if exit, stdout, stderr := runCLI(t, append([]string{"status", "--json", "--addr", addr}, certs...)...); exit != 0 || !strings.Contains(stdout, `"member_id": "n1"`) {
		t.Errorf("with certificates: exit status %d, %q, %q", exit, stdout, stderr)
	}
	if exit, _, stderr := runCLI(t, "status", "--addr", addr); exit != 1 || !strings.Contains(stderr, "--peer-cert") {
		t.Errorf("without certificates: exit status %d, %q", exit, stderr)
	}
	plaintextAddr := serveMember(t, m)
	if exit, _, stderr := runCLI(t, append([]string{"status", "--addr", plaintextAddr}, certs...)...); exit != 1 || strings.Count(stderr, "\n") != 1 {
		t.Errorf("with certificates against a member without mTLS: exit status %d, %q", exit, stderr)
	}
}

func TestStatusReadsFlagsFromEnvironment(t *testing.T) {
	addr := serveMember(t, &fakeMember{status: &ringmodv1.StatusResponse{MemberId: "n1"}})
	t.Setenv("RINGMOD_ADDR", addr)
	t.Setenv("RINGMOD_JSON", "true")
	if exit, stdout, stderr := runCLI(t, "status"); exit != 0 || !strings.Contains(stdout, `"member_id": "n1"`) {
		t.Errorf("exit status %d, %q, %q", exit, stdout, stderr)
	}
}
