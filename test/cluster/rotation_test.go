package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/internal/testing/suite"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The generations that a member uses and trusts after each step of the first rotation.
const (
	beforeRotation = "uses 1, trusts [1]"
	trustsNewKey   = "uses 1, trusts [1 2]"
	usesNewKey     = "uses 2, trusts [1 2]"
	droppedOldKey  = "uses 2, trusts [2]"
)

// rotationTest is a cluster in which each member reads its own copy of a key file.
type rotationTest struct {
	*harness.Cluster

	t        *testing.T
	fake     *upstreamtest.Server
	keys     keyDir            // the operator's directory
	copies   map[string]keyDir // by member
	operator []string          // flags that admin commands need besides the key
	// run, if set, runs admin commands on another machine.
	run func(args ...string) (status int, stdout, stderr string)
}

func newRotationTest(t *testing.T, initFlags ...string) *rotationTest {
	t.Helper()
	fake := upstreamtest.New(t)
	return &rotationTest{
		Cluster: newSecureCluster(t, "--upstream", fake.URL), t: t, fake: fake, keys: initKeys(t, initFlags...), copies: map[string]keyDir{},
	}
}

// install gives a member its own copy of the current keys.
func (r *rotationTest) install(name string) keyDir {
	r.copies[name] = r.keys.snapshot(r.t)
	return r.copies[name]
}

// deliver copies the current keys to members.
func (r *rotationTest) deliver(names ...string) {
	for _, name := range names {
		role := identity.Node
		if r.Member(name).GRPC == "" {
			role = identity.Gateway
		}
		r.keys.copyTo(r.t, r.copies[name], role)
	}
}

// admin runs an admin command against the running nodes.
func (r *rotationTest) admin(args ...string) (status int, stdout, stderr string) {
	r.t.Helper()
	args = slices.Concat(args, r.operator, []string{"--addr", strings.Join(nodeAddrs(r.Cluster), ",")})
	if r.run != nil {
		return r.run(args...)
	}
	return harness.Run(r.t, nil, args...)
}

func (r *rotationTest) rotate() {
	r.t.Helper()
	if status, stdout, stderr := r.admin("rotate", string(r.keys)); status != 0 {
		r.t.Fatalf("ringmod rotate exited with status %d: %s%s", status, stdout, stderr)
	}
}

func (r *rotationTest) wantRotateRefused(why string) {
	r.t.Helper()
	before := r.keys.snapshot(r.t)
	if status, stdout, stderr := r.admin("rotate", string(r.keys)); status != 1 {
		r.t.Fatalf("ringmod rotate exited with status %d although %s, want 1: %s%s", status, why, stdout, stderr)
	}
	for _, role := range allRoles() {
		if !bytes.Equal(r.keys.read(r.t, role), before.read(r.t, role)) {
			r.t.Fatalf("ringmod rotate changed the %s key although %s", role, why)
		}
	}
}

// await polls "ringmod status --json" until the members are in the given state, and the next step
// is safe or unsafe as given.
func (r *rotationTest) await(state string, safe bool, members ...string) {
	r.t.Helper()
	systest.Within(r.t, 2*time.Minute, fmt.Sprintf("%v: %s, next step safe: %t", members, state, safe), func() error {
		err := r.checkStatus(state, safe, members)
		if err != nil {
			time.Sleep(time.Second) // each attempt starts a process
		}
		return err
	})
}

func (r *rotationTest) checkStatus(state string, safe bool, members []string) error {
	_, stdout, stderr := r.admin(append([]string{"status", "--json"}, r.keys.flags(identity.Operator)...)...)
	var status ringmodv1.StatusResponse
	if err := protojson.Unmarshal([]byte(stdout), &status); err != nil {
		return fmt.Errorf("%w: %s", err, stderr)
	}
	states, allSafe := map[string]string{}, true
	for _, rotation := range status.GetRotations() {
		allSafe = allSafe && rotation.GetNextStepSafe()
		if rotation.GetKind() != "cluster-key" {
			continue
		}
		for _, group := range rotation.GetGroups() {
			for _, member := range group.GetMembers() {
				states[member] = stateOf(group)
			}
		}
	}
	if allSafe != safe || slices.ContainsFunc(members, func(member string) bool { return states[member] != state }) {
		return fmt.Errorf("the rotations are %v", status.GetRotations())
	}
	return nil
}

