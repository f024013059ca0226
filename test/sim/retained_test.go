package sim

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

const (
	retainedModules = 12                    // enough for every region to be the home of some modules
	retainedDelay   = 75 * time.Millisecond // one-way latency between regions
	documentExpiry  = 65 * time.Second
)

// retainedWorld is a cluster whose nodes have versions that upstream does not list.
type retainedWorld struct{ *archiveWorld }

type disabledSource struct{ ledgerSource }

func (disabledSource) Offline() bool { return true }

// Fetch refuses probes, as a client with "off" does. Other requests reach the ledger, which records them.
func (s disabledSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	if o.Purpose == purpose.Probe {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "upstream is off"}
	}
	return s.ledgerSource.Fetch(ctx, t, v, o)
}

// runRetained is like runRegions, without an archive.
func runRetained(t *testing.T, offline bool, test func(w retainedWorld)) {
	t.Helper()
	runRegions(t, func(o *config.Options, m *daemon.Machine) {
		o.Archive, m.Archive = "", nil
		if source, ok := m.Upstream.(ledgerSource); ok && offline {
			m.Upstream = disabledSource{source}
		}
	}, test)
}

// runRegions runs a test on three regions, each with two nodes and a gateway.
func runRegions(t *testing.T, configure func(*config.Options, *daemon.Machine), test func(w retainedWorld)) {
	t.Helper()
	runEmpty(t, 1, configure, func(w retainedWorld) {
		w.addRegions("r1", "r2", "r3")
		test(w)
	})
}

// withReplicas runs a test on five nodes with two replicas, and the gateways r1-g and r1-e. There is no archive.
func withReplicas(t *testing.T, configure func(*config.Options, *daemon.Machine), test func(w retainedWorld)) {
	t.Helper()
	runEmpty(t, 2, func(o *config.Options, m *daemon.Machine) {
		o.Archive, m.Archive = "", nil
		configure(o, m)
	}, func(w retainedWorld) {
		for n := range 5 {
			w.run(w.add(fmt.Sprint("r1-n", n+1), "r1", "", ring.Node))
		}
		w.run(w.add("r1-g", "r1", "", ring.Gateway))
		w.run(w.add("r1-e", "r1", "", ring.Gateway))
		w.settle()
		test(w)
	})
}

func runEmpty(t *testing.T, replicas int, configure func(*config.Options, *daemon.Machine), test func(w retainedWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := retainedWorld{newArchiveWorld(t, &archivePlan{plan: &plan{seed: 1, replicas: replicas, near: 500 * time.Microsecond, far: retainedDelay}})}
		defer func() {
			_ = w.operator.Shutdown()
			for _, leak := range w.shutdown() {
				t.Error(leak)
			}
		}()
		withArchive := w.configure
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			withArchive(p, o, m)
			configure(o, m)
		}
		test(w)
	})
}

func (w retainedWorld) addRegions(regions ...string) {
	for _, region := range regions {
		w.run(w.add(region+"-n1", region, "", ring.Node))
		w.run(w.add(region+"-n2", region, "", ring.Node))
		w.run(w.add(region+"-g", region, "", ring.Gateway))
	}
	w.settle()
}

// settle waits until the members converge and cached version lists and queries have expired.
func (w retainedWorld) settle() {
	if _, err := w.converge(convergeTimeout); err != nil {
		w.t.Fatal(err)
	}
	w.sleep(documentExpiry)
}

func (w retainedWorld) isolate(region string) {
	c := cut{both: true, kind: membertest.All}
	for _, id := range w.order {
		if m := w.machines[id]; m.region == region {
			c.from = append(c.from, m)
		} else {
			c.to = append(c.to, m)
		}
	}
	w.addCut(c)
}

// resolve requests a version list or query from a gateway, and returns the result and the latency.
// The result is the sorted versions in the response, or the status code if that is not 200.
func (w retainedWorld) resolve(gw *machine, name string) (string, time.Duration) {
	start := time.Now()
	status, body, _ := w.request(gw.host, w.clients.client(gw), name, nil)
	switch {
	case status != http.StatusOK:
		return fmt.Sprint(status), time.Since(start)
	case strings.HasSuffix(name, "/list"):
		return strings.Join(slices.Sorted(target.Versions(body)), " "), time.Since(start)
	}
	return target.VersionOf(body), time.Since(start)
}

// wantEverywhere requests a path suffix such as "/@v/list" for every module from every gateway. It
// checks that each response names exactly the given versions.
func (w retainedWorld) wantEverywhere(when, file string, versions ...int) {
	var want []string
	for _, n := range versions {
		want = append(want, versionOf(n))
	}
	for _, gw := range w.gateways() {
		for mod := range retainedModules {
			name := publishedFamily.version(mod, 0).Path + file
			if got, _ := w.resolve(gw, name); got != strings.Join(want, " ") {
				w.t.Errorf("%s: %s returns %q for %s, want %q", when, gw.id, got, name, want)
			}
		}
	}
}

