package settingsadmin

import (
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestNoTokenIsCreatedWhileANodeWouldDropIt(t *testing.T) {
	t.Parallel()
	for features, wantError := range map[ring.Feature]bool{0: true, ring.KeepsCreatedTokens: false} {
		node := &ringmodv1.Member{Id: "n1", Role: ringmodv1.Role_ROLE_NODE, Features: uint64(features)}
		b := basis{reports: &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Member: node, Report: &ringmodv1.MemberReport{}}}}}
		e := &edit{req: &ringmodv1.EditTokensRequest{Create: "ci ci-JX2wq5bTdcqHmS *"}}
		if err := e.parse(); err != nil {
			t.Fatal(err)
		}
		if _, err := e.plan(b); (err != nil) != wantError {
			t.Errorf("features %b: got %v", features, err)
		}
	}
}