func stateOf(group *ringmodv1.RotationGroup) string {
	var trusted []uint32
	for _, key := range group.GetTrusts() {
		trusted = append(trusted, key.GetGeneration())
	}
	slices.Sort(trusted)
	return fmt.Sprintf("uses %d, trusts %v", group.GetUses().GetGeneration(), trusted)
}

// distribute delivers the current keys in two waves. Between them, the next step must be refused.
func (r *rotationTest) distribute(state string, early, late []string) {
	r.t.Helper()
	r.deliver(early...)
	r.await(state, false, early[0])
	r.wantRotateRefused(fmt.Sprint(late, " have the previous file"))
	r.deliver(late...)
	r.await(state, true, slices.Concat(early, late)...)
}

// wantNoBrokenCalls checks that the gateway did not have to repeat a call on another node, which
// would hide a connection that was closed instead of drained.
func (r *rotationTest) wantNoBrokenCalls(gateway *harness.Process, before float64) {
	r.t.Helper()
	if n := brokenCalls(gateway) - before; n > 0 {
		r.t.Errorf("%s repeated %v calls after losing connections", gateway.Name, n)
	}
}

// brokenCalls leaves out the failovers from nodes that respond late, because a busy machine causes them.
func brokenCalls(gateway *harness.Process) float64 {
	return gateway.Metric(`ringmod_cluster_failovers_total{reason="unreachable"}`)
}

func TestKeyRotationFailsNoRequestsAndLocksOutTheOldKeys(t *testing.T) {
	t.Parallel()
	r := newRotationTest(t)
	for _, name := range []string{"n1", "n2", "n3"} {
		r.StartNode(harness.Spec{Name: name, Flags: r.install(name).flags(identity.Node)})
	}
	spooled, unspooled := keyedGateway("g1", r.install("g1"), nodeAddrs(r.Cluster)...), keyedGateway("g2", r.install("g2"), nodeAddrs(r.Cluster)...)
	spooled.Env, unspooled.Env = systest.NoZipMemory, systest.NoSpool
	g1, g2 := r.StartGateway(spooled), r.StartGateway(unspooled)
	r.WaitConverged()
	mix := newRequestMix(t, r.Cluster, r.fake)
	load := mix.start(g1, g2)
	r.await(beforeRotation, true, "n1", "n2", "n3", "g1", "g2")

	r.Member("n3").Stop()
	r.await(beforeRotation, false, "n1", "n2")
	r.wantRotateRefused("n3 is down")
	r.Restart("n3")
	r.WaitConverged()
	r.await(beforeRotation, true, "n3")

	mix.startSlowDownload(load, g2)
	r.rotate()
	oldKeys := r.keys.snapshot(t) // they trust the new generation, so only the nodes can refuse them
	r.distribute(trustsNewKey, []string{"n1", "g1"}, []string{"n2", "n3", "g2"})
	broken := brokenCalls(g1)
	warmKeys, finishWarm := r.startWarm()
	r.rotate()
	r.keys.copyTo(t, warmKeys, identity.Operator)
	r.distribute(usesNewKey, []string{"n2", "g2"}, []string{"n1", "n3", "g1"})
	r.rotate()

	stale := r.StartGateway(keyedGateway("stale", oldKeys, nodeAddrs(r.Cluster)...))
	stale.WaitReady(time.Minute)
	systest.ReadAll(t, stale, mix.hits)
	streamEnded := openStream(t, r.Member("n1"), oldKeys)
	r.deliver("n1", "n2", "n3", "g1", "g2")
	systest.EventuallyWithin(t, time.Minute, "the stream with the old key to end", streamEnded.Load)
	systest.Within(t, time.Minute, "the gateway with the old key to lose its connections", func() error {
		name, _ := mix.miss(".mod")
		if status, _, err := systest.Get(stale, name); err != nil || status < http.StatusInternalServerError {
			return fmt.Errorf("status %d, error %v", status, err) //nolint:errorlint // err may be nil
		}
		return nil
	})
	r.wantAllRefused(oldKeys)
	finishWarm()
	load.More(t, 50)
	load.Finish(t)
	r.wantNoBrokenCalls(g1, broken)
}

