package sim

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/catalog/daily"
	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	monthDays = 30
	monthDisk = 8 << 20 // about 110 zips
	monthZip  = 60 << 10
)

// month is a region with real disks, placement, records and reports. It has no network, and its disks
// are closed at night, because the timers of a whole cluster make a month too expensive.
type month struct {
	t       *testing.T
	dir     string
	nodes   []ring.Member
	limits  map[string]int64
	meter   daily.Meter
	records *daily.Keeper

	stored    map[string]bool // by node and name
	refetched bool            // a disk has lacked a zip that it had stored
}

func runMonth(t *testing.T, nodes int, test func(*month)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &month{t: t, dir: t.TempDir(), limits: map[string]int64{}, stored: map[string]bool{}}
		m.records = daily.Open(daily.Config{Meter: &m.meter, Peers: peersync.Cluster{Self: "n1", Region: "eu"}})
		for range nodes {
			m.addNode(monthDisk)
		}
		test(m)
	})
}

func (m *month) addNode(limit int64) {
	id := fmt.Sprint("n", len(m.nodes)+1)
	m.nodes, m.limits[id] = append(m.nodes, ringtest.Node(id, "eu")), limit
}

// day downloads a zip of each module, and returns the health codes and the capacity that follow.
func (m *month) day(paths []string) (codes []string, c *ringmodv1.Capacity) {
	defer func(end time.Time) { time.Sleep(time.Until(end)) }(time.Now().Add(24 * time.Hour))
	view := ringtest.View(m.t, m.nodes...)
	var disks []*store.Disk
	for _, n := range view.Members() {
		d, err := store.OpenDisk(store.DiskConfig{Dir: filepath.Join(m.dir, n.ID), Limit: store.Limit{Bytes: m.limits[n.ID]}, Class: node.ClassOf("corp.test")})
		if err != nil {
			m.t.Fatal(err)
		}
		defer d.Close()
		disks = append(disks, d)
	}
	for _, path := range paths {
		name := path + "/@v/v1.0.0.zip"
		m.meter.Use(name, monthZip)
		for _, i := range view.Current().Replicas("eu", ring.OfVersion(path, "v1.0.0")) {
			disks[i].NoteRequest(name)
			if _, _, err := storetest.Get(m.t, disks[i], name); err != nil {
				key := view.Member(i).ID + " " + name
				m.refetched = m.refetched || m.stored[key]
				m.stored[key] = true
				storetest.Put(m.t, disks[i], name, strings.Repeat("x", monthZip), "h1:x")
				time.Sleep(time.Second)
			} else {
				disks[i].Use(name)
			}
		}
	}
	time.Sleep(2 * time.Minute)
	m.records.Collect()
	r := &ringmodv1.StatusResponse{Regions: health.Regions(view, func(string) bool { return true })}
	for i, n := range view.Members() {
		report := (&admin.Local{View: func() *ring.View { return view }, Usage: disks[i].Usage}).Report()
		report.WorkingSet = m.records.WorkingSet()
		r.Members = append(r.Members, &ringmodv1.MemberStatus{Up: true, Report: report, Member: &ringmodv1.Member{
			Id: n.ID, Region: n.Region, Role: ringmodv1.Role_ROLE_NODE, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE,
		}})
	}
	r.View = &ringmodv1.View{ViewDigest: view.Digest(), ViewSeq: view.Seq()}
	capacity.Assess(r, view)
	for _, reason := range health.Judge(r, time.Now()).GetReasons() {
		codes = append(codes, reason.GetCode())
	}
	return codes, r.GetRegions()[0].GetCapacity()
}

// until returns the first day from start on that has the code, or monthDays.
func (m *month) until(code string, start int, used func(day int) []string) (day int, c *ringmodv1.Capacity) {
	for day = start; day < monthDays; day++ {
		var codes []string
		if codes, c = m.day(used(day)); slices.Contains(codes, code) {
			break
		}
	}
	return day, c
}

func (m *month) wantHealthy(start int, used func(day int) []string) {
	m.t.Helper()
	for day := start; day < monthDays; day++ {
		if codes, c := m.day(used(day)); len(codes) > 0 {
			m.t.Fatalf("day %d: got %q with %v", day, codes, c)
		}
	}
}

func numberedPaths(host string, first, n int) (paths []string) {
	for i := range n {
		paths = append(paths, fmt.Sprint(host, "/m", first+i))
	}
	return paths
}

