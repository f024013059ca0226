package chaos

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// purgeHistory records purge and lift commands, and the responses that clients received for the
// affected versions. It is checked at the end of the test.
type purgeHistory struct {
	sums  systest.Objects
	paths []string // paths of the test modules; each has the versions purgedVersion and keptVersion

	mu             sync.Mutex
	commands       map[string][]purgeCommand // by module path, in chronological order
	outages        []period
	isolatedStarts []time.Time // start times of nodes that may have been unable to reach their peers
	observations   []observation
	failures       []string
}

// purgeCommand records a purge or a lift.
type purgeCommand struct {
	lift         bool
	began, ended time.Time // ended is zero if it is unknown whether the command took effect
	complete     bool      // all running nodes confirmed it
}

// period is an outage: an interval during which purges and lifts might not reach every member. Its
// end time is zero until the outage is over.
type period struct{ from, to time.Time }

// observation records whether a gateway's response showed a version as purged.
type observation struct {
	gateway, path, what string
	start, end          time.Time
	gone                bool
}

const (
	purgedVersion = "v1.1.0"
	keptVersion   = "v1.0.0"
	purgeReason   = "taken down by chaos"
	// gatewayDelay is how long gateways may take to apply a purge or lift that all nodes have
	// confirmed.
	gatewayDelay = 20 * time.Second
	// propagationDelay is how long an unconfirmed purge or lift may take to reach all nodes through
	// their periodic exchange of tombstones, and then the gateways.
	propagationDelay = 90 * time.Second
)

// newPurgeHistory adds n modules with two versions each to the fake upstream, and returns an empty
// history for them.
func newPurgeHistory(t *testing.T, fake *upstreamtest.Server, n int) *purgeHistory {
	t.Helper()
	all := systest.AddModules(t, fake, "doomed", n, 260<<10) // large enough for spools and --zip-memory
	h := &purgeHistory{commands: map[string][]purgeCommand{}}
	for _, m := range all {
		h.paths = append(h.paths, m.Path)
		m.Version = purgedVersion
		fake.Add(m)
		all = append(all, m)
	}
	h.sums = systest.ObjectsOf(fake, all)
	return h
}

// beginOutage records the start of an outage (see period). The returned function records its end.
func (h *purgeHistory) beginOutage() (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := len(h.outages)
	h.outages = append(h.outages, period{from: time.Now()})
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.outages[i].to = time.Now()
	}
}

// recordIsolatedStart records that a node is starting and might be unable to reach its peers.
func (h *purgeHistory) recordIsolatedStart() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isolatedStarts = append(h.isolatedStarts, time.Now())
}

// recordCommand records the start of a purge or lift, and returns a function to call if a node
// accepts it.
func (h *purgeHistory) recordCommand(path string, lift bool) (finish func(complete bool)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := len(h.commands[path])
	h.commands[path] = append(h.commands[path], purgeCommand{lift: lift, began: time.Now()})
	return func(complete bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		cmd := &h.commands[path][i]
		cmd.ended, cmd.complete = time.Now(), complete
	}
}

// dropLastCommand removes the last command for path, because it had no effect.
func (h *purgeHistory) dropLastCommand(path string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.commands[path] = h.commands[path][:len(h.commands[path])-1]
}

// watch requests random modules from h.paths at random gateways until stop is closed.
func (h *purgeHistory) watch(stop <-chan struct{}, random *rand.Rand, gateways []*harness.Process) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(random.Int64N(int64(200 * time.Millisecond)))):
		}
		h.request(systest.Pick(random, gateways), h.choose(random), systest.Pick(random, []string{".info", ".mod", ".zip", "list", "latest"}))
	}
}

// choose returns a random module, usually one that has been purged.
func (h *purgeHistory) choose(random *rand.Rand) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.commands); n > 0 && random.IntN(4) > 0 {
		return h.paths[random.IntN(n)] // the first n entries of h.paths are the modules purged so far
	}
	return systest.Pick(random, h.paths)
}

