package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	"github.com/ringmod/ringmod/ring"
)

// vulnInterval is the time between checks for a newer vulnerability database. It replaces the
// default of an hour, because simulating hours of gossip is slow.
const vulnInterval = 5 * time.Minute

// vulnWorld is a cluster with a source for the vulnerability database. Version n of the database
// has n records and was modified n days after w.epoch.
type vulnWorld struct {
	*World

	source     vulndbtest.Server
	epoch      time.Time
	newest     int
	highest    map[string]int // database version that each member served when last observed
	violations []string

	mu      sync.Mutex
	blocked map[string]bool // nodes that cannot reach the source
	checks  []time.Time     // times at which nodes requested index/db.json from the source
}

// transport returns a process's route to the source, which records the checks for updates.
func (w *vulnWorld) transport(p *process) vulnTransport {
	return vulnTransport{&w.source, func(req *http.Request) bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if p.isDead() || w.blocked[p.m.id] {
			return false
		}
		if strings.Contains(req.URL.Path, "index/db.json") {
			w.checks = append(w.checks, time.Now())
		}
		return true
	}}
}

func (w *vulnWorld) database(n int) (modified time.Time, records []vulndbtest.Record) {
	modified = w.epoch.AddDate(0, 0, n)
	for i := range n {
		records = append(records, vulndbtest.Record{ID: fmt.Sprintf("GO-1999-%04d", i+1), Module: "example.com/m", Modified: modified})
	}
	return modified, records
}

func (w *vulnWorld) serve(n int) {
	modified, records := w.database(n)
	w.source.Set(modified, records...)
}

func (w *vulnWorld) block(id string, blocked bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.blocked[id] = blocked
}

// takeChecks returns the times at which nodes checked the source for updates since the last call.
func (w *vulnWorld) takeChecks() (checks []time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	checks, w.checks = w.checks, nil
	return checks
}

// version returns the database version that a member serves, or 0 if it has none. Querying a
// gateway counts as a use of the database, and the first use makes the cluster download it.
func (w *vulnWorld) version(m *machine) int {
	var db struct{ Modified time.Time }
	if m.isNode() {
		age := m.running.metric("ringmod_vulndb_age_seconds")
		if age < 0 {
			return 0
		}
		db.Modified = time.Now().Add(-time.Duration(age) * time.Second)
	} else {
		ctx, cancel := context.WithTimeout(w.t.Context(), requestTimeout)
		defer cancel()
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+netip.AddrPortFrom(m.host, httpPort).String()+"/-/vulndb/index/db.json", nil)
		resp, err := w.clients.client(m).Do(req)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK || json.NewDecoder(resp.Body).Decode(&db) != nil {
			return 0
		}
	}
	return int(db.Modified.Sub(w.epoch).Round(24*time.Hour) / (24 * time.Hour))
}

// observe advances time by d. Every 20 s, it checks that no running, unfrozen member has gone back
// to an older version of the database (invariant V2).
func (w *vulnWorld) observe(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Second) {
		for _, p := range w.live() {
			if p.m.frozen {
				continue
			}
			n := w.version(p.m)
			if n < w.highest[p.m.id] {
				w.violations = append(w.violations, fmt.Sprintf("V2 %s went from version %d to %d at %v", p.m.id, w.highest[p.m.id], n, w.elapsed()))
			}
			w.highest[p.m.id] = n
		}
	}
}

func (w *vulnWorld) importAt(m *machine, n int) {
	conn, err := grpc.NewClient("passthrough:///"+netip.AddrPortFrom(m.host, grpcPort).String(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return m.running.admin.Dial(ctx, addr) }))
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	modified, records := w.database(n)
	ctx, cancel := context.WithTimeout(w.t.Context(), requestTimeout)
	defer cancel()
	if _, err := vulnsync.Upload(ctx, conn, vulndbtest.Snapshot(w.t, modified, records...)); err != nil {
		w.violations = append(w.violations, fmt.Sprintf("import at %s: %v", m.id, err))
	}
}

