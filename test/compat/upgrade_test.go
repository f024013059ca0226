package compat

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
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
	open     bool // private modules need no token
}

func (b *balancer) get(name, token string) (*http.Response, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	gateway := b.gateways[b.turn.Add(1)%int64(len(b.gateways))]
	return getWithToken(gateway, name, token)
}

// getWithToken requests a target from p, like a reverse proxy. An empty token makes the request anonymous.
func getWithToken(p *harness.Process, name, token string) (*http.Response, error) {
	req, err := http.NewRequest(http.MethodGet, p.URL()+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Forwarded-For", "192.0.2.1")
	if token != "" {
		req.SetBasicAuth("token", token)
	}
	return p.Client().Do(req)
}

// statusOf returns the status of a response to getWithToken.
func statusOf(t *testing.T, p *harness.Process, name, token string) int {
	t.Helper()
	resp, err := getWithToken(p, name, token)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func (b *balancer) set(gateways ...*harness.Process) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gateways = gateways
}

// The shared token file of these tests lets anyone read public modules, and readerToken all.
const (
	privateHost  = "corp.example"
	readerToken  = "reader-0123456789abcdef"
	sharedTokens = "ci " + readerToken + " *\npublic - *,!" + privateHost + "\n"
)

// traffic is a group of clients that read objects until they are stopped. They request each private
// object with and without a token.
type traffic struct {
	to        balancer
	want      map[string][]byte
	completed atomic.Int64
	paced     atomic.Bool // the clients pause between objects
	stopping  atomic.Bool
	clients   sync.WaitGroup
}

func (tr *traffic) start(t *testing.T, clients int) {
	t.Helper()
	for range clients {
		tr.clients.Go(func() {
			for !tr.stopping.Load() {
				for name, want := range tr.want { // map iteration makes the order random
					if err := tr.to.check(name, want); err != nil {
						t.Errorf("%s %v", time.Now().Format("15:04:05.000"), err)
						return
					}
					tr.completed.Add(1)
					if tr.paced.Load() {
						time.Sleep(100 * time.Millisecond)
					}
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

// sustain keeps up a light load for d, so that the members' timers expire.
func (tr *traffic) sustain(t *testing.T, d time.Duration) {
	t.Helper()
	tr.paced.Store(true)
	defer tr.paced.Store(false)
	for start := time.Now(); time.Since(start) < d; {
		tr.more(t)
	}
}

// check returns an error unless the named target can be read, and needs a token if it is private.
func (b *balancer) check(name string, want []byte) error {
	if b.open || !strings.HasPrefix(name, privateHost) {
		return b.read(name, "", want)
	}
	resp, err := b.get(name, "")
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, resp.Body) // keeps the connection
	resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized {
		return fmt.Errorf("%s: status %d without a token, want 401", resp.Request.URL, resp.StatusCode)
	}
	return b.read(name, readerToken, want)
}

// read requests the named target and returns an error unless the response has status 200 and the
// given body.
func (b *balancer) read(name, token string, want []byte) error {
	resp, err := b.get(name, token)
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

// rollout is a cluster with shared settings whose members are replaced while clients read.
type rollout struct {
	*harness.Cluster

	nodes, gateways []string
	upstream        *upstreamtest.Server
	load            *traffic
	keys            string // the directory of the cluster keys; empty with --insecure
}

// security is how the cluster of a rollout is protected.
type security struct{ keys, tokens bool }

// startRollout starts the cluster with the latest release, and its load.
func startRollout(t *testing.T, s security) *rollout {
	t.Helper()
	program, fake := released(t), upstreamtest.New(t)
	r := &rollout{
		Cluster: harness.NewCluster(t, "--upstream", fake.URL, "--private", privateHost),
		nodes:   []string{"n1", "n2", "n3"}, gateways: []string{"g1", "g2"}, upstream: fake, load: &traffic{want: map[string][]byte{}},
	}
	if s.keys {
		r.keys = filepath.Join(t.TempDir(), "keys")
		if status, _, text := harness.RunProgram(t, program, nil, "init", r.keys, "--cluster", keyedCluster); status != 0 {
			t.Fatalf("init: status %d: %s", status, text)
		}
	}
	for _, name := range r.nodes {
		r.startNode(name, program)
	}
	for _, name := range r.gateways {
		r.startGateway(name, program)
	}
	r.WaitConverged()
	apply := func(tokens string) {
		applySettings(t, program, r.Member("n1"), append(r.operatorFlags(), "--auth-file", writeFile(t, tokens))...)
	}
	if s.tokens {
		apply(sharedTokens)
	}
	r.load.to.open = !s.tokens
	for i := range 10 {
		for _, host := range []string{"example.com", privateHost} {
			m := upstreamtest.Module{Path: fmt.Sprintf("%s/m%d", host, i), Version: "v1.0.0", Pad: 200 << 10}
			fake.Add(m)
			r.Place(fake, m)
			maps.Copy(r.load.want, harness.Files(fake, m))
		}
	}
	r.load.to.set(r.Member("g1"), r.Member("g2"))
	r.load.start(t, 8)
	if !s.tokens {
		apply("anyone - *\n") // the changelog's step
	}
	return r
}

const keyedCluster = "rollout"

func (r *rollout) operatorFlags() []string {
	if r.keys == "" {
		return nil
	}
	return []string{"--cluster-key-file", filepath.Join(r.keys, "operator.key")}
}

func (r *rollout) memberFlags(role string) []string {
	if r.keys == "" {
		return nil
	}
	return []string{"--insecure=false", "--cluster", keyedCluster, "--cluster-key-file", filepath.Join(r.keys, role+".key")}
}

// query runs an admin command with --json, and decodes its output.
func (r *rollout) query(t *testing.T, result proto.Message, args ...string) error {
	t.Helper()
	_, out, text := harness.Run(t, nil, slices.Concat(args, r.operatorFlags(), []string{"--json", "--addr", r.Member("n1").GRPC})...)
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(out), result); err != nil {
		return fmt.Errorf("%w: %s", err, text)
	}
	return nil
}

// revisions returns the IDs of the shared settings that are in force.
func (r *rollout) revisions(t *testing.T) []uint64 {
	t.Helper()
	var shown ringmodv1.GetSettingsResponse
	if err := r.query(t, &shown, "settings", "show"); err != nil || len(shown.GetCurrent()) == 0 {
		t.Fatalf("settings show: %v, %v", &shown, err)
	}
	return shown.GetCurrent()
}

func (r *rollout) startNode(name, program string) *harness.Process {
	return r.StartNode(harness.Spec{Name: name, Program: program, Flags: append(r.memberFlags("node"), "--private-upstream", r.upstream.URL)})
}

func (r *rollout) startGateway(name, program string) *harness.Process {
	s := harness.Spec{Name: name, Program: program, Flags: r.memberFlags("gateway")}
	s.Env = []string{"TMPDIR=/nonexistent"} // disables the spool, so that zip requests reach the nodes
	if r.keys != "" {                       // a gateway's key cannot gossip
		for _, node := range r.nodes {
			s.ViewFrom = append(s.ViewFrom, r.Member(node).GRPC)
		}
	}
	return r.StartGateway(s)
}

func (r *rollout) replaceNodes(t *testing.T, program string) {
	t.Helper()
	for _, name := range r.nodes {
		r.load.more(t)
		r.Member(name).Stop()
		r.load.more(t)
		r.startNode(name, program).WaitReady(time.Minute)
	}
	r.load.more(t)
}

func (r *rollout) replaceGateways(t *testing.T, program string) {
	t.Helper()
	const privateZip = privateHost + "/m0/@v/v1.0.0.zip"
	for i, name := range r.gateways {
		r.load.more(t)
		r.load.to.set(r.Member(r.gateways[1-i]))
		r.Member(name).Stop()
		gateway := r.startGateway(name, program)
		if !r.load.to.open && statusOf(t, gateway, privateZip, "") == http.StatusOK {
			t.Errorf("%s served %s without a token while it started", name, privateZip)
		}
		gateway.WaitReady(time.Minute)
		r.load.to.set(r.Member("g1"), r.Member("g2"))
	}
	r.load.more(t)
}

// The nodes and gateways of a cluster that runs the latest release are upgraded one at a time while
// clients read, and then rolled back in the same order. No request may fail, no file be fetched again,
// and no setting change.
func TestRollingUpgradeUnderLoadFailsNoRequests(t *testing.T) {
	t.Parallel()
	type step = func(r *rollout, t *testing.T, program string)
	for name, tt := range map[string]struct {
		first, second step
		mixedFor      time.Duration
		security      security
	}{
		"nodes first":    {first: (*rollout).replaceNodes, second: (*rollout).replaceGateways, security: security{keys: true, tokens: true}},
		"without tokens": {first: (*rollout).replaceGateways, second: (*rollout).replaceNodes, security: security{keys: true}},
		// The upgraded gateways depend on older nodes for longer than one confirmation of their settings lasts.
		"gateways first": {first: (*rollout).replaceGateways, second: (*rollout).replaceNodes, mixedFor: 35 * time.Second, security: security{tokens: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRollout(t, tt.security)
			before := r.revisions(t)
			tt.first(r, t, harness.Binary(t))
			r.load.sustain(t, tt.mixedFor)
			tt.second(r, t, harness.Binary(t))
			r.wantHealthy(t)
			if after := r.revisions(t); !slices.Equal(after, before) {
				t.Errorf("the revisions in force are %x, want %x", after, before)
			}
			tt.first(r, t, released(t))
			tt.second(r, t, released(t))
			r.wantHealthy(t)
			r.load.stop()
			if got := systest.WithoutLists(r.upstream.Requests()); len(got) > 0 {
				t.Errorf("upstream requests %q, want none", got)
			}
		})
	}
}

func (r *rollout) wantHealthy(t *testing.T) {
	t.Helper()
	r.WaitConverged()
	r.load.more(t)
	members := len(r.Running())
	if r.keys != "" { // the gateways do not gossip
		members = len(r.nodes)
	}
	systest.Within(t, 30*time.Second, "the status lists exactly the running members", func() error {
		status := &ringmodv1.StatusResponse{}
		err := r.query(t, status, "status")
		if err == nil && (len(status.GetHealth().GetReasons()) > 0 || len(status.GetMembers()) != members ||
			len(presence.Gateways(status)) != len(r.gateways) || len(presence.ExpectedGateways(status)) != len(r.gateways)) {
			err = fmt.Errorf("%v", status)
		}
		return err
	})
}
