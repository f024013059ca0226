package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// detectionTime is how long the status may stay ok after a running member has failed.
	detectionTime = 30 * time.Second
	// repairTime is how long the status may take to return to ok after a repair.
	repairTime  = 3 * time.Minute
	cloneSuffix = "-clone"
)

// statusWorld is a cluster whose keys have been rotated once. Each member has its own key file.
type statusWorld struct {
	*World

	rand             *rand.Rand
	current, retired clusterkey.Set
	staleKey         map[*machine]bool
	conns            map[*process]*grpc.ClientConn // the operator's
	// options, if set, modifies the settings of each process.
	options func(*machine, *config.Options)
}

// runStatusWorld runs a test on a world without members.
func runStatusWorld(t *testing.T, seed uint64, test func(w *statusWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &statusWorld{
			World: newWorld(t, seed, ring.DefaultSpec()), rand: rand.New(rand.NewPCG(seed, 0)),
			staleKey: map[*machine]bool{}, conns: map[*process]*grpc.ClientConn{},
		}
		var err error
		w.retired, err = clusterkey.New("sim")
		w.current = w.retired
		for i := 0; i < 3 && err == nil; i++ {
			w.current, err = w.current.Rotate()
		}
		w.must(err)
		w.writeKey("operator", w.current[clusterkey.Operator])
		w.unchecked, w.configure = true, w.configureMember
		w.setDelays(500*time.Microsecond, 20*time.Millisecond)
		w.openOperatorPort()
		defer w.end()
		test(w)
	})
}

func (w *statusWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *statusWorld) end() {
	for _, conn := range w.conns {
		_ = conn.Close()
	}
	for _, violation := range w.shutdown() {
		w.t.Error(violation)
	}
	if w.t.Failed() {
		w.t.Log("\n" + strings.Join(w.timeline, "\n"))
		printLogs(w.t, w.World)
	}
}

func (w *statusWorld) configureMember(p *process, o *config.Options, m *daemon.Machine) {
	o.NodeID, o.ClusterKeyFile, o.Join, m.Caller = strings.TrimSuffix(p.m.id, cloneSuffix), w.keyFile(p.m.id), nil, nil
	for _, seed := range w.members(ring.Node) {
		if o.Node {
			o.Join = append(o.Join, netip.AddrPortFrom(seed.host, gossipPort).String())
		} else {
			o.ViewFrom, o.CacheDir = append(o.ViewFrom, grpcAddr(seed)), p.m.disk.dir
		}
	}
	if w.options != nil {
		w.options(p.m, o)
	}
}

// members returns the machines that an operator expects to be running.
func (w *statusWorld) members(role ring.Role) []*machine {
	return slices.DeleteFunc(w.withRole(role), func(m *machine) bool { return m.gone || strings.HasSuffix(m.id, cloneSuffix) })
}

func (w *statusWorld) everyone() []*machine {
	return slices.Concat(w.members(ring.Node), w.members(ring.Gateway))
}

func (w *statusWorld) anyOf(all []*machine) *machine { return all[w.rand.IntN(len(all))] }

func (w *statusWorld) keyFile(name string) string { return filepath.Join(w.dir, name+".key") }

func (w *statusWorld) writeKey(name string, key *clusterkey.Key) {
	text, err := key.Encode()
	w.must(errors.Join(err, os.WriteFile(w.keyFile(name), text, 0o600)))
}

func (w *statusWorld) setKey(m *machine, stale bool) {
	keys := w.current
	if w.staleKey[m] = stale; stale {
		keys = w.retired
	}
	w.writeKey(m.id, keys[clusterkey.Role(m.role.String())])
}

// addMember creates a machine, whose ID is the first letter of its role and a number.
func (w *statusWorld) addMember(region string, role ring.Role) *machine {
	m := w.add(fmt.Sprint(role.String()[:1], len(w.withRole(role))+1), region, "", role)
	w.setKey(m, false)
	return m
}

// startCluster starts regions with the given numbers of nodes, and one gateway each.
func (w *statusWorld) startCluster(nodes ...int) {
	w.addRegions(nodes...)
	w.repair()
}

func (w *statusWorld) addRegions(nodes ...int) {
	for i, n := range nodes {
		for range n {
			w.addMember(fmt.Sprint("r", i+1), ring.Node)
		}
		w.addMember(fmt.Sprint("r", i+1), ring.Gateway)
	}
	for mod := range zipSizes {
		w.origin.publish(mod)
	}
}

// repair gives every member the current key, starts those that are down, and checks invariant S3.
func (w *statusWorld) repair() {
	w.t.Helper()
	w.logEvent("repair")
	for _, m := range w.everyone() {
		w.setKey(m, false)
		if w.thaw(m); m.running == nil {
			w.restart(m)
		}
	}
	w.awaitOK()
}

// stopAndWait stops members one after the other.
func (w *statusWorld) stopAndWait(all ...*machine) {
	for _, m := range all {
		p := m.running
		w.stop(m)
		<-p.done
	}
	time.Sleep(time.Second)
}

