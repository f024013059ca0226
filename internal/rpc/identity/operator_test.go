package identity

import (
	"context"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

func TestOperatorNameComesFromTheCertificateOrARelayingNode(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		caller  Identity // zero if there is no certificate
		claimed string
		want    string
	}{
		{Identity{"c", Operator, "ann"}, "", "ann"},
		{Identity{"c", Operator, "ann"}, "bob", "ann"},
		{Identity{"c", Node, "n1"}, "", ""},
		{Identity{"c", Node, "n1"}, "bob", "bob"},
		{Identity{"c", Node, "n1"}, "bob\nmsg=forged", ""},
		{Identity{"c", Gateway, "g1"}, "bob", ""},
		{Identity{}, "bob", ""},
	} {
		ctx := t.Context()
		if row.caller.Role != "" {
			ctx = peer.NewContext(ctx, &peer.Peer{AuthInfo: authInfo{id: row.caller}})
		}
		if row.claimed != "" {
			ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(operatorMetadata, row.claimed))
		}
		if got := OperatorOf(ctx); got != row.want {
			t.Errorf("%v claiming to relay for %q: got %q, want %q", row.caller, row.claimed, got, row.want)
		}
		if got := outgoingOperator(PassOn(ctx)); got != row.want {
			t.Errorf("%v claiming to relay for %q: passed on as %q, want %q", row.caller, row.claimed, got, row.want)
		}
	}
}

func outgoingOperator(ctx context.Context) string {
	sent, _ := metadata.FromOutgoingContext(ctx)
	for _, name := range sent.Get(operatorMetadata) {
		return name
	}
	return ""
}
