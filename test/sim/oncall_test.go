package sim

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
)

// reportWithin is how long the status may take to report an incident, and to clear it.
const reportWithin = 2 * time.Minute

// wantOnly fails if the status has had another code since a time.
func (w *onCallWorld) wantOnly(since time.Duration, allowed ...string) {
	w.t.Helper()
	for _, o := range w.observations {
		if o.at >= since && slices.ContainsFunc(o.status, func(code string) bool { return !slices.Contains(allowed, code) }) {
			w.t.Errorf("at %v, the status has %q, want at most %q", o.at, o.status, allowed)
			return
		}
	}
}

// wantNoWarnings fails if a member logs a warning or an error during an event.
func (w *onCallWorld) wantNoWarnings(event func()) {
	before := map[*machine]int{}
	for _, m := range w.everyone() {
		before[m] = len(m.logs.String())
	}
	event()
	for m, n := range before {
		for line := range strings.Lines(m.logs.String()[n:]) {
			if strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR") {
				w.t.Errorf("%s logs %s", m.id, line)
			}
		}
	}
}

// mistype requests paths that do not exist, more often than builds succeed.
func (w *onCallWorld) mistype() {
	w.wantNoWarnings(func() {
		for i := range 8 {
			for _, owner := range []string{"example.com", "exmaple.test/org", codeHost + "/red", codeHost + "/rde"} {
				for _, file := range []string{"@v/list", "@v/v1.0.0.info"} {
					if status := w.get(fmt.Sprint(owner, "/typo", i, "/", file)); status < http.StatusBadRequest {
						w.t.Errorf("got %d for a typo", status)
					}
				}
			}
			w.pass(3 * scrapeInterval)
		}
	})
}

func (w *onCallWorld) restartInTurn(members []*machine) {
	for _, m := range members {
		w.stopAndWait(m)
		w.restart(m)
		w.pass(2 * scrapeInterval)
	}
}

var lessRedundancy = []string{"node-down", "node-joining", "copies-unchecked", "copies-missing", "view-differs"}

// ordinaryEvents has what happens to a healthy cluster, and the codes that each event may cause while it lasts.
var ordinaryEvents = []struct {
	name    string
	allowed []string
	run     func(*onCallWorld)
}{
	{"typos", nil, (*onCallWorld).mistype},
	{"deleted repository", nil, func(w *onCallWorld) {
		const old = codeHost + "/red/old"
		w.repositories.Add(upstreamtest.Module{Path: old, Version: "v1.0.0"})
		w.get(old + "/@v/list")
		w.get(old + "/@v/v1.0.0.zip")
		w.repositories.Remove(old, "v1.0.0")
		for range 6 {
			w.pass(time.Minute + scrapeInterval)
			w.get(old + "/@v/list")
			w.get(old + "/@v/v1.1.0.info")
		}
	}},
	{"scanner", nil, func(w *onCallWorld) {
		for i := range 40 {
			m := upstreamtest.Module{Path: fmt.Sprint("example.com/scanned", i), Version: "v1.0.0", Pad: onCallDisk / 16}
			w.mirror.Add(m)
			if status := w.get(m.Path + "/@v/v1.0.0.zip"); status != http.StatusOK {
				w.t.Errorf("the scanner got %d", status)
			}
			time.Sleep(time.Second)
		}
		w.wantEvictions()
	}},
	{"import", nil, func(w *onCallWorld) {
		archive := w.archiveURL()
		w.options = func(m *machine, o *config.Options) {
			if m.isNode() {
				o.Archive = archive
			}
		}
		restartAll(w)
		w.repair()
		for i := range 40 {
			m := upstreamtest.Module{Path: fmt.Sprint(codeHost, "/red/imported", i), Version: "v1.0.0", Pad: onCallDisk / 16}
			w.repositories.Add(m)
			files := map[target.Kind][]byte{target.Zip: w.repositories.Zip(m.Path, m.Version)}
			if importFiles(w.t.Context(), w.admin(w.machines["n1"]), module.Version{Path: m.Path, Version: m.Version}, files, []target.Kind{target.Zip}) != 1 {
				w.t.Errorf("%s was not imported", m.Path)
			}
			time.Sleep(time.Second)
		}
		w.wantEvictions()
		for i := range 10 { // the first use of an evicted module
			w.get(fmt.Sprint(codeHost, "/red/imported", i, "/@v/v1.0.0.zip"))
		}
	}},
	{"brief 401", []string{"credentials-rejected"}, func(w *onCallWorld) {
		w.failHost(codeHost, prober.LoginRejected)
		w.pass(2 * scrapeInterval)
		w.failHost(codeHost, 0)
	}},
	{"brief 429", []string{"upstream-held"}, func(w *onCallWorld) {
		w.mirror.Fault("", upstreamtest.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"20"}}})
		w.pass(4 * scrapeInterval)
		w.mirror.Heal()
	}},
	{"outage of 2.5 minutes", []string{"upstream-down", "gateway-errors"}, func(w *onCallWorld) {
		w.mirror.Fault("", upstreamtest.Fault{Status: http.StatusBadGateway})
		for i := range 10 {
			for range 4 {
				w.get(fmt.Sprint("example.com/m0/@v/v1.99.", i, ".mod"))
			}
			w.pass(time.Second)
		}
		w.mirror.Heal()
	}},
	{"canceled CI jobs", []string{"upstream-queue"}, func(w *onCallWorld) {
		w.mirror.Fault("/slow", upstreamtest.Fault{DelayHeader: 10 * time.Second})
		for job := range 2 {
			client, base := w.anyGateway()
			for i := range 400 { // more than the slots
				w.requests.Go(func() {
					statusOf(client, fmt.Sprint(base, "example.com/slow", job, "x", i, "/@v/v1.0.0.zip"), 8*time.Second)
				})
			}
			w.pass(3 * time.Minute)
		}
		w.wantQueueTimeouts()
	}},
	{"one module fails", []string{"gateway-errors"}, func(w *onCallWorld) {
		w.mirror.Fault("/broken/", upstreamtest.Fault{Status: http.StatusInternalServerError})
		for range 20 {
			for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip"} {
				if status := w.get("example.com/broken/@v/" + file); status != http.StatusBadGateway {
					w.t.Errorf("got %d for the broken module", status)
				}
			}
			w.pass(time.Minute - scrapeInterval)
		}
		w.pass(4 * time.Minute)
	}},
	{"replaced gateway", nil, func(w *onCallWorld) {
		old := w.members(ring.Gateway)[0]
		old.gone = true
		w.crash(old)
		time.Sleep(time.Second)
		w.run(w.addMember("r1", ring.Gateway))
	}},
	{"rolling restart, then typos", lessRedundancy, func(w *onCallWorld) {
		w.restartInTurn(w.everyone())
		w.pass(time.Minute)
		start := w.elapsed()
		w.mistype()
		w.wantOnly(start)
	}},
	{"added node", lessRedundancy, func(w *onCallWorld) {
		w.run(w.addMember("r1", ring.Node))
		w.pass(time.Minute)
	}},
}