// All modules are used on every working day. That is the hardest case, because a week's set is then no larger than a day's.
func TestCapacityWarningComesAWeekBeforeEarlyEvictionsAndItsAdviceClearsIt(t *testing.T) {
	t.Parallel()
	public := func(n int) []string { return numberedPaths("example.com", 0, n) }
	for name, tt := range map[string]struct {
		nodes int
		used  func(day int) []string
	}{
		"slow":         {2, func(day int) []string { return public(88 + day) }},
		"fast":         {1, func(day int) []string { return public(10 + 4*day) }},
		"accelerating": {1, func(day int) []string { return public(45 + day + day*day/16) }},
		"three nodes":  {3, func(day int) []string { return public(70 + 7*day/2) }},
		"weekends": {1, func(day int) []string {
			if day%7 >= 5 {
				return public(5)
			}
			return public(45 + 3*day)
		}},
		"private versions pile up": {1, func(day int) []string { return append(public(56), numberedPaths("corp.test", 2*day, 2)...) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if suite.Short() && tt.nodes > 2 {
				t.Skip("run by make test-long")
			}
			var advice *ringmodv1.CapacityAdvice
			runMonth(t, tt.nodes, func(m *month) {
				warned, c := m.until("capacity-low", 0, tt.used)
				evicted := warned
				for !m.refetched && evicted < monthDays {
					evicted++
					m.day(tt.used(evicted))
				}
				evicted-- // the module was evicted by the evening before
				advice = c.GetAdvice()
				m.t.Logf("warned on day %d, evicted early on day %d: %v", warned, evicted, c)
				if warned < 7 || !m.refetched || evicted-warned < 7 {
					m.t.Error("want a healthy first week, and a warning a week before the evictions")
				}
			})
			follow := func(change func(*month)) {
				runMonth(t, tt.nodes, func(m *month) {
					warned, _ := m.until("capacity-low", 0, tt.used)
					change(m)
					m.wantHealthy(warned+1, tt.used)
				})
			}
			follow(func(m *month) {
				for _, id := range advice.GetRaiseNodes() {
					m.limits[id] = int64(advice.GetRaiseToBytes())
				}
			})
			if advice.GetAddNodes() > 0 {
				follow(func(m *month) {
					for range advice.GetAddNodes() {
						m.addNode(int64(advice.GetAddLimitBytes()))
					}
				})
			}
		})
	}
}

func TestFullCacheWithASmallWorkingSetGetsNoCapacityWarning(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"example.com", "corp.test"} {
		runMonth(t, 1, func(m *month) {
			m.wantHealthy(0, func(day int) []string { return numberedPaths(host, 7*day, 20) }) // twice the disk in a month
		})
	}
}

func TestScanOfThreeTimesTheDiskGetsNoCapacityWarning(t *testing.T) {
	t.Parallel()
	runMonth(t, 1, func(m *month) {
		m.wantHealthy(0, func(day int) []string {
			if day%10 == 3 {
				return append(numberedPaths("example.com", 0, 20), numberedPaths("example.com", 1000*day, 330)...)
			}
			return numberedPaths("example.com", 0, 20)
		})
	})
}

func TestDiskThatEvictsWhatIsRequestedAgainIsReportedOnTheFirstDay(t *testing.T) {
	t.Parallel()
	runMonth(t, 1, func(m *month) {
		if codes, _ := m.day(slices.Repeat(numberedPaths("example.com", 0, 150), 2)); !slices.Equal(codes, []string{"evicting-early"}) {
			m.t.Errorf("got %q, want evicting-early", codes)
		}
	})
}

func TestOfflineClusterWithAnEmptiedAndADeadNodeIsFailing(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(s *statusWorld) {
		w := offlineWorld{statusWorld: s}
		w.start(3)
		emptied := w.machines["n2"]
		w.kill(w.machines["n3"])
		w.kill(emptied)
		w.wipe(emptied)
		w.restart(emptied)
		for _, wait := range []time.Duration{time.Minute, 20 * time.Minute} { // before any request, whose failure would be reported
			time.Sleep(wait)
			if r, err := w.checkedStatus(w.machines["n1"]); r.GetHealth().GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING {
				w.t.Errorf("after %v: got %v, %v", wait, r.GetHealth(), err)
			}
		}
		refused := false
		for i := range offlineModules {
			served, _ := w.want(offlinePath(i)+"/@v/v1.0.0.zip", http.StatusOK, http.StatusServiceUnavailable)
			refused = refused || !served
		}
		if !refused {
			w.t.Error("no stored file was refused")
		}
	})
}
