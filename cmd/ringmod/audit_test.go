package main

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeAuditMember reports an audit without findings, and has only example.com/M cached.
type fakeAuditMember struct {
	ringmodv1.UnimplementedAdminServiceServer
}

func (fakeAuditMember) Audit(_ *ringmodv1.AuditRequest, stream grpc.ServerStreamingServer[ringmodv1.AuditResponse]) error {
	return stream.Send(&ringmodv1.AuditResponse{NodeId: "n1", Done: true})
}

func (h fakeAuditMember) Held(ctx context.Context, req *ringmodv1.HeldRequest) (*ringmodv1.HeldResponse, error) {
	switch {
	case req.GetName() == "example.com/M":
		return &ringmodv1.HeldResponse{Versions: []string{"example.com/M@v1.0.0"}}, nil
	default:
		return &ringmodv1.HeldResponse{Near: []string{"example.com/M"}}, nil
	}
}

func TestAuditReportsModulesThatAreNotCached(t *testing.T) {
	t.Parallel()
	const noChanges = "No upstream changes found for cached versions.\n"
	for _, row := range []struct {
		args string
		want string
	}{
		{"", noChanges},
		{"example.com/M", noChanges},
		{"example.com/m", "No version of example.com/m is cached. Similar cached entries: example.com/M.\n"},
		{"example.com/m example.com/M", "No version of example.com/m is cached. Similar cached entries: example.com/M.\n" + noChanges},
	} {
		addr := listen(t, func(l net.Listener) {
			server := grpc.NewServer()
			ringmodv1.RegisterAdminServiceServer(server, fakeAuditMember{})
			_ = server.Serve(l)
		})
		exit, stdout, stderr := runCLI(t, append([]string{"audit", "--addr", addr}, strings.Fields(row.args)...)...)
		if exit != 0 || stdout != row.want || stderr != "" {
			t.Errorf("%q: exit status %d, %q, %q, want %q", row.args, exit, stdout, stderr, row.want)
		}
	}
}
