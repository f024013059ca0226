package chaos

import (
	"net/http"
	"strings"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// smallZipMemory is the --zip-memory of the first gateway, in bytes.
const smallZipMemory = 4 << 20

// corruptSpools flips a bit in every spool file of the gateways. It first heals disruptive faults,
// because the clients of those files have to continue from a node.
func (c *chaos) corruptSpools() {
	c.healDisruptive()
	flipped := 0
	systest.Eventually(c.t, "a gateway to have a spool", func() bool {
		for _, gateway := range c.gateways {
			for _, f := range systest.OpenFiles(gateway, systest.SpoolFile) {
				if flipBitAndClose(f) == nil {
					flipped++
				}
			}
		}
		return flipped > 0
	})
	c.logf("corrupt %d spool files", flipped)
}

// popularize requests a zip that the first gateway has no room for, until it evicts another one.
// The regular load is too uniform to cause that.
func (c *chaos) popularize() {
	c.healDisruptive()
	gateway, next := c.gateways[0], c.cached.Any()
	name, sum := next(c.random)
	for !strings.HasSuffix(name, ".zip") || c.isInMemory(gateway, name) {
		name, sum = next(c.random)
	}
	c.logf("make %s popular at %s", name, gateway.Name)
	systest.EventuallyWithin(c.t, 5*time.Minute, name+" to be loaded into memory", func() bool {
		for range 100 {
			if err := systest.FetchAndVerify(gateway, name, sum); err != nil {
				c.t.Fatalf("%s: %v", name, err)
			}
		}
		return c.isInMemory(gateway, name)
	})
	if used := gateway.Metric("ringmod_http_zip_memory_bytes"); used > smallZipMemory {
		c.t.Errorf("%s uses %.0f bytes for zips, want at most %d", gateway.Name, used, smallZipMemory)
	}
}

// isInMemory needs a gateway without a spool, because a complete spool has the same Cache-Status.
func (c *chaos) isInMemory(gateway *harness.Process, name string) bool {
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodHead, gateway.URL()+"/"+name, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := gateway.Client().Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	resp.Body.Close()
	return resp.Header.Get("Cache-Status") == "ringmod; hit; detail=memory"
}
