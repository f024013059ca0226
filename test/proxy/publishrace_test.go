package proxy

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	publishers = 20 // concurrent publishers of each version
	parts      = 4  // number of parts into which steppingReader divides an upload
)

// countdown opens a latch after a number of steps. Each publisher takes one step per part that it
// sends, and one when it gets a response.
type countdown struct {
	left atomic.Int64 // remaining steps
	done *work.Latch  // opened when left reaches 0
}

func newCountdown(steps int) *countdown {
	r := &countdown{done: work.NewLatch()}
	r.left.Store(int64(steps))
	return r
}

func (r *countdown) step() {
	if r.left.Add(-1) == 0 {
		r.done.Open()
	}
}

// steppingReader reads a zip, and advances a countdown after each part.
type steppingReader struct {
	content   *bytes.Reader
	countdown *countdown
	left      int // remaining parts
}

// Read implements io.Reader.
func (s *steppingReader) Read(p []byte) (int, error) {
	for ; s.left > 0 && s.content.Len() <= int(s.content.Size())*(s.left-1)/parts; s.left-- {
		s.countdown.step()
	}
	return s.content.Read(p)
}

// publishCluster is a cluster of three gateways and three nodes that share an archive.
type publishCluster struct {
	*harness.Cluster

	t        *testing.T
	gateways []*harness.Process
	pad      []byte
	slowest  time.Duration // longest time until all gateways resolved a new version as @latest
}

// In each round, 20 publishers upload different content for one version through three gateways. A
// node is killed or stopped at a different point of each round.
func TestExactlyOneConcurrentPublisherWinsDespiteANodeFailure(t *testing.T) {
	t.Parallel()
	rounds, pad := 3, 1<<20
	if !suite.Short() {
		rounds, pad = 20, 20<<20
	}
	racePublishers(t, "file://"+t.TempDir(), nil, rounds, pad)
}

func TestExactlyOneConcurrentPublisherWinsInACloudStore(t *testing.T) {
	t.Parallel()
	for name, start := range archivetest.Emulators() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := start(t)
			racePublishers(t, e.Scheme+"://modules/go", e.Environ(e.URL), 3, 256<<10)
		})
	}
}

func racePublishers(t *testing.T, store string, env []string, rounds, pad int) {
	t.Helper()
	if given, err := strconv.Atoi(os.Getenv("PUBLISHROUNDS")); err == nil {
		rounds = given
	}
	fake := upstreamtest.New(t)
	c := &publishCluster{t: t, Cluster: harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error"), pad: make([]byte, pad)}
	_, _ = rand.Read(c.pad) // never fails
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--archive", store, "--disk-limit", "500MiB"}, Env: env})
	}
	for _, name := range []string{"g1", "g2", "g3"} {
		c.gateways = append(c.gateways, c.StartGateway(harness.Spec{Name: name, Flags: []string{"--auth-file", systest.TokenFile(t)}}))
	}
	for round := range rounds {
		c.WaitConverged()
		victim := []string{"n1", "n2", "n3"}[round%3]
		c.round(fmt.Sprintf("v1.%d.0", round), victim, 1+round*37%(publishers*(parts+1)))
		c.Restart(victim)
	}
	t.Logf("%d versions, each at all gateways within %v", rounds, c.slowest)
}

// round makes all publishers upload the version concurrently, and checks that exactly one succeeds.
// It kills or stops the node named victim after stopAt steps of a countdown.
func (c *publishCluster) round(version, victim string, stopAt int) {
	c.t.Helper()
	contents, r := make([][]byte, publishers), newCountdown(stopAt)
	statuses, bodies := make([]int, publishers), make([]string, publishers)
	for i := range contents {
		contents[i] = zipOf(c.t, version, strconv.Itoa(i), c.pad)
	}
	var publishing sync.WaitGroup
	for i, content := range contents {
		publishing.Go(func() {
			defer r.step()
			body := &steppingReader{bytes.NewReader(content), r, parts}
			statuses[i], bodies[i] = putZip(c.t, c.gateways[i%3], systest.PublishToken, version, body, int64(len(content)))
		})
	}
	go func() { // stopAt may never be reached, because a gateway need not read a whole zip
		publishing.Wait()
		r.done.Open()
	}()
	<-r.done.Opened()
	if stopAt%2 == 0 {
		c.Member(victim).Kill()
	} else {
		c.Member(victim).Stop()
	}
	publishing.Wait()
	finished := time.Now()
	for _, g := range c.gateways {
		c.Eventually(systest.Timeout, version+" is @latest", func(*harness.Process) error { return checkLatest(c.t, g, version) })
	}
	c.slowest = max(c.slowest, time.Since(finished))
	winner := -1
	for i, status := range statuses {
		switch {
		case status == http.StatusConflict:
		case winner < 0 && (status == http.StatusCreated || status == http.StatusOK):
			winner = i
		default:
			c.t.Errorf("%s: publisher %d got %d %s", version, i, status, bodies[i])
		}
	}
	if winner < 0 {
		c.t.Fatalf("%s: no publisher has won", version)
	}
	for _, g := range c.gateways {
		sum, err := systest.Digest(c.t.Context(), g.URL()+"/example.com/lib/@v/"+version+".zip")
		if err != nil || sum != sha256.Sum256(contents[winner]) {
			c.t.Errorf("%s: the served zip differs from the winner's, %v", version, err)
		}
	}
}
