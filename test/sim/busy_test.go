package sim

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
	"github.com/ringmod/ringmod/test/internal/workday"
)

var busyJobs = flag.Int("jobs", 0, "number of CI jobs on a busy day, up to 240; 0 means 200, or 8 outside the long suite")

func busyDay() workday.Day {
	day := workday.Full()
	if suite.Short() { // slower sources build queues from fewer requests
		day = day.WithJobs(8)
		day.ListTime, day.ZipTime = 4*time.Second, 10*time.Second
	}
	return day.WithJobs(cmp.Or(*busyJobs, day.Jobs))
}

// The subtests are not parallel, because a full day needs gigabytes of memory.
func TestBusyDayFailsNoRequestAndKeepsTheLimits(t *testing.T) { //nolint:paralleltest // see above
	if raced {
		t.Skip("too slow with the race detector")
	}
	for _, row := range []struct {
		name           string
		day            time.Weekday
		cluster        busyCluster
		restart, short bool
		maxInBurst     float64 // a developer's download in the burst ÷ alone; 0 means any
	}{
		{name: "1-steady", day: time.Monday, cluster: busyCluster{nodes: 1, regions: 1}, short: true},
		{name: "1-restart", day: time.Tuesday, cluster: busyCluster{nodes: 1, regions: 1}, restart: true},
		{name: "3-steady", day: time.Wednesday, cluster: busyCluster{nodes: 3, regions: 1}},
		{name: "3-restart", day: time.Thursday, cluster: busyCluster{nodes: 3, regions: 1}, restart: true, short: true},
		{name: "6-steady", day: time.Monday, cluster: busyCluster{nodes: 6, regions: 2}, maxInBurst: 3},
		{name: "6-restart", day: time.Tuesday, cluster: busyCluster{nodes: 6, regions: 2}, restart: true},
		{name: "6-shared", day: time.Thursday, cluster: busyCluster{nodes: 6, regions: 2, fetch: ring.FetchShared}},
		{name: "6-shared-restart", day: time.Friday, cluster: busyCluster{nodes: 6, regions: 2, fetch: ring.FetchShared}, restart: true},
		{name: "6-limited", day: time.Wednesday, cluster: busyCluster{nodes: 6, regions: 2, hostRequests: 24, hostRate: 30}, short: true},
		{name: "30-steady", day: time.Saturday, cluster: busyCluster{nodes: 30, regions: 1}},
		{name: "30-restart", day: time.Sunday, cluster: busyCluster{nodes: 30, regions: 1}, restart: true},
	} {
		t.Run(row.name, func(t *testing.T) {
			if suite.Short() && !row.short {
				t.Skip("slow; run by make test-long")
			}
			weekly(t, row.day)
			synctest.Test(t, func(t *testing.T) {
				r := runBusyDay(t, row.cluster, busyDay(), row.restart)
				if ratio := r.InBurst.Seconds() / r.Alone.Seconds(); row.maxInBurst > 0 && ratio > row.maxInBurst {
					t.Errorf("the burst made a developer's download %.1f times as slow, want at most %g", ratio, row.maxInBurst)
				}
			})
		})
	}
}

func runBusyDay(t *testing.T, c busyCluster, day workday.Day, restart bool) workday.Result {
	t.Helper()
	w := newBusyWorld(t, c, day)
	defer w.close()
	network := w.network()
	if restart {
		network.DuringBurst = w.restartNode
	}
	r := day.Run(t.Context(), network)
	t.Logf("developer: %.1f s alone; beside the bot ÷ alone: %.2f; in the burst ÷ alone: %.2f",
		r.Alone.Seconds(), r.BesideBot.Seconds()/r.Alone.Seconds(), r.InBurst.Seconds()/r.Alone.Seconds())
	t.Logf("p99 of hits: %v idle, %v in the burst", r.IdleHits, r.BurstHits)
	// CPU time is free in virtual time, so only a queue or a failover can delay a hit.
	if !restart && r.BurstHits > 2*r.IdleHits {
		t.Error("the burst more than doubled the latency of hits")
	}
	w.check(r)
	return r
}

func TestMoreNodesFetchMoreFromASlowProxy(t *testing.T) { //nolint:paralleltest // it needs gigabytes of memory
	if raced || suite.Short() {
		t.Skip("slow; run by make test-long")
	}
	weekly(t, time.Thursday)
	day := busyDay()
	day.PublicOnly = true
	missesPerSecond := func(nodes int) (rate float64) {
		// A subtest lets the second measurement run after the first has failed.
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newBusyWorld(t, busyCluster{nodes: nodes, regions: 1}, day)
				defer w.close()
				r := day.RunBurst(t.Context(), w.network())
				rate = float64(len(requestsWhere(w.history(), hostRequest.isZip))) / r.Burst.Seconds()
				t.Logf("%.1f zips per second", rate)
				w.check(r)
			})
		})
		return rate
	}
	few, many := missesPerSecond(3), missesPerSecond(12)
	t.Logf("12 nodes ÷ 3 nodes: %.2f", many/few)
	if many < 2*few {
		t.Error("four times the nodes do not fetch twice as many zips per second")
	}
}