// startWarm starts "ringmod warm" with its own copy of the current keys. Until finish is called, upstream
// releases one of its zips every 10 s, which is below the upstream timeout. finish checks that the command succeeds.
func (r *rotationTest) startWarm() (keys keyDir, finish func()) {
	r.t.Helper()
	keys = r.keys.snapshot(r.t)
	args := append([]string{"warm", "--parallel", "1", "--addr", strings.Join(nodeAddrs(r.Cluster), ",")}, keys.flags(identity.Operator)...)
	release := make(chan struct{})
	for _, m := range systest.AddModules(r.t, r.fake, "warmed", 30, 0) {
		args = append(args, m.Path+"@"+m.Version)
		r.fake.Fault(m.Path+"/@v/v1.0.0.zip", upstreamtest.Fault{Block: release})
	}
	var output bytes.Buffer
	cmd := exec.CommandContext(r.t.Context(), harness.Binary(r.t), args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "RINGMOD_PROFILE=off"), &output, &output
	if err := cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	systest.Eventually(r.t, "warm to read its key", func() bool { return r.fake.Count("/example.com/warmed0/@v/v1.0.0.zip") > 0 })
	ctx, hurry := context.WithCancel(r.t.Context())
	go func() {
		defer close(release)
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(10 * time.Second):
				select {
				case release <- struct{}{}:
				default:
				}
			}
		}
	}()
	return keys, func() {
		hurry()
		if err := cmd.Wait(); err != nil {
			r.t.Errorf("ringmod warm: %v: %s", err, &output)
		}
		crash.Check(r.t, "ringmod warm", output.String())
	}
}