func (w *onCallWorld) archiveURL() string { return "file://" + filepath.ToSlash(w.t.TempDir()) }

const onCallDisk = 8 << 20

func (w *onCallWorld) wantEvictions() {
	w.pass(2 * scrapeInterval)
	if w.machines["n1"].running.handle.Usage().LastEvicted.IsZero() {
		w.t.Error("nothing was evicted")
	}
}

func (w *onCallWorld) wantQueueTimeouts() {
	for name, values := range w.recording.series {
		if strings.HasPrefix(name, "ringmod_http_timeouts_total") && strings.Contains(name, `wait="queue"`) && values[w.recording.ticks-1] > 0 {
			return
		}
	}
	w.t.Error("no request has timed out in a queue")
}

// skipLongEpisode leaves the short tests one episode for each mechanism, because each takes about 15 seconds.
func skipLongEpisode(t *testing.T, name string) {
	t.Helper()
	short := []string{
		"typos", "scanner", "outage of 2.5 minutes", "one team's token expires", "mirror sends only 404 after a restart",
		"mirror has lost its upstream, with a job every two minutes", "gateway is cut off",
	}
	if suite.Short() && !slices.Contains(short, name) {
		t.Skip("run by make test-long")
	}
}

func TestOrdinaryLifeFiresNoAlert(t *testing.T) {
	t.Parallel()
	for _, event := range ordinaryEvents {
		t.Run(event.name, func(t *testing.T) {
			t.Parallel()
			skipLongEpisode(t, event.name)
			metrics := runOnCall(t, onCallSetup{diskLimit: onCallDisk}, func(w *onCallWorld) {
				w.wantOnly(0)
				start := w.elapsed()
				event.run(w)
				end := w.elapsed()
				w.pass(alertLastsAfter + time.Minute)
				w.wantOnly(start, event.allowed...)
				if len(event.allowed) > 0 {
					w.wantOnly(end + reportWithin)
				}
			})
			for _, interval := range scrapeIntervals {
				metrics.wantEmpty(t, interval, metrics.firedBetween("", 0, metrics.end()))
			}
		})
	}
}

func TestSourcesAreTestedOnlyAfterAFailureAndUntilTheyRecover(t *testing.T) {
	t.Parallel()
	runOnCall(t, onCallSetup{}, func(w *onCallWorld) {
		requestsIn := func(d time.Duration) int {
			before := w.sourceRequests()
			time.Sleep(d)
			return w.sourceRequests() - before
		}
		time.Sleep(5 * time.Minute) // for the background work of the builds
		if n := requestsIn(10 * time.Minute); n > 0 {
			w.t.Errorf("an idle cluster has sent %d requests", n)
		}

		w.failHost(codeHost, prober.NoAccess)
		w.get(codeHost + "/red/m0/@v/v1.9.0.info")
		time.Sleep(reportWithin)
		if n, codes := requestsIn(10*time.Minute), exportedCodes(w.everyone()); n == 0 || n > 21 || !slices.Equal(codes, []string{"credentials-rejected"}) {
			w.t.Errorf("one failed request has caused %q and %d tests in 10 minutes, want credentials-rejected and at most 21", codes, n)
		}

		w.failHost(codeHost, 0)
		time.Sleep(time.Minute)
		if n, codes := requestsIn(10*time.Minute), exportedCodes(w.everyone()); n > 0 || len(codes) > 0 {
			w.t.Errorf("after the repair, without clients: got %q and %d requests", codes, n)
		}
	})
}