// hostLimits are the documented limits of one host.
type hostLimits struct {
	host  string
	rate  float64 // of the cluster
	slots int     // of each node, rounded up
	total int     // slots of the cluster
	wide  int     // of slots, those that only awaited requests to a proxy get
}

func (l hostLimits) zipSlots() int { return max((l.slots-l.wide)*3/4, 1) + l.wide }

func (c busyCluster) limits() []hostLimits {
	rate := cmp.Or(c.hostRate, hostlimit.DefaultRate)
	proxy := hostLimits{host: busyProxy, rate: rate, total: max(48, 16*c.nodes)}
	if c.fetch == ring.FetchNearest { // each region has the defaults for itself
		proxy.rate = cmp.Or(c.hostRate, float64(c.regions)*hostlimit.DefaultRate)
		proxy.total = max(48*c.regions, 16*c.nodes)
	}
	code := hostLimits{host: workday.PrivateHost, rate: min(rate, 20), total: max(16, 4*c.nodes)}
	if c.hostRequests != 0 {
		proxy.total, code.total = c.hostRequests, min(code.total, c.hostRequests)
	}
	proxy.slots, code.slots = (proxy.total+c.nodes-1)/c.nodes, (code.total+c.nodes-1)/c.nodes
	if c.hostRequests == 0 && c.hostRate == 0 {
		proxy.wide, proxy.slots, proxy.total, proxy.rate = 7*proxy.slots, 8*proxy.slots, 8*proxy.total, 4*proxy.rate
	}
	return []hostLimits{proxy, code}
}

func (w *busyWorld) check(r workday.Result) {
	w.wantNoFailures(r)
	requests := w.history()
	if w.lostOnlyNode() { // the gateway has fetched for itself, within its own limits
		requests = requestsWhere(requests, func(r hostRequest) bool { return w.machines[r.by].isNode() })
	}
	w.wantFetchedOnce(requests)
	var minimum time.Duration
	for _, l := range w.cluster.limits() {
		toHost := requestsWhere(requests, func(r hostRequest) bool { return r.host == l.host })
		w.wantConcurrencyWithin(l, toHost)
		w.wantRateWithin(l, toHost)
		minimum = max(minimum, w.minimumBurst(l))
	}
	w.t.Logf("burst: %.0f s ÷ minimum of %.0f s: %.2f", r.Burst.Seconds(), minimum.Seconds(), r.Burst.Seconds()/minimum.Seconds())
}

func (w *busyWorld) lostOnlyNode() bool { return w.restarted != nil && w.cluster.nodes == 1 }

func (w *busyWorld) wantNoFailures(r workday.Result) {
	var failures []string
	for _, f := range r.Failures {
		failures = append(failures, fmt.Sprintf("%s %s: %v", w.journal.at(f.Time), f.Target, f.Err))
	}
	w.wantNone(fmt.Sprintf("failed requests (%d of %d jobs failed)", r.FailedJobs, w.day.Jobs), failures)
}

// wantFetchedOnce allows one more fetch by each of a restarted node's two processes: the first may not
// finish or replicate it, and the second may not know that a substitute is fetching.
func (w *busyWorld) wantFetchedOnce(requests []hostRequest) {
	fetchers := make(map[string][]string) // by file
	for _, r := range requests {
		if r.target.Kind.Immutable() && !r.target.Kind.Sumdb() && r.target.Path != workday.HangingModule {
			name := r.target.String()
			_, outlastedTurn := w.fetchedSlowly.Load(r.target.Module())
			isPerRegion := r.host == busyProxy || outlastedTurn
			if w.cluster.fetch == ring.FetchNearest && isPerRegion {
				name += " in " + w.machines[r.by].region
			}
			fetchers[name] = append(fetchers[name], r.by)
		}
	}
	isRestarted := func(id string) bool { return w.machines[id] == w.restarted }
	var repeated []string
	extra := 0
	for _, name := range slices.Sorted(maps.Keys(fetchers)) {
		all := fetchers[name]
		extra += len(all) - 1
		byOthers := len(slices.DeleteFunc(slices.Clone(all), isRestarted))
		if byOthers > 1 || len(all)-byOthers > 2 {
			repeated = append(repeated, fmt.Sprintf("%s by %s", name, all))
		}
	}
	w.t.Logf("%d files, %d repeated fetches", len(fetchers), extra)
	w.wantNone("files that were fetched too often", repeated)
}

