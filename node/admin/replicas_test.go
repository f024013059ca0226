package admin_test

import (
	"context"
	"testing"
	"testing/synctest"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestReplicasRPCReportsUnresponsiveNodesAsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &scrubCluster{cluster: newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""), entry("n3", "eu", ""))}
		c.behaviors["n2"] = dead
		cfg := c.config("n1")
		cfg.SetReplicas = func(context.Context, int) error { return nil }
		c.replaceMember("n1", cfg)
		r, err := c.operator("n1").Replicas(t.Context(), &ringmodv1.ReplicasRequest{Replicas: new(uint32(3))})
		if err != nil || len(r.GetNodes()) < 3 {
			t.Fatal(r, err)
		}
		for _, n := range r.GetNodes() {
			if n.GetUp() != (n.GetId() != "n2") {
				t.Errorf("got %v, want only n2 down", n)
			}
		}
	})
}
