package compat

import (
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
)

func TestPurgeThroughAReleasedNodeIsStillListedAfterItsLift(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, releasesWithoutSettings-1, purgeIsStillListedAfterItsLift)
}

func purgeIsStillListedAfterItsLift(t *testing.T, program string) {
	t.Helper()
	c := harness.NewCluster(t, "--upstream", "off", "--sumdb", "off")
	old, n2 := c.StartNode(harness.Spec{Name: "n1", Program: program}), c.StartNode(harness.Spec{Name: "n2"})
	c.WaitConverged()
	for _, flags := range [][]string{{"--addr", old.GRPC, "--reason", "leak"}, {"--addr", n2.GRPC, "--lift"}} {
		if exit, out, text := harness.Run(t, nil, append([]string{"purge", "example.com/a@v1.0.0"}, flags...)...); exit != 0 {
			t.Fatalf("%q: %s%s", flags, out, text)
		}
	}
	req := &ringmodv1.ListChangesRequest{Kinds: []string{"purge"}}
	_, oldErr := ringmodv1.NewChangeServiceClient(old.Conn()).ListChanges(t.Context(), req)
	r, err := ringmodv1.NewChangeServiceClient(n2.Conn()).ListChanges(t.Context(), req)
	if len(r.GetChanges()) != 1 || r.GetChanges()[0].GetReason() != "leak" || r.GetCoverage().GetPartial() != (oldErr != nil) {
		t.Errorf("got %v, %v", r, err)
	}
}
