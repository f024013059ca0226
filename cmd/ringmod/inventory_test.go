package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type affectedNode struct {
	ringmodv1.UnimplementedImpactServiceServer
}

func (affectedNode) Vulns(context.Context, *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error) {
	return &ringmodv1.VulnsResponse{
		Findings: []*ringmodv1.VulnFinding{{Id: "GO-1", Module: "a.test/a", Version: "v1.0.0"}},
		Database: &ringmodv1.VulnDBInfo{},
	}, nil
}

func TestVulnAcceptsFindingsOnlyWithRulesOnTheCommandLine(t *testing.T) {
	server := grpc.NewServer()
	ringmodv1.RegisterImpactServiceServer(server, affectedNode{})
	t.Cleanup(server.Stop)
	addr := listen(t, func(l net.Listener) { _ = server.Serve(l) })
	file := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(file, []byte("rules: []\nexceptions: [{modules: a.test/a, reason: Later., expires: 2999-01-01}]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("RINGMOD_RULES", file)
	t.Setenv("RINGMOD_DEFAULT_RULES", file)
	for want, flags := range map[int][]string{3: nil, 0: {"--rules", file}, 2: {"--rules", file + ".missing"}} {
		if exit, stdout, stderr := runCLI(t, append([]string{"vuln", "--addr", addr}, flags...)...); exit != want {
			t.Errorf("%q: exit status %d, want %d: %s%s", flags, exit, want, stdout, stderr)
		}
	}
}

func TestUsesRejectsAnInvalidModuleAsAUsageError(t *testing.T) {
	t.Parallel()
	for _, arg := range []string{"a.test/x/*", "a.test/x/...", "a.test/x@0.3.7"} {
		if exit, _, stderr := runCLI(t, "uses", arg); exit != 2 || strings.Contains(stderr, "mean a.test/x/...") {
			t.Errorf("%s: got exit status %d, %q", arg, exit, stderr)
		}
	}
}
