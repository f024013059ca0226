package sim

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	incidentTime = 22 * time.Minute
	pagesWithin  = 15 * time.Minute // of the first failed build
	// An alert may start and last this long after its incident has ended.
	alertStartsAfter, alertLastsAfter = 5 * time.Minute, 10 * time.Minute
)

// incident is a fault that lasts until end is called.
type incident struct {
	name  string
	setup onCallSetup
	begin func(*onCallWorld) (end func())

	failsBuilds bool
	code        string   // what the status reports throughout
	sometimes   []string // what it reports instead, if the code is empty
	// The selectors of the alert that the incident causes. A page must be the only alert.
	page, ticket string
}

func hostFault(prefix string, outcome prober.Outcome) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		w.failHost(prefix, outcome)
		return func() {
			w.failHost(prefix, 0)
			if outcome == prober.LoginRejected { // otherwise a helper has the new token, which only a request reveals
				w.tokenChanges.Add(1)
			}
		}
	}
}

func mirrorFault(match string, f upstreamtest.Fault) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		w.mirror.Fault(match, f)
		return func() {
			w.mirror.Heal()
			w.mirror.Release()
		}
	}
}

// misconfigured restarts one node with other options.
func misconfigured(change func(*onCallWorld, *config.Options)) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		odd := w.machines["n2"]
		w.options = func(m *machine, o *config.Options) {
			if m == odd {
				change(w, o)
			}
		}
		w.restartInTurn([]*machine{odd})
		return func() {
			w.options = nil
			w.stopAndWait(odd)
			w.restart(odd)
		}
	}
}

// after lets an event precede an incident. No build runs in between.
func after(event func(*onCallWorld), begin func(*onCallWorld) func()) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		event(w)
		w.repair()
		return begin(w)
	}
}

func restartAll(w *onCallWorld) {
	w.requests.Wait()
	w.stopAndWait(w.members(ring.Node)...)
}

func replaceDisks(w *onCallWorld) {
	w.requests.Wait()
	for _, m := range w.members(ring.Node)[1:] {
		w.stopAndWait(m)
		w.wipe(m)
		w.repair()
	}
}

// loseMirrorsUpstream makes the mirror fail all versions that it has not supplied yet.
func loseMirrorsUpstream(w *onCallWorld) func() {
	w.published = 1000 * onCallModules
	return mirrorFault("/@v/v1.10", upstreamtest.Fault{Status: http.StatusInternalServerError})(w)
}

var throttleMirror = mirrorFault("", upstreamtest.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"60"}}})

// behindTimeout puts a load balancer with a common default timeout in front of the gateways.
func behindTimeout(begin func(*onCallWorld) func()) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		w.timeout = 30 * time.Second
		return begin(w)
	}
}

func crashNodes(n int) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		lost := w.members(ring.Node)[:n]
		for _, m := range lost {
			w.crash(m)
		}
		return func() {
			for _, m := range lost {
				w.restart(m)
			}
		}
	}
}

func cutOff(gateways ...string) func(*onCallWorld) func() {
	return func(w *onCallWorld) func() {
		c := cut{from: w.machinesByID(gateways), to: w.members(ring.Node), both: true, kind: membertest.All}
		w.addCut(c)
		return func() { w.removeCut(c) }
	}
}

// crashLoop kills a node every minute. Its supervisor restarts it after 5 seconds.
func crashLoop(w *onCallWorld) func() {
	n, ticks := w.machines["n2"], 0
	w.eachTick = func() {
		ticks++
		if ticks%4 == 0 {
			time.Sleep(2 * time.Second) // for the builds that have just started
			w.kill(n)
			time.Sleep(5 * time.Second)
			w.restart(n)
		}
	}
	return func() { w.eachTick = nil }
}

// loseSettings replaces the disk of the only node.
func loseSettings(w *onCallWorld) func() {
	n := w.machines["n1"]
	w.token = secretOf("ci")
	apply := func() {
		req := &ringmodv1.ApplySettingsRequest{Tokens: new("ci " + w.token + " *\n"), Rules: new("")}
		_, err := ringmodv1.NewSettingsServiceClient(w.conn(n)).ApplySettings(w.t.Context(), req)
		w.must(err)
	}
	w.requests.Wait()
	apply()
	w.stopAndWait(n)
	w.wipe(n)
	w.restart(n)
	return apply
}

const (
	degradedBy = `alertname="RingmodDegraded",reason=`
	upstreamBy = `alertname="RingmodUpstreamDown",reason=`
)