// request records whether a gateway shows a module's purgedVersion as purged. The what argument is
// a file extension, "list" or "latest".
func (h *purgeHistory) request(gateway *harness.Process, path, what string) {
	obs := observation{gateway: gateway.Name, path: path, what: what, start: time.Now()}
	gone, err := h.isGone(gateway, path, what)
	obs.gone, obs.end = gone, time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.failures = append(h.failures, fmt.Sprintf("%s %s %s: %v", obs.start.Format(clockLayout), path, what, err))
		return
	}
	h.observations = append(h.observations, obs)
}

func (h *purgeHistory) isGone(gateway *harness.Process, path, what string) (bool, error) {
	name := path + "/@v/" + purgedVersion + what
	switch what {
	case "list":
		name = path + "/@v/list"
	case "latest":
		name = path + "/@latest"
	}
	resp, err := gateway.Client().Get(gateway.URL() + "/" + name)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return false, fmt.Errorf("%s: %s, then after %d bytes: %w", gateway.Name, resp.Status, len(body), err)
	}
	text, ok := string(body), resp.StatusCode == http.StatusOK
	switch what {
	case "list":
		gone := text == keptVersion+"\n"
		ok = ok && (gone || text == keptVersion+"\n"+purgedVersion+"\n")
		if ok {
			return gone, nil
		}
	case "latest":
		gone := bytes.Contains(body, []byte(keptVersion))
		if ok && (gone || bytes.Contains(body, []byte(purgedVersion))) {
			return gone, nil
		}
	default:
		if resp.StatusCode == http.StatusGone && strings.Contains(text, purgeReason) {
			return true, nil
		}
		if ok && sha256.Sum256(body) == h.sums[name] {
			return false, nil
		}
	}
	return false, fmt.Errorf("%s: %s with %.200q", gateway.Name, resp.Status, text)
}

// check verifies that no request failed, and that each response was consistent with the purges and
// lifts issued so far (see h.allowed).
func (h *purgeHistory) check() (violations []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	violations = slices.Clone(h.failures)
	for _, obs := range h.observations {
		present, gone := h.allowed(obs)
		if obs.gone && !gone {
			violations = append(violations, fmt.Sprintf("%s %s: %s of %s is said to be purged", obs.start.Format(clockLayout), obs.gateway, obs.what, obs.path))
		}
		if !obs.gone && !present {
			violations = append(violations, fmt.Sprintf("%s %s: I10 %s of %s is there, though it was purged", obs.start.Format(clockLayout), obs.gateway, obs.what, obs.path))
		}
	}
	return violations
}

// allowed reports whether obs may show the version as present, and whether it may show it as
// purged. A response may reflect the last command that all members must have received, or any later
// command. Lists and @latest may still omit the version after a lift.
func (h *purgeHistory) allowed(obs observation) (present, gone bool) {
	present = true
	for _, cmd := range h.commands[obs.path] {
		switch {
		case !cmd.began.Before(obs.end):
		case !h.propagated(cmd, obs):
			present, gone = present || cmd.lift, gone || !cmd.lift
		case cmd.lift:
			present, gone = true, obs.what == "list" || obs.what == "latest"
		default:
			present, gone = false, true
		}
	}
	return present, gone
}

// propagated reports whether every member must have received cmd before obs began. Propagation
// takes gatewayDelay if all nodes confirmed cmd and neither an outage nor the start of an isolated
// node interfered. Otherwise it takes propagationDelay, and there must be no outage during obs or
// within propagationDelay before it.
func (h *purgeHistory) propagated(cmd purgeCommand, obs observation) bool {
	switch {
	case cmd.ended.IsZero() || obs.start.Before(cmd.ended.Add(gatewayDelay)):
		return false
	case cmd.complete && !h.outageDuring(cmd.began, cmd.ended.Add(gatewayDelay)) && !slices.ContainsFunc(h.isolatedStarts, func(at time.Time) bool { return at.After(cmd.ended) && at.Before(obs.end) }):
		return true
	default:
		return obs.start.After(cmd.ended.Add(propagationDelay)) && !h.outageDuring(obs.start.Add(-propagationDelay), obs.end)
	}
}

