package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

// backgroundLog records the requests that no client has caused.
type backgroundLog struct {
	refuse bool // they fail, so that they have no effect

	mu    sync.Mutex
	times map[target.Target][]time.Time
}

type backgroundSource struct {
	ledgerSource

	log *backgroundLog
}

func (s backgroundSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if o.Purpose == purpose.Completion {
		s.log.mu.Lock()
		s.log.times[t] = append(s.log.times[t], time.Now())
		s.log.mu.Unlock()
	}
	if o.Purpose == purpose.Completion && s.log.refuse {
		return nil, upstreamError(cacheapi.Broken, "answered 500")
	}
	return s.ledgerSource.Fetch(ctx, t, v, o)
}

// runWithBackgroundLog is like withReplicas. r1-e is an edge, and both gateways have a minimum age that exempts private modules.
func runWithBackgroundLog(t *testing.T, refuse bool, test func(w retainedWorld)) map[target.Target][]time.Time {
	t.Helper()
	log, rules := &backgroundLog{refuse: refuse, times: map[target.Target][]time.Time{}}, filepath.Join(t.TempDir(), "rules")
	if err := os.WriteFile(rules, []byte(`rules: [{modules: "`+publicHost+`/none", min-age: 7d}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	cacheDir := t.TempDir()
	withReplicas(t, func(o *config.Options, m *daemon.Machine) {
		if source, ok := m.Upstream.(ledgerSource); ok {
			m.Upstream = backgroundSource{source, log}
		}
		if !o.Node {
			o.RulesFile = rules
		}
		if o.NodeID == "r1-e" {
			o.DiskCache, o.CacheDir = "64MiB", cacheDir
		}
	}, test)
	return log.times
}

// editingDay has authors change tags and clients run commands, and records all that either could notice.
type editingDay struct {
	retainedWorld

	rand    *rand.Rand
	results []string
	tagged  map[module.Version]bool
	// prefetched has the versions of which background work may have stored a file for good: the .info after a
	// download of the zip, or the .info and .mod of a latest public version. Such a file is served after a deletion.
	prefetched map[module.Version]bool
	downloaded map[module.Version]bool // a client has received all files
}

const editedModules, editedVersions = 3, 5

func (d *editingDay) version(mod, n int) module.Version {
	if mod == 0 {
		return upstreamFamily.version(upstreamFamily.modules-1, n%upstreamFamily.versions)
	}
	return publishedFamily.version(mod, n)
}

func (d *editingDay) get(gw *machine, t target.Target) (body []byte, ok bool) {
	status, body, _ := d.request(gw.host, d.clients.client(gw), t.String(), nil)
	result := fmt.Sprint(status)
	if status == http.StatusOK && t.Kind.Immutable() {
		result = fmt.Sprint("variant ", variantOf(t, body))
	} else if status == http.StatusOK {
		result = fmt.Sprint(slices.Sorted(target.Versions(body)))
	}
	d.results = append(d.results, fmt.Sprint(gw.id, " ", t, ": ", result))
	return body, status == http.StatusOK
}

func (d *editingDay) tag(m module.Version, content variant) {
	d.ledger.tag(m, content)
	d.tagged[m] = true
}

// withdraw drops m from the source, unless background work alone could have stored one of its files.
func (d *editingDay) withdraw(m module.Version) {
	if d.downloaded[m] || !d.prefetched[m] {
		d.ledger.untag(m)
		delete(d.tagged, m)
	}
}

// markLatestPublicVersion adds the public module's latest version to d.prefetched.
func (d *editingDay) markLatestPublicVersion() {
	for n := upstreamFamily.versions - 1; n >= 0; n-- {
		if m := d.version(0, n); d.tagged[m] {
			d.prefetched[m] = true
			return
		}
	}
}

func (d *editingDay) step() {
	d.markLatestPublicVersion()
	m := d.version(d.rand.IntN(editedModules), d.rand.IntN(editedVersions))
	gw, content, files := d.gateways()[d.rand.IntN(2)], variant(d.rand.IntN(maxVariants)), filesOf(m)
	if !isPrivate(m.Path) {
		content = 0
	}
	switch action := d.rand.IntN(12); {
	case action < 5:
		d.tag(m, content)
	case action == 5:
		d.withdraw(m)
	case action == 6: // go mod tidy
		if _, ok := d.get(gw, files[1]); ok {
			d.get(gw, files[2])
			d.prefetched[m] = true
		}
	case action == 7: // go install, which reads the latest go.mod for retractions
		if list, ok := d.get(gw, listOf(m.Path)); ok && len(list) > 0 {
			d.get(gw, filesOf(module.Version{Path: m.Path, Version: slices.Max(strings.Fields(string(list)))})[1])
		}
		fallthrough
	case action < 10: // go mod download
		for _, t := range files {
			if _, ok := d.get(gw, t); !ok {
				return
			}
		}
		d.downloaded[m] = true
	default:
		d.get(gw, listOf(m.Path))
	}
}

func runEditingDay(t *testing.T, seed uint64, withBackground bool) (results []string, backgroundRequests int) {
	t.Helper()
	log := runWithBackgroundLog(t, !withBackground, func(w retainedWorld) {
		d := &editingDay{
			retainedWorld: w, rand: rand.New(rand.NewPCG(seed, 0)),
			tagged: map[module.Version]bool{}, prefetched: map[module.Version]bool{}, downloaded: map[module.Version]bool{},
		}
		for mod := range editedModules {
			for n := range 3 {
				d.tag(d.version(mod, n), 0)
			}
		}
		for range 70 {
			// No sum of these pauses is close to an age at which a list is refreshed.
			next := time.Now().Add(7 * time.Second * time.Duration([]int{1, 1, 1, 2, 10}[d.rand.IntN(5)]))
			d.step()
			w.sleep(time.Until(next))
		}
		w.sleep(completionPass)
		for mod := 1; mod < editedModules; mod++ {
			for n := range editedVersions {
				isStored := func(t target.Target) bool {
					return slices.ContainsFunc(w.nodes(""), func(m *machine) bool { return m.disk.has(t.String()) })
				}
				d.results = append(d.results, fmt.Sprint(d.version(mod, n), " is permanent: ", slices.ContainsFunc(filesOf(d.version(mod, n)), isStored)))
			}
		}
		results = d.results
	})
	return results, len(log)
}

func TestSeedsGiveClientsTheSameResultsWithAndWithoutBackgroundWork(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		with, requests := runEditingDay(t, seed, true)
		without, _ := runEditingDay(t, seed, false)
		if requests == 0 {
			t.Error("there was no background work")
		}
		for i := range min(len(with), len(without)) {
			if with[i] != without[i] {
				t.Fatalf("with background work: %s\nwithout: %s\nafter:\n%s", with[i], without[i], strings.Join(with[:i], "\n"))
			}
		}
	})
}

func TestPublicVersionThatWasWithdrawnKeepsOnlyItsPrefetchedFiles(t *testing.T) {
	t.Parallel()
	used, latest := upstreamFamily.version(upstreamFamily.modules-1, 0), upstreamFamily.version(upstreamFamily.modules-1, 1)
	runWithBackgroundLog(t, false, func(w retainedWorld) {
		gw := w.gateways()[0]
		w.ledger.tag(used, 0)
		w.ledger.tag(latest, 0)
		w.ledger.untag(upstreamFamily.version(upstreamFamily.modules-1, 2))
		w.download(gw, filesOf(used)[2])
		w.sleep(completionPass)
		w.ledger.untag(latest)
		for _, file := range filesOf(latest) {
			want := http.StatusOK
			if file.Kind == target.Zip {
				want = http.StatusNotFound
			}
			if status, _, _ := w.request(gw.host, w.clients.client(gw), file.String(), nil); status != want {
				t.Errorf("%s: status %d, want %d", file, status, want)
			}
		}
		_, list, _ := w.request(gw.host, w.clients.client(gw), listOf(latest.Path).String(), nil)
		if got := slices.Collect(target.Versions(list)); !slices.Equal(got, []string{used.Version}) {
			t.Errorf("the list has %v, want only %s", got, used.Version)
		}
	})
}

func TestClusterRequestsEachMissingFileOnceAndAtItsPace(t *testing.T) {
	t.Parallel()
	const modules = 40
	log := runWithBackgroundLog(t, false, func(w retainedWorld) {
		for mod := range modules {
			for n := range 4 {
				w.ledger.tag(publishedFamily.version(mod, n), 0)
			}
			for n := range 3 {
				w.download(w.gateways()[n%2], filesOf(publishedFamily.version(mod, n))[2])
			}
		}
		w.sleep(completionPass)
	})
	for mod := range modules {
		latest := publishedFamily.version(mod, 3)
		for _, file := range []target.Target{listOf(latest.Path), filesOf(latest)[0], filesOf(latest)[1], filesOf(publishedFamily.version(mod, 0))[0]} {
			if len(log[file]) == 0 {
				t.Errorf("%s was not requested", file)
			}
		}
	}
	for file, times := range log {
		if len(times) > 1 || file.Kind == target.Zip {
			t.Errorf("%s was requested at %v", file, times)
		}
	}
	all := slices.SortedFunc(slices.Values(slices.Concat(slices.Collect(maps.Values(log))...)), time.Time.Compare)
	for i, at := range all {
		if limit := 20 + 2*at.Sub(all[0]).Seconds(); float64(i) > limit {
			t.Fatalf("%d requests in the first %v", i+1, at.Sub(all[0]))
		}
	}
}