// disturb applies one fault to the cluster and usually one to the source, while an operator imports
// a recent and an outdated version of the database. It then heals the cluster.
func (w *vulnWorld) disturb(r *rand.Rand) {
	nodes := w.nodes("")
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	victim, fault, sourceFault := nodes[0], r.IntN(5), r.IntN(4)
	w.logEvent("fault %d at %s, source fault %d", fault, victim.id, sourceFault)
	switch fault {
	case 0:
		w.kill(victim)
	case 1:
		w.crash(victim)
		<-victim.ended[len(victim.ended)-1].down
		if err := os.WriteFile(filepath.Join(victim.disk.dir, "vulndb"), []byte("corrupt"), 0o600); err != nil {
			w.t.Fatal(err)
		}
		w.highest[victim.id] = 0
	case 2:
		w.freeze(victim)
	case 3:
		w.addCut(cut{from: nodes[:1], to: nodes[1:], both: r.IntN(2) == 0, kind: membertest.All})
	case 4:
		w.addCut(cut{from: w.gateways(), to: nodes, both: true, kind: membertest.All})
	}
	w.newest += 2
	w.serve(w.newest)
	switch sourceFault {
	case 0:
		w.source.Fail()
	case 1:
		w.serve(1) // an outdated mirror
	case 2:
		w.block(nodes[1].id, true)
	}
	w.importAt(nodes[1], w.newest-1)
	w.observe(time.Minute)
	w.importAt(nodes[2], 1)
	w.observe(time.Minute)
	w.block(nodes[1].id, false)
	w.heal()
	w.observe(time.Minute)
}

// The test checks the invariants V1 to V4 of the package documentation.
func TestSeedsSatisfyTheVulnDBInvariants(t *testing.T) {
	t.Parallel()
	eachSeedOf(t, 1, 5, func(t *testing.T, seed uint64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) { runVulnDBSeed(t, seed) })
	})
}

func runVulnDBSeed(t *testing.T, seed uint64) {
	t.Helper()
	w := &vulnWorld{
		World: newWorld(t, seed, ring.DefaultSpec()), epoch: time.Now().AddDate(-1, 0, 0), newest: 1, highest: map[string]int{}, blocked: map[string]bool{},
	}
	w.setDelays(500*time.Microsecond, 40*time.Millisecond)
	w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
		o.VulnDB, m.VulnDBTransport, m.VulnDBInterval = vulndbtest.SourceName, w.transport(p), vulnInterval
	}
	w.serve(w.newest)
	for i, region := range []string{"r1", "r1", "r2"} {
		w.run(w.add(fmt.Sprintf("n%d", i+1), region, "", ring.Node))
	}
	w.run(w.add("g1", "r1", "", ring.Gateway))
	if _, err := w.converge(convergeTimeout); err != nil {
		w.violations = append(w.violations, "I5 "+err.Error())
	}
	time.Sleep(90 * time.Second)
	if n := len(w.takeChecks()); n != 0 {
		w.violations = append(w.violations, fmt.Sprintf("V1 %d checks before the first use", n))
	}
	w.observe(time.Minute)
	if n := len(w.takeChecks()); n != 1 {
		w.violations = append(w.violations, fmt.Sprintf("V4 %d checks for the first use", n))
	}
	r := rand.New(rand.NewPCG(seed, 2))
	for range 5 {
		w.disturb(r)
	}
	w.newest++
	w.serve(w.newest)
	w.observe(2 * time.Minute)
	w.takeChecks()
	w.observe(vulnInterval + 3*time.Minute)
	for _, p := range w.live() {
		if n := w.highest[p.m.id]; n != w.newest {
			w.violations = append(w.violations, fmt.Sprintf("V3 %s has version %d, want %d", p.m.id, n, w.newest))
		}
	}
	w.observe(vulnInterval)
	checks := w.takeChecks()
	if len(checks) < 2 {
		w.violations = append(w.violations, fmt.Sprintf("V4 %d checks in two intervals", len(checks)))
	}
	for i := 1; i < len(checks); i++ {
		if gap := checks[i].Sub(checks[i-1]); gap < vulnInterval {
			w.violations = append(w.violations, fmt.Sprintf("V4 two checks within %v", gap))
		}
	}
	if violations := append(w.violations, w.shutdown()...); len(violations) > 0 {
		t.Errorf("%s\n%s", strings.Join(w.timeline, "\n"), strings.Join(violations[:min(len(violations), 20)], "\n"))
		printLogs(t, w.World)
	}
}