func (h *purgeHistory) outageDuring(from, to time.Time) bool {
	return slices.ContainsFunc(h.outages, func(p period) bool { return p.from.Before(to) && (p.to.IsZero() || p.to.After(from)) })
}

// settle waits until all gateways reflect the last command for each module, and returns the files
// that remain purged. It skips a module if the outcome of that command is unknown.
func (h *purgeHistory) settle(t *testing.T, gateways []*harness.Process) (gone []string) {
	t.Helper()
	for path, commands := range h.commands {
		last := commands[len(commands)-1]
		if last.ended.IsZero() {
			t.Logf("it is unknown whether the last command for %s took effect", path)
			continue
		}
		for _, ext := range []string{".info", ".mod", ".zip"} {
			for _, g := range gateways {
				systest.Within(t, 3*time.Minute, g.Name+" to apply the last command for "+path, func() error {
					purged, err := h.isGone(g, path, ext)
					if err == nil && purged == last.lift {
						err = fmt.Errorf("%s of %s is purged: %v", ext, path, purged)
					}
					return err
				})
			}
			if !last.lift {
				gone = append(gone, path+"/@v/"+purgedVersion+ext)
			}
		}
	}
	return gone
}

func TestPurgeCheckerDetectsResponsesThatContradictAPurgeOrLift(t *testing.T) {
	t.Parallel()
	start := time.Now()
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	// The purge runs from 100 s to 101 s, and the lift from 300 s to 301 s.
	observed := func(what string, second int, gone bool) observation {
		return observation{"g", "m", what, at(second), at(second + 1), gone}
	}
	for name, tt := range map[string]struct {
		obs            observation
		outages        []period
		isolatedStarts []time.Time
		unconfirmed    bool   // some nodes did not confirm the purge
		want           string // substring of the expected violation; "" for none
	}{
		"served before the purge":                             {obs: observed(".zip", 50, false)},
		"gone before the purge":                               {obs: observed(".zip", 50, true), want: "is said to be purged"},
		"gone during the purge command":                       {obs: observed(".zip", 100, true)},
		"served just after the purge":                         {obs: observed(".zip", 105, false)},
		"gone just after the purge":                           {obs: observed(".zip", 102, true)},
		"served after the purge":                              {obs: observed(".zip", 130, false), want: "I10"},
		"listed after the purge":                              {obs: observed("list", 130, false), want: "I10"},
		"served soon after an unconfirmed purge":              {obs: observed(".zip", 130, false), unconfirmed: true},
		"served long after an unconfirmed purge":              {obs: observed(".zip", 200, false), unconfirmed: true, want: "I10"},
		"served soon after an outage":                         {obs: observed(".zip", 250, false), outages: []period{{at(90), at(180)}}},
		"served during an outage":                             {obs: observed(".zip", 250, false), outages: []period{{at(90), time.Time{}}}},
		"served after an outage that began after propagation": {obs: observed(".zip", 250, false), outages: []period{{at(140), at(240)}}, want: "I10"},
		"served long after an outage":                         {obs: observed(".zip", 250, false), outages: []period{{at(90), at(150)}}, want: "I10"},
		"served after an isolated node started":               {obs: observed(".zip", 150, false), isolatedStarts: []time.Time{at(140)}},
		"served during the lift command":                      {obs: observed(".zip", 300, false)},
		"gone just after the lift":                            {obs: observed(".zip", 305, true)},
		"gone long after the lift":                            {obs: observed(".zip", 340, true), want: "is said to be purged"},
		"missing from latest long after the lift":             {obs: observed("latest", 340, true)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := &purgeHistory{observations: []observation{tt.obs}, outages: tt.outages, isolatedStarts: tt.isolatedStarts, commands: map[string][]purgeCommand{
				"m": {{false, at(100), at(101), !tt.unconfirmed}, {true, at(300), at(301), true}},
			}}
			if got := strings.Join(h.check(), "\n"); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
