//go:build unix

package cluster

import (
	"crypto/sha256"
	"io"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The go command never retries, so a gateway that has no upstream of its own must wait for its only
// node to return instead of failing requests.
func TestRequestsSurviveAPauseOrRestartOfTheOnlyNode(t *testing.T) {
	t.Parallel()
	const name, outage = "example.com/large/@v/v1.0.0.zip", 4 * time.Second
	for fault, interrupt := range map[string]func(c *harness.Cluster, restore <-chan time.Time){
		"paused": func(c *harness.Cluster, restore <-chan time.Time) {
			c.Member("n1").Freeze()
			<-restore
			c.Member("n1").Thaw()
		},
		"restarted": func(c *harness.Cluster, restore <-chan time.Time) {
			c.Member("n1").Kill()
			<-restore
			c.Restart("n1")
		},
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/large", Version: "v1.0.0", Pad: 32 << 20})
			c := harness.NewCluster(t, "--sumdb", "off")
			c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--upstream", fake.URL}})
			gateway := c.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--upstream", "off"}})
			c.WaitConverged()
			want := sha256.Sum256(fake.Zip("example.com/large", "v1.0.0"))
			resp, err := gateway.Client().Get(gateway.URL() + "/" + name)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()

			results := make(chan error, 2)
			transferred := sha256.New()
			defer time.AfterFunc(time.Second, func() {
				go func() {
					_, err := io.Copy(transferred, resp.Body)
					results <- err
				}()
				results <- systest.FetchAndVerify(gateway, "example.com/large/@v/v1.0.0.mod", sha256.Sum256(fake.Mod("example.com/large", "v1.0.0")))
			}).Stop()
			interrupt(c, time.After(outage))
			for range cap(results) {
				if err := <-results; err != nil {
					t.Error(err)
				}
			}
			if got := [32]byte(transferred.Sum(nil)); got != want {
				t.Errorf("the interrupted transfer has SHA-256 %x, want %x", got, want)
			}
		})
	}
}