// openStream watches a node's view with a gateway key, and records when the stream ends. Draining the
// connection does not end it, and neither does the client.
func openStream(t *testing.T, node *harness.Process, keys keyDir) (ended *atomic.Bool) {
	t.Helper()
	conn := dialWith(t, node.GRPC, keys.issuer(t, identity.Gateway).leaf("watcher", identity.Gateway))
	stream, err := ringmodv1.NewClusterServiceClient(conn).WatchView(t.Context(), &ringmodv1.WatchViewRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	ended = new(atomic.Bool)
	go func() {
		for err == nil {
			_, err = stream.Recv()
		}
		ended.Store(true)
	}()
	return ended
}

// wantAllRefused waits until each node refuses each role's key, although it accepts the current one.
func (r *rotationTest) wantAllRefused(old keyDir) {
	r.t.Helper()
	for _, addr := range nodeAddrs(r.Cluster) {
		for _, role := range allRoles() {
			systest.Eventually(r.t, fmt.Sprintf("%s to refuse the old %s key", addr, role), func() bool {
				return !accepts(r.t, addr, old.flags(role))
			})
			if !accepts(r.t, addr, r.keys.flags(role)) {
				r.t.Errorf("%s refuses the new %s key", addr, role)
			}
		}
	}
}

// accepts reports whether a node responds to "ringmod status" with the given credentials.
func accepts(t *testing.T, addr string, credentials []string) bool {
	t.Helper()
	status, stdout, stderr := harness.Run(t, nil, append([]string{"status", "--json", "--addr", addr}, credentials...)...)
	if status == 2 {
		t.Fatalf("ringmod status did not use %q: %s", credentials, stderr)
	}
	return stdout != ""
}

func TestMoveFromCertificatesToKeysFailsNoRequests(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("a slow variant of a key rotation; run by make test-long")
	}
	r := newRotationTest(t, "--from-certs")
	certs := makeCerts(t, "--node", "n3", "--operator", "me")
	certFlags := func(owner string) []string {
		pair := filepath.Join(certs, owner)
		return []string{"--peer-ca", filepath.Join(certs, "ca.pem"), "--peer-cert", pair + ".pem", "--peer-key", pair + "-key.pem"}
	}
	gossipKey := []string{"--gossip-key-file", filepath.Join(certs, "gossip.key")}
	r.operator = certFlags("operator-me")
	for _, name := range []string{"n1", "n2", "n3"} {
		r.StartNode(harness.Spec{Name: name, Flags: slices.Concat(certFlags("node-"+name), gossipKey)})
	}
	// A gateway that restarts at another address would be listed twice for a minute.
	gatewayFlags := func(name string) []string {
		return append(certFlags("gateway-"+name), "--upstream", "off", "--http-addr", reserve.Address(t))
	}
	g1Flags := slices.Concat(gatewayFlags("g1"), gossipKey)
	g1 := r.StartGateway(harness.Spec{Name: "g1", Flags: g1Flags, Env: systest.NoZipMemory})
	g2 := r.StartGateway(harness.Spec{Name: "g2", Flags: gatewayFlags("g2"), ViewFrom: nodeAddrs(r.Cluster), Env: systest.NoSpool})
	r.WaitConverged()
	mix := newRequestMix(t, r.Cluster, r.fake)

	// While a gateway restarts, its clients use the other one.
	load := mix.start(g1)
	g2.Stop()
	g2 = r.Restart("g2", r.install("g2").flags(identity.Gateway)...)
	g2.WaitReady(time.Minute)
	load.Finish(t)
	load = mix.start(g1, g2)
	for _, name := range []string{"n1", "n2", "n3"} {
		r.Member(name).Stop()
		r.Restart(name, r.install(name).flags(identity.Node)...).WaitReady(time.Minute)
		r.WaitConverged()
		load.More(t, 20)
	}
	r.wantRotateRefused("g1 has no key")
	load.Finish(t)
	load = mix.start(g2)
	g1.Stop()
	joinByGRPC := keyedGateway("g1", r.install("g1"), nodeAddrs(r.Cluster)...) // the nodes do not use the default ports
	joinByGRPC.Flags, joinByGRPC.Env = slices.Concat(joinByGRPC.Flags, g1Flags), systest.NoZipMemory
	g1 = r.StartGateway(joinByGRPC)
	g1.WaitReady(time.Minute)
	load.Finish(t)

	load = mix.start(g1, g2)
	mix.startSlowDownload(load, g2)
	r.await(trustsNewKey, true, "n1", "n2", "n3", "g1", "g2")
	broken := brokenCalls(g1)
	r.rotate()
	r.distribute(usesNewKey, []string{"n3", "g1"}, []string{"n1", "n2", "g2"})
	r.rotate()
	r.distribute(droppedOldKey, []string{"n1", "g2"}, []string{"n2", "n3", "g1"})
	r.wantNoBrokenCalls(g1, broken)
	for _, addr := range nodeAddrs(r.Cluster) {
		if accepts(t, addr, r.operator) {
			t.Errorf("%s accepts the operator's old certificate", addr)
		}
	}

	// The old files are no longer needed, whether or not the flags still name them.
	if err := os.RemoveAll(certs); err != nil {
		t.Fatal(err)
	}
	r.operator = nil
	r.Member("n1").Stop()
	r.Restart("n1").WaitReady(time.Minute)
	r.WaitConverged()
	r.Member("n2").Stop()
	r.StartNode(harness.Spec{Name: "n2", Flags: r.copies["n2"].flags(identity.Node)})
	r.WaitConverged()
	r.await(droppedOldKey, true, "n1", "n2", "n3", "g1", "g2")
	load.More(t, 20)
	load.Finish(t)
}
