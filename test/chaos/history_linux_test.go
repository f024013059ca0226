package chaos

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// history records the list and @latest responses for one module while new versions of the module
// are published. The responses are checked at the end of the test.
type history struct {
	fake *upstreamtest.Server

	mu        sync.Mutex
	published []time.Time // published[i] is the publication time of version v1.i.0
	responses []listResponse
}

// listResponse is a response to a version list or @latest request. An @latest response is recorded
// as the list of all versions up to the one that it names.
type listResponse struct {
	gateway    string
	latest     bool
	start, end time.Time
	age        time.Duration
	stale      bool
	versions   []string
}

const (
	growingModule = "example.com/growing"
	// maxFreshAge is the maximum age of a list that is not marked stale, including a margin for
	// latency and a busy machine.
	maxFreshAge = time.Minute + 5*time.Second
)

func (h *history) publish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fake.Add(upstreamtest.Module{Path: growingModule, Version: fmt.Sprintf("v1.%d.0", len(h.published))})
	h.published = append(h.published, time.Now())
}

// watch requests the list or @latest from random gateways until stop is closed.
func (h *history) watch(stop <-chan struct{}, random *rand.Rand, gateways []*harness.Process) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(random.Int64N(int64(400 * time.Millisecond)))):
		}
		h.request(systest.Pick(random, gateways), random.IntN(3) == 0)
	}
}

// request records one response from a gateway. It ignores failed requests, because the clients
// started by chaos.run already check availability.
func (h *history) request(gateway *harness.Process, latest bool) {
	r, path := listResponse{gateway: gateway.Name, latest: latest, start: time.Now()}, "/@v/list"
	if latest {
		path = "/@latest"
	}
	resp, err := gateway.Client().Get(gateway.URL() + "/" + growingModule + path)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return
	}
	r.end, r.versions = time.Now(), strings.Fields(string(body))
	if latest {
		r.versions = versionsUpTo(body)
	}
	r.stale = strings.Contains(resp.Header.Get("Cache-Status"), "fwd=stale")
	if seconds, err := strconv.Atoi(resp.Header.Get("Age")); err == nil {
		r.age = time.Duration(seconds) * time.Second
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.responses = append(h.responses, r)
}

// versionsUpTo returns all versions up to and including the one in an .info body.
func versionsUpTo(body []byte) (versions []string) {
	var info struct{ Version string }
	if err := json.Unmarshal(body, &info); err != nil {
		return []string{string(body)}
	}
	n := 0
	if _, err := fmt.Sscanf(info.Version, "v1.%d.0", &n); err != nil {
		return []string{info.Version}
	}
	for i := range n + 1 {
		versions = append(versions, fmt.Sprintf("v1.%d.0", i))
	}
	return versions
}

// check verifies three rules: every response is one that upstream could have given, outdated
// responses are marked stale, and a gateway never returns fewer versions than it did in an earlier
// fresh response. Violations of the first rule are labeled as invariant I1, and the others as I9.
func (h *history) check() (violations []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	slices.SortFunc(h.responses, func(a, b listResponse) int { return a.end.Compare(b.end) })
	for i, r := range h.responses {
		n, clock := len(r.versions), r.start.Format(clockLayout)
		for v, text := range r.versions {
			if text != fmt.Sprintf("v1.%d.0", v) || n > len(h.published) {
				violations = append(violations, fmt.Sprintf("%s %s: I1 upstream never returned %q", clock, r.gateway, r.versions))
				break
			}
		}
		switch {
		case r.stale:
		case r.age > maxFreshAge:
			violations = append(violations, fmt.Sprintf("%s %s: I9 not marked stale at the age of %v", clock, r.gateway, r.age))
		case n < len(h.published) && r.start.Sub(h.published[n]) > maxFreshAge:
			violations = append(violations, fmt.Sprintf("%s %s: I9 not marked stale with %d versions, though there was another one at %s",
				clock, r.gateway, n, h.published[n].Format(clockLayout)))
		}
		for _, before := range h.responses[:i] {
			if before.gateway == r.gateway && before.latest == r.latest && !before.stale && before.end.Before(r.start) && len(before.versions) > n {
				violations = append(violations, fmt.Sprintf("%s %s: I9 went back from %d versions to %d", clock, r.gateway, len(before.versions), n))
				break
			}
		}
	}
	return violations
}

func TestHistoryCheckerDetectsInvalidOrOutdatedVersionLists(t *testing.T) {
	t.Parallel()
	start := time.Now()
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	lists := [][]string{{"v1.0.0"}, {"v1.0.0", "v1.1.0"}, {"v1.1.0"}, {"v1.0.0", "v1.1.0", "v1.2.0"}}
	for name, tt := range map[string]struct {
		responses []listResponse
		want      string // substring of the expected violation; "" for none
	}{
		"no violation":                           {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[0]}, {"g", false, at(90), at(91), 0, false, lists[1]}}, ""},
		"list that upstream never returned":      {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[2]}}, "I1"},
		"unpublished version":                    {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[3]}}, "I1"},
		"Age header exceeds the freshness limit": {[]listResponse{{"g", false, at(50), at(51), 70 * time.Second, false, lists[0]}}, "at the age of"},
		"outdated list not marked stale":         {[]listResponse{{"g", false, at(110), at(111), 0, false, lists[0]}}, "there was another one"},
		"outdated list marked stale":             {[]listResponse{{"g", false, at(110), at(111), 0, true, lists[0]}}, ""},
		"older list after a newer one":           {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[1]}, {"g", false, at(52), at(53), 0, false, lists[0]}}, "went back"},
		"latest lags behind the list":            {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[1]}, {"g", true, at(52), at(53), 0, false, lists[0]}}, ""},
		"older latest after a newer one":         {[]listResponse{{"g", true, at(50), at(51), 0, false, versionsUpTo([]byte(`{"Version":"v1.1.0"}`))}, {"g", true, at(52), at(53), 0, false, versionsUpTo([]byte(`{"Version":"v1.0.0"}`))}}, "went back"},
		"older list from another gateway":        {[]listResponse{{"g", false, at(50), at(51), 0, false, lists[1]}, {"h", false, at(52), at(53), 0, false, lists[0]}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := &history{published: []time.Time{at(0), at(40)}, responses: tt.responses}
			if got := strings.Join(h.check(), "\n"); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
