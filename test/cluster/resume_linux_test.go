package cluster

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// resumeTest is a gateway and two nodes that store the same large zip. Each process has its own
// simulated network site, so that the bytes sent by each node can be counted.
type resumeTest struct {
	*wan.WAN

	cluster     *harness.Cluster
	gatewaySite *wan.Site
	nodes       map[string]*wan.Site
	zip         string
	size        int64
	sum         [32]byte
}

func newResumeTest(t *testing.T, size int64, seed uint64) *resumeTest {
	t.Helper()
	w := wan.New(t, 3, wan.Path{Rate: 100 << 20}, seed)
	r := &resumeTest{WAN: w, cluster: harness.NewCluster(t, "--offline"), gatewaySite: w.Sites[2], nodes: make(map[string]*wan.Site)}
	for i, site := range w.Sites[:2] {
		name := fmt.Sprintf("n%d", i+1)
		r.cluster.StartNode(harness.Spec{Name: name, Host: site})
		r.nodes[name] = site
	}
	m := upstreamtest.Module{Path: "example.com/big", Version: "v1.0.0", Pad: size}
	fake := upstreamtest.NewUnstarted(t, m)
	data := fake.Zip(m.Path, m.Version)
	r.zip, r.size, r.sum = r.cluster.Place(fake, m)[2], int64(len(data)), sha256.Sum256(data)
	return r
}

// sent returns the number of bytes that a node has sent to the gateway.
func (r *resumeTest) sent(name string) int64 { return r.Stats(r.nodes[name], r.gatewaySite).Bytes }

// killAfter kills the first node that sends more than n further bytes, and returns its name. It
// returns "" if stop is closed first.
func (r *resumeTest) killAfter(n int64, stop <-chan struct{}) (victim string) {
	limits := make(map[string]int64)
	for name := range r.nodes {
		limits[name] = r.sent(name) + n
	}
	for {
		for name := range r.nodes {
			if r.sent(name) > limits[name] {
				r.cluster.Member(name).Kill()
				return name
			}
		}
		select {
		case <-stop:
			return ""
		case <-time.After(100 * time.Microsecond):
		}
	}
}

// round downloads the zip, and kills the sending node once it has sent offset bytes.
func (r *resumeTest) round(t *testing.T, offset int64, env []string) {
	t.Helper()
	gateway := r.cluster.StartGateway(harness.Spec{Name: "g1", Host: r.gatewaySite, Env: env}) // start a new gateway in each round, so that it has no record of earlier failures
	defer gateway.Kill()
	r.cluster.WaitConverged()
	before := r.sent("n1") + r.sent("n2")
	victim, stop := make(chan string, 1), make(chan struct{})
	go func() { victim <- r.killAfter(offset, stop) }()
	if err := systest.FetchAndVerify(gateway, r.zip, r.sum); err != nil {
		t.Errorf("killed after %d bytes: %v", offset, err)
	}
	close(stop)
	// Allow for headers, gossip and buffered data.
	const slack = 8 << 20
	if all := r.sent("n1") + r.sent("n2") - before; all > r.size+r.size/20+slack {
		t.Errorf("killed after %d bytes: the nodes sent %d bytes of a zip of %d, want no byte twice", offset, all, r.size)
	}
	resumed := gateway.Metric(`ringmod_cluster_resumes_total{result="ok"}`) > 0
	// Both nodes begin to answer a hedged request, so an early victim may be the one whose answer is discarded.
	mayBeDiscarded := offset < slack && gateway.Metric("ringmod_cluster_hedges_total") > 0
	if !resumed && !mayBeDiscarded && offset < r.size-slack {
		t.Errorf("killed after %d bytes of %d: the gateway did not resume from the other node", offset, r.size)
	}
	if name := <-victim; name != "" {
		r.cluster.Restart(name)
	}
}

// The node that sends a large zip is killed at a random offset. The client must get the whole file,
// and the gateway must request only the remainder from the other replica.
func TestDownloadResumesFromAnotherReplicaWhenANodeDies(t *testing.T) { //nolint:paralleltest // transfers a lot of data
	rounds, size := 200, int64(50<<20)
	seed := uint64(time.Now().UnixNano())
	if suite.Short() {
		rounds, size, seed = 2, 24<<20, 1
	}
	t.Logf("seed %d, %d rounds", seed, rounds)
	random := rand.New(rand.NewPCG(seed, 0))
	r := newResumeTest(t, size, seed)
	for i := range rounds {
		r.round(t, random.Int64N(r.size), [][]string{nil, systest.NoSpool}[i%2])
	}
}
