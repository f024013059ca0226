package presence_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestGatewayAddressIsNotAWildcard(t *testing.T) {
	t.Parallel()
	for want, g := range map[string]*ringmodv1.GatewayReport{
		"":                nil,
		"https://go.test": {Url: "https://go.test", Host: "g1", Address: "[::]:443"},
		"g1:8080":         {Host: "g1", Address: "[::]:8080"},
		"g2:80":           {Host: "g2", Address: "0.0.0.0:80"},
		"10.0.0.1:80":     {Host: "g3", Address: "10.0.0.1:80"},
	} {
		if got := presence.GatewayAddress(g); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