// untilForgotten is what the nodes report of a gateway that is cut off. They cannot know that it still runs.
var untilForgotten = []string{"gateway-down"}

// rejectedLogin fails builds, but is only a ticket for each token. teams is a pattern.
func rejectedLogin(name, teams string, begin func(*onCallWorld) func()) incident {
	ticket := `alertname="RingmodCredentialsRejected",entry=~"` + codeHost + `/(` + teams + `)"`
	return incident{name: name, begin: begin, failsBuilds: true, code: "credentials-rejected", ticket: ticket}
}

func sourceOutage(name, code string, begin func(*onCallWorld) func()) incident {
	return incident{name: name, begin: begin, failsBuilds: true, code: code, page: upstreamBy + `"` + code + `"`}
}

// throttling is not reported between the pauses of the host.
func throttling(name string, begin func(*onCallWorld) func()) incident {
	return incident{name: name, begin: begin, failsBuilds: true, sometimes: []string{"upstream-held", "gateway-errors"}, page: upstreamBy + `"upstream-held"`}
}

var incidents = []incident{
	rejectedLogin("one team's token expires", "red", hostFault(codeHost+"/red", prober.LoginRejected)),
	rejectedLogin("account is removed", "red|blue", hostFault(codeHost, prober.NoAccess)),
	rejectedLogin("account is removed during a restart", "red|blue", after(restartAll, hostFault(codeHost, prober.NoAccess))),
	rejectedLogin("token from git's configuration expires", "red|blue", after(replaceDisks, hostFault(codeHost, prober.LoginRequired))),

	sourceOutage("code host sends 502", "host-down", hostFault(codeHost, prober.Unavailable)),
	sourceOutage("mirror sends 502", "upstream-down", mirrorFault("", upstreamtest.Fault{Status: http.StatusBadGateway})),
	sourceOutage("mirror blocks the address", "upstream-down", mirrorFault("", upstreamtest.Fault{Status: http.StatusForbidden})),
	sourceOutage("mirror refuses only zips", "upstream-down", mirrorFault(".zip", upstreamtest.Fault{Status: http.StatusForbidden})),
	sourceOutage("mirror hangs", "upstream-down", mirrorFault("", upstreamtest.Fault{DelayHeader: time.Hour})),
	sourceOutage("mirror hangs behind a timeout", "upstream-down", behindTimeout(mirrorFault("", upstreamtest.Fault{DelayHeader: time.Hour}))),
	sourceOutage("mirror sends only 404 after a restart", "upstream-empty", after(restartAll, mirrorFault("/example.com/", upstreamtest.Fault{Status: http.StatusNotFound}))),
	sourceOutage("checksum database fails", "sumdb-down", mirrorFault("/sumdb/", upstreamtest.Fault{Status: http.StatusBadGateway})),
	throttling("mirror throttles", throttleMirror),
	throttling("load balancer times out in a queue", behindTimeout(throttleMirror)),

	{
		name: "mirror has lost its upstream", begin: loseMirrorsUpstream, failsBuilds: true,
		sometimes: []string{"gateway-errors", "upstream-down"}, page: `alertname=~"RingmodErrors|RingmodUpstreamDown"`,
	},
	{name: "gateway is cut off", begin: cutOff("g2"), failsBuilds: true, sometimes: untilForgotten, page: `alertname="RingmodGatewayCutOff",instance="g2"`},
	{name: "all gateways are cut off", begin: cutOff("g1", "g2"), failsBuilds: true, sometimes: untilForgotten, page: `alertname="RingmodGatewayCutOff",instance=""`},
	{
		name: "only node loses the settings", setup: onCallSetup{nodes: 1}, begin: loseSettings, failsBuilds: true,
		code: "settings-missing", page: `alertname="RingmodSettingsMissing"`,
	},
	{name: "two nodes die", begin: crashNodes(2), code: "copies-unreachable", page: `alertname="RingmodCopiesUnreachable"`},
	{name: "all nodes die", begin: crashNodes(3), failsBuilds: true, page: `alertname="RingmodCopiesUnreachable",reason="no-nodes"`},
	{name: "crash loop", begin: crashLoop, sometimes: lessRedundancy, ticket: `alertname="RingmodCrashLoop",instance="n2"`},
	{
		name: "archives differ", code: "archive-differs", ticket: degradedBy + `"archive-differs"`,
		begin: misconfigured(func(w *onCallWorld, o *config.Options) { o.Archive = w.archiveURL() }),
	},
	{
		name: "private patterns differ", code: "private-differs", ticket: degradedBy + `"private-differs"`,
		begin: misconfigured(func(_ *onCallWorld, o *config.Options) { o.Private += ",other.corp.test" }),
	},
	{name: "disk fails", code: "disk-read-only", ticket: `alertname="RingmodDiskFails"`, begin: func(w *onCallWorld) func() {
		w.machines["n3"].disk.failWrites.Store(true)
		return func() { w.machines["n3"].disk.failWrites.Store(false) }
	}},
}

