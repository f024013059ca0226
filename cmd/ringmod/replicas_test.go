package main

import (
	"context"
	"strings"
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Replicas simulates a cluster whose replication factor stays 3 and whose node n2 is down.
func (m *fakeMember) Replicas(_ context.Context, req *ringmodv1.ReplicasRequest) (*ringmodv1.ReplicasResponse, error) {
	resp := &ringmodv1.ReplicasResponse{Replicas: 3, Nodes: []*ringmodv1.NodeReplicas{{Id: "n2", Region: "eu", Replicas: 3}}}
	if req.Replicas != nil {
		resp.Setting = &ringmodv1.ReplicaSetting{Count: req.GetReplicas(), Generation: 1}
	}
	return resp, nil
}

func TestReplicasCommandFailsIfTheReplicaCountIsInvalidOrNotApplied(t *testing.T) {
	t.Parallel()
	addr := serveMember(t, &fakeMember{})
	for _, test := range []struct {
		args      string
		exit      int
		listsNode bool
	}{{"", 0, false}, {"3", 0, true}, {"4", 1, true}, {"4 --json", 1, true}, {"0", 2, false}, {"6", 2, false}, {"x", 2, false}, {"2 3", 2, false}} {
		exit, stdout, stderr := runCLI(t, append([]string{"replicas", "--addr", addr}, strings.Fields(test.args)...)...)
		if exit != test.exit || strings.Contains(stdout, "n2") != test.listsNode {
			t.Errorf("replicas %s: exit %d, want %d:\n%s%s", test.args, exit, test.exit, stdout, stderr)
		}
	}
}

func TestReplicasCommandDoesNotAdviseUpgradingNodesThatAreDown(t *testing.T) {
	t.Parallel()
	_, stdout, stderr := runCLI(t, "replicas", "4", "--addr", serveMember(t, &fakeMember{}))
	if strings.Contains(stdout+stderr, "upgrade") {
		t.Errorf("got:\n%s%s", stdout, stderr)
	}
}
