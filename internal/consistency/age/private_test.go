package age

import (
	"testing"

	"github.com/ringmod/ringmod/internal/modules/privacy"
)

func TestModuleThatIsPrivateOnAnyMemberIsNotLookedUp(t *testing.T) {
	t.Parallel()
	for _, where := range []string{"nowhere", "gateway", "learned by the gateway", "learned by the node"} {
		inCluster(t, func(t *testing.T, c *cluster) {
			t.Helper()
			c.publish("v1.0.0")
			c.zips["v1.0.0"] = "zip"
			n, client := c.start("a", 0), c.gateway("a")
			switch where {
			case "gateway":
				client.cfg.Private = privacy.New(publicPath)
			case "learned by the gateway":
				client.cfg.Private = privacy.New("")
				client.cfg.Private.Learn(publicPath)
			case "learned by the node":
				n.cfg.Private.Learn(publicPath)
			}
			c.age(client, publicPath, "v1.0.0", false)
			c.age(client, publicPath, "v1.0.0", true)
			c.with(func() {
				if (c.lookups > 0) != (where == "nowhere") {
					t.Errorf("%s: %d lookups", where, c.lookups)
				}
			})
		})
	}
}