// awaitOK waits until every node reports ok and lists every gateway.
func (w *statusWorld) awaitOK() {
	w.t.Helper()
	start := time.Now()
	for _, m := range w.members(ring.Node) {
		for {
			r, err := w.checkedStatus(m)
			if w.isRepaired(r) && !slices.ContainsFunc(w.members(ring.Gateway), func(g *machine) bool { return !listsGateway(r, g.id, time.Since(start)) }) {
				break
			}
			if time.Since(start) > repairTime {
				w.t.Fatalf("S3: %s still reports %v, %v", m.id, r.GetHealth(), err)
			}
			time.Sleep(time.Second)
		}
	}
}

// isRepaired reports whether r is ok, apart from a real difference in --private.
func (w *statusWorld) isRepaired(r *ringmodv1.StatusResponse) bool {
	if !w.privateDiffers() {
		return isOK(r)
	}
	problems := sliceutil.Filter(r.GetHealth().GetReasons(), func(reason *ringmodv1.HealthReason) bool {
		return reason.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_OK
	})
	return len(problems) == 1 && problems[0].GetCode() == "private-differs"
}

func (w *statusWorld) privateDiffers() bool {
	settings := make(map[string]bool)
	for _, m := range w.everyone() {
		if p := m.running; p != nil && (m.isNode() || p.Private != "") {
			settings[p.Private] = true
		}
	}
	return len(settings) > 1
}

func isOK(r *ringmodv1.StatusResponse) bool {
	return r.GetHealth().GetVerdict() == ringmodv1.HealthVerdict_HEALTH_VERDICT_OK
}

func listsGateway(r *ringmodv1.StatusResponse, id string, maxAge time.Duration) bool {
	return slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool {
		return slices.ContainsFunc(m.GetReport().GetGateways(), func(g *ringmodv1.GatewayReport) bool {
			return g.GetId() == id && g.GetAge().AsDuration() < maxAge
		})
	})
}

// conn returns the operator's connection to a running node.
func (w *statusWorld) conn(m *machine) *grpc.ClientConn {
	if w.conns[m.running] == nil {
		creds, err := identity.Open(identity.Config{KeyFile: w.keyFile("operator"), Self: identity.Identity{ID: "me"}})
		w.must(err)
		for p, conn := range w.conns {
			if p.m == m {
				_ = conn.Close()
			}
		}
		w.conns[m.running], err = grpc.NewClient("passthrough:///"+grpcAddr(m), grpc.WithContextDialer(w.operator.Dial), grpc.WithTransportCredentials(creds.Client("", 0)))
		w.must(err)
	}
	return w.conns[m.running]
}

func (w *statusWorld) admin(m *machine) ringmodv1.AdminServiceClient {
	return ringmodv1.NewAdminServiceClient(w.conn(m))
}

func (w *statusWorld) backup(at *machine) (parts []*ringmodv1.BackupResponse) {
	w.t.Helper()
	stream, err := ringmodv1.NewBackupServiceClient(w.conn(at)).Backup(w.t.Context(), &ringmodv1.BackupRequest{})
	w.must(err)
	w.must(work.Receive(stream.Recv, func(part *ringmodv1.BackupResponse) error {
		parts = append(parts, part)
		return nil
	}))
	return parts
}

// restoreTwice restores a backup, and then repeats that, which must change nothing.
func (w *statusWorld) restoreTwice(at *machine, parts []*ringmodv1.BackupResponse) {
	w.t.Helper()
	for _, part := range slices.Concat(parts, parts) {
		_, err := ringmodv1.NewBackupServiceClient(w.conn(at)).Restore(w.t.Context(), &ringmodv1.RestoreRequest{Part: part})
		w.must(err)
	}
}

// checkedStatus returns the status that a node reports, and checks invariants S1 and S2.
func (w *statusWorld) checkedStatus(at *machine) (*ringmodv1.StatusResponse, error) {
	w.t.Helper()
	r, err := w.admin(at).Status(w.t.Context(), &ringmodv1.StatusRequest{})
	if !isOK(r) {
		return r, err
	}
	for _, m := range w.everyone() {
		if m.running == nil || m.frozen || w.staleKey[m] {
			w.t.Fatalf("S1: %s reports ok, but %s is down, frozen or has a retired key", at.id, m.id)
		}
	}
	for _, region := range w.regions() {
		stored := make(map[string]map[string]bool)
		for _, p := range w.nodesUp(region) {
			stored[p.m.id] = make(map[string]bool)
			for _, name := range p.handle.names() {
				if !strings.HasPrefix(name, "sumdb/") { // the status speaks of modules
					stored[p.m.id][name] = true
				}
			}
		}
		for id, names := range stored {
			for name := range names {
				lacking := w.replicaWithout(at.running.Membership.View(), region, name, stored)
				since, _, _ := w.machines[id].disk.storedSince(name)
				if age := time.Since(since); lacking != "" && age > detectionTime && age < 7*24*time.Hour { // the status speaks of the last week
					w.t.Fatalf("S2: %s reports ok, but %s lacks %s, which %s has had for %v", at.id, lacking, name, id, age)
				}
			}
		}
	}
	return r, nil
}

// observe checks the status of every node that can respond, a few times during d.
func (w *statusWorld) observe(d time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Until(end) > 0; time.Sleep(d / 6) {
		for _, m := range w.members(ring.Node) {
			if m.running != nil && !m.frozen {
				_, _ = w.checkedStatus(m) // a node with a retired key rejects the operator
			}
		}
	}
}

func (p *process) hasExited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}
