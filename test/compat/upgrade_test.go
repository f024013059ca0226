package compat

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// balancer distributes requests to gateways round-robin. A removed gateway gets no new requests,
// but may still be sending response bodies.
type balancer struct {
	mu       sync.RWMutex
	gateways []*harness.Process
	turn     atomic.Int64
}

func (b *balancer) get(name string) (*http.Response, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	gateway := b.gateways[b.turn.Add(1)%int64(len(b.gateways))]
	return gateway.Client().Get(gateway.URL() + "/" + name)
}

func (b *balancer) set(gateways ...*harness.Process) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gateways = gateways
}

// traffic is a group of clients that read objects until they are stopped.
type traffic struct {
	to        balancer
	want      map[string][]byte
	completed atomic.Int64
	stopping  atomic.Bool
	clients   sync.WaitGroup
}

func (tr *traffic) start(t *testing.T, clients int) {
	t.Helper()
	for range clients {
		tr.clients.Go(func() {
			for !tr.stopping.Load() {
				for name, want := range tr.want { // map iteration makes the order random
					if err := tr.to.read(name, want); err != nil {
						t.Errorf("%s %v", time.Now().Format("15:04:05.000"), err)
						return
					}
					tr.completed.Add(1)
				}
			}
		})
	}
	t.Cleanup(tr.stop)
}

func (tr *traffic) stop() {
	tr.stopping.Store(true)
	tr.clients.Wait()
}

// more waits for 200 more requests to succeed.
func (tr *traffic) more(t *testing.T) {
	t.Helper()
	const n = 200
	want := tr.completed.Load() + n
	systest.EventuallyWithin(t, time.Minute, "more successful requests", func() bool { return t.Failed() || tr.completed.Load() >= want })
	if t.Failed() {
		t.FailNow()
	}
}

// read requests the named target and returns an error unless the response has status 200 and the
// given body.
func (b *balancer) read(name string, want []byte) error {
	resp, err := b.get(name)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || !slices.Equal(body, want) {
		return fmt.Errorf("%s: status %d, %d bytes (%.200q), %w", resp.Request.URL, resp.StatusCode, len(body), body, err)
	}
	return nil
}

// The nodes and gateways of a cluster that runs the latest release are upgraded one at a time while
// clients read. No request may fail or reach upstream.
func TestRollingUpgradeUnderLoadFailsNoRequests(t *testing.T) {
	t.Parallel()
	program := released(t)
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	nodes, gateways := []string{"n1", "n2", "n3"}, []string{"g1", "g2"}
	for _, name := range nodes {
		c.StartNode(harness.Spec{Name: name, Program: program})
	}
	for _, name := range gateways {
		c.StartGateway(harness.Spec{Name: name, Program: program, Env: []string{"TMPDIR=/nonexistent"}}) // disables the spool, so that zip requests reach the nodes
	}
	c.WaitConverged()
	load := &traffic{want: map[string][]byte{}}
	for i := range 20 {
		m := upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0", Pad: 200 << 10}
		fake.Add(m)
		c.Place(fake, m)
		maps.Copy(load.want, harness.Files(fake, m))
	}
	load.to.set(c.Member("g1"), c.Member("g2"))
	load.start(t, 8)
	for _, name := range nodes {
		load.more(t)
		c.Member(name).Stop()
		load.more(t)
		c.Upgrade(name).WaitReady(time.Minute)
	}
	for i, name := range gateways {
		load.more(t)
		load.to.set(c.Member(gateways[1-i]))
		c.Member(name).Stop()
		c.Upgrade(name).WaitReady(time.Minute)
		load.to.set(c.Member("g1"), c.Member("g2"))
	}
	c.WaitConverged()
	load.more(t)
	load.stop()
	if got := fake.Requests(); len(got) > 0 {
		t.Errorf("upstream requests %q, want none", got)
	}
	systest.Within(t, 30*time.Second, "the status lists exactly the running members", func() error {
		r, err := ringmodv1.NewAdminServiceClient(c.Member("n1").Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
		if err == nil && (len(r.GetHealth().GetReasons()) > 0 || len(r.GetMembers()) != len(c.Running()) ||
			len(health.Gateways(r)) != len(gateways) || len(health.ExpectedGateways(r)) != len(gateways)) {
			err = fmt.Errorf("%v", r)
		}
		return err
	})
}