func TestImportedVersionsAppearInListsAndLatestInEveryRegion(t *testing.T) {
	t.Parallel()
	for _, upstream := range []string{"off", "lacks the module", "fails", "fails after a list", "lacks the version"} {
		t.Run(upstream, func(t *testing.T) {
			t.Parallel()
			runRetained(t, upstream == "off", func(w retainedWorld) {
				listed := []int{1}
				if upstream == "lacks the version" || upstream == "fails after a list" {
					listed = []int{0, 1}
					for mod := range retainedModules {
						w.ledger.tag(publishedFamily.version(mod, 0), 0)
					}
					w.wantEverywhere("before the import", "/@v/list", 0)
					w.wantEverywhere("before the import", "/@latest", 0)
				}
				w.ledger.record(func() { w.ledger.upstreamFaults.set(strings.HasPrefix(upstream, "fails")) })
				importAll := func(n int, region string) {
					nodes := w.nodes(region)
					for mod := range retainedModules {
						w.importVersions(nodes[mod%len(nodes)], []module.Version{publishedFamily.version(mod, n)}, 0)
					}
				}
				check := func(when string) {
					latest := listed[len(listed)-1]
					w.wantEverywhere(when, "/@latest", latest)
					w.wantEverywhere(when, "/@v/list", listed...)
					if upstream == "off" || upstream == "lacks the module" {
						w.wantEverywhere(when, "/@v/v1.info", latest)
					}
				}
				importAll(1, "")
				w.sleep(time.Second)
				check("after the import")

				w.isolate("r3")
				w.sleep(time.Minute)
				importAll(2, "r3")
				w.heal()
				w.settle()
				check("after a partition, during which the minority refused the import")

				importAll(2, "")
				w.isolate("r3")
				w.sleep(time.Minute)
				w.sleep(documentExpiry)
				w.heal()
				w.settle()
				listed = append(listed, 2)
				check("after an import just before a partition")

				w.addRegions("r4")
				check("with a new region")
			})
		})
	}
}

func TestCachedVersionsStayListedInEveryRegionAfterUpstreamDeletesThem(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		for mod := range retainedModules {
			for n := range 3 {
				w.ledger.tag(publishedFamily.version(mod, n), 0)
			}
			w.downloadAll(w.gateways()[mod%3], publishedFamily.version(mod, 1))
		}
		w.wantEverywhere("before the deletion", "/@v/list", 0, 1, 2)
		for mod := range retainedModules {
			w.ledger.untag(publishedFamily.version(mod, 1))
			w.ledger.untag(publishedFamily.version(mod, 2))
		}
		w.addRegions("r4")
		w.wantEverywhere("without the tags", "/@v/list", 0, 1)
		w.wantEverywhere("without the tags", "/@latest", 1)

		for mod := range retainedModules {
			w.ledger.untag(publishedFamily.version(mod, 0))
		}
		w.settle()
		w.wantEverywhere("without the module", "/@v/list", 1)
		w.wantEverywhere("without the module", "/@latest", 1)
		w.wantEverywhere("without the module", "/@v/v1.info", 1)
	})
}

// After all copies of a version's files are lost, the cluster's index of the module's versions may
// still name that version. The version must not be listed just because of that entry.
func TestImportedVersionIsNotListedAfterAllItsCopiesAreLost(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		for mod := range retainedModules {
			w.ledger.tag(publishedFamily.version(mod, 0), 0)
			w.importVersions(w.machines["r3-n1"], []module.Version{publishedFamily.version(mod, 1)}, 0)
		}
		w.sleep(time.Second)
		w.wantEverywhere("after the import", "/@v/list", 0, 1)
		for _, m := range w.nodes("r3") {
			w.loseDisk(m)
		}
		w.heal()
		w.settle()
		w.wantEverywhere("after the loss", "/@v/list", 0)
		w.wantEverywhere("after the loss", "/@latest", 0)
	})
}

// The nodes of region r3 freeze, and the requests are sent before any member has detected that. The
// requested modules have r1 as their home region, so the responses must not wait for r3.
func TestListRequestsDoNotWaitForAFrozenRegionThatIsNotTheirHome(t *testing.T) {
	t.Parallel()
	runRetained(t, false, func(w retainedWorld) {
		gw := w.machines["r1-g"]
		// local returns the next module whose list and @latest both have r1 as their home region.
		next := 0
		local := func() int {
			for ; ; next++ {
				path, table := publishedFamily.version(next, 0).Path, gw.running.Membership.View().Next()
				if table.Homes(ring.OfTarget(listOf(path)))[0] == "r1" && table.Homes(ring.OfTarget(target.MustParse(path + "/@latest")))[0] == "r1" {
					next++
					return next - 1
				}
			}
		}
		ordinary, absent, imported := local(), local(), local()
		w.ledger.tag(publishedFamily.version(ordinary, 0), 0)
		w.downloadAll(w.machines["r2-g"], publishedFamily.version(ordinary, 0))
		w.ledger.tag(publishedFamily.version(imported, 0), 0)
		w.importVersions(w.machines["r2-n1"], []module.Version{publishedFamily.version(imported, 1)}, 0)
		w.settle()
		for _, m := range w.nodes("r3") {
			w.freeze(m)
		}
		const roundTrip = 2 * retainedDelay
		for _, test := range []struct {
			mod        int
			file, want string
			limit      time.Duration
		}{
			{ordinary, "/@v/list", versionOf(0), roundTrip},
			{ordinary, "/@latest", versionOf(0), roundTrip},
			{absent, "/@v/list", "404", roundTrip},
			{absent, "/@latest", "404", roundTrip},
			{imported, "/@v/list", versionOf(0) + " " + versionOf(1), 2 * roundTrip},
		} {
			name := publishedFamily.version(test.mod, 0).Path + test.file
			if got, took := w.resolve(gw, name); got != test.want || took >= test.limit {
				w.t.Errorf("%s: %q after %v, want %q within %v", name, got, took, test.want, test.limit)
			}
		}
	})
}