func (w *busyWorld) wantConcurrencyWithin(l hostLimits, requests []hostRequest) {
	requests = requestsWhere(requests, func(r hostRequest) bool { return !r.isProbe() })
	total, limit := len(peakOf(requests)), l.total
	w.t.Logf("%s: %d requests, up to %d of %d slots in use", l.host, len(requests), total, limit)
	if total > limit {
		w.t.Errorf("%s had %d concurrent requests, want at most %d", l.host, total, limit)
	}
	for _, m := range w.nodes("") {
		own := requestsWhere(requests, func(r hostRequest) bool { return r.by == m.id })
		if peak := peakOf(own); len(peak) > l.slots {
			w.t.Errorf("%s sent more than %d concurrent requests to %s: %v", m.id, l.slots, l.host, peak)
		}
		if peak := peakOf(requestsWhere(own, hostRequest.isZip)); len(peak) > l.zipSlots() {
			w.t.Errorf("%s fetched more than %d zips concurrently from %s: %v", m.id, l.zipSlots(), l.host, peak)
		}
	}
}

// wantRateWithin applies a token bucket. Each node may send a second's worth of its share, rounded up, in
// a burst, and requests that first connect arrive together with later ones.
func (w *busyWorld) wantRateWithin(l hostLimits, requests []hostRequest) {
	burst := l.rate*(time.Second+2*busyDelay).Seconds() + float64(w.cluster.nodes)
	if w.restarted != nil {
		burst += l.rate / float64(w.cluster.nodes) // the new process starts with a full bucket
	}
	debt, last := 0.0, w.start
	for _, r := range sortedByStart(requests) {
		debt = max(0, debt-l.rate*r.start.Sub(last).Seconds()) + 1
		last = r.start
		if debt > burst {
			w.t.Errorf("%s %s had more than %g requests per second", w.journal.at(r.start), l.host, l.rate)
			return
		}
	}
}

// minimumBurst returns the time that the jobs' files need within a host's limits, if they are spread
// evenly over the nodes and there is no other client.
func (w *busyWorld) minimumBurst(l hostLimits) time.Duration {
	private := l.host == workday.PrivateHost
	paths := make(map[string]bool)
	for job := range w.day.Jobs {
		for _, path := range w.day.DependenciesOf(job) {
			if strings.HasPrefix(path, workday.PrivateHost) == private {
				paths[path] = true
			}
		}
	}
	files, latency := 3.0, (w.day.Latency + 2*busyDelay).Seconds() // .mod, checksum record and zip
	if private {
		files, latency = 2, w.day.Latency.Seconds()
	}
	zip := w.day.ZipTime.Seconds()
	byZipSlots := (latency + zip) / float64(w.cluster.nodes*l.zipSlots())
	bySlots := (files*latency + zip) / float64(l.total)
	byRate := files / l.rate
	return time.Duration(float64(len(paths)) * max(byZipSlots, bySlots, byRate) * float64(time.Second))
}

// wantNone fails the test with a few evenly spaced examples of problems, if there are any.
func (w *busyWorld) wantNone(what string, problems []string) {
	w.t.Helper()
	const shown = 6
	var examples []string
	for chunk := range slices.Chunk(problems, 1+len(problems)/shown) {
		examples = append(examples, chunk[0])
	}
	if len(problems) > 0 {
		w.t.Errorf("%d %s, such as:\n%s", len(problems), what, strings.Join(examples, "\n"))
	}
}

func (r hostRequest) String() string {
	return fmt.Sprintf("%s (at %s for %v)", r.target, r.start.Format("04:05.000"), r.end.Sub(r.start))
}

func (r hostRequest) isZip() bool { return r.target.Kind == target.Zip }

// isProbe reports whether r may be a test of the route, which needs no slot.
func (r hostRequest) isProbe() bool {
	return r.target.Path == routeProbe || r.target.Kind == target.SumdbLatest || r.target.Kind == target.SumdbSupported
}

func requestsWhere(all []hostRequest, keep func(hostRequest) bool) []hostRequest {
	return slices.DeleteFunc(slices.Clone(all), func(r hostRequest) bool { return !keep(r) })
}

func sortedByStart(requests []hostRequest) []hostRequest {
	return slices.SortedFunc(slices.Values(requests), func(a, b hostRequest) int { return a.start.Compare(b.start) })
}

// peakOf returns the largest set of concurrent requests.
func peakOf(requests []hostRequest) (peak []hostRequest) {
	var active []hostRequest
	for _, r := range sortedByStart(requests) {
		active = requestsWhere(active, func(earlier hostRequest) bool { return earlier.end.After(r.start) })
		if active = append(active, r); len(active) > len(peak) {
			peak = active
		}
	}
	return peak
}