func TestIncidentIsReportedUnderItsCauseAndAlertsOnce(t *testing.T) {
	t.Parallel()
	for _, tt := range incidents {
		t.Run(tt.name, func(t *testing.T) { tt.run(t, tt.name, steadyClients) })
		if name := tt.name + ", with " + rareJobs.name; tt.failsBuilds {
			t.Run(name, func(t *testing.T) { tt.run(t, name, rareJobs) })
		}
	}
}

func TestJobsThatFailForOneNewModuleEachPageOnce(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*onCallWorld) func(){
		"mirror has lost its upstream": loseMirrorsUpstream, "load balancer times out in a queue": behindTimeout(throttleMirror),
	} {
		tt := incident{
			begin: begin, failsBuilds: true, sometimes: []string{"gateway-errors", "upstream-down", "upstream-held"},
			page: `alertname=~"RingmodErrors|RingmodUpstreamDown"`,
		}
		t.Run(name, func(t *testing.T) { tt.run(t, name+", with "+largeJobs.name, largeJobs) })
	}
}

func (tt incident) run(t *testing.T, name string, clients clientPattern) {
	t.Helper()
	t.Parallel()
	skipLongEpisode(t, name)
	var start, end time.Duration
	metrics := runOnCall(t, tt.setup, func(w *onCallWorld) {
		w.pattern = clients
		repair := tt.begin(w)
		start = w.elapsed()
		w.pass(incidentTime)
		repair()
		end = w.elapsed()
		w.pass(alertLastsAfter + 3*time.Minute)
		w.requests.Wait()
		if tt.failsBuilds && w.firstFailure < start {
			w.t.Errorf("the first build failed at %v, want one after %v", w.firstFailure, start)
		}
		if tt.failsBuilds {
			start = w.firstFailure
		}
		w.wantReported(tt, start, end)
	})
	for _, interval := range scrapeIntervals {
		metrics.wantEmpty(t, interval, tt.violations(metrics, start, end)...)
	}
}

// violations returns expressions that have a result if the alerts are wrong.
func (tt incident) violations(r *recording, start, end time.Duration) []string {
	ever := func(selector string) string { return r.firedBetween(selector, 0, r.end()) }
	exprs := []string{
		ever("") + " unless " + r.firedBetween("", 0, end+alertStartsAfter),
		r.firedBetween("", end+alertLastsAfter, r.end()),
	}
	if tt.page == "" {
		return append(exprs, "absent("+r.firedBetween(tt.ticket, start, end)+")", ever("")+" unless "+ever(tt.ticket), r.resolvedBefore("", end))
	}
	const ofProcesses = `alertname="RingmodProcessDown"` // one ticket for each process that the operator must restart
	all := "(" + ever("") + " unless " + ever(ofProcesses) + ")"
	return append(exprs,
		"absent("+r.firedBetween(tt.page, start, start+pagesWithin)+")",
		all+" and on () count"+all+" > 1",
		r.resolvedBefore(`severity="page"`, end),
	)
}

// wantReported checks that the status names only the cause of an incident, from soon after it is felt until soon after its end.
func (w *onCallWorld) wantReported(tt incident, start, end time.Duration) {
	for _, o := range w.observations {
		if o.at < start+reportWithin || o.at > end {
			continue
		}
		hasCause := slices.Contains(o.status, tt.code) && (!tt.failsBuilds || len(o.status) == 1)
		if tt.code == "" {
			hasCause = !slices.ContainsFunc(o.status, func(code string) bool { return !slices.Contains(tt.sometimes, code) })
		}
		if !hasCause {
			w.t.Errorf("at %v, the status has %q, want %s%q", o.at, o.status, tt.code, tt.sometimes)
			break
		}
	}
	w.wantOnly(end + reportWithin)
}
