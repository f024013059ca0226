package main

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestStatusComparesKeysIfAnOlderMemberDoesNot(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	healthtest.SetKeys(r, "12", "ef")
	_, stdout, stderr := runCLI(t, "status", "--json", "--addr", serveMember(t, &fakeMember{status: r}))
	var got ringmodv1.StatusResponse
	if err := protojson.Unmarshal([]byte(stdout), &got); err != nil || len(got.GetRotations()) != 1 || !got.GetRotations()[0].GetNextStepSafe() {
		t.Errorf("got %v, %v, %s", got.GetRotations(), err, stderr)
	}
}
