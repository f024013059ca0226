package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/ring"
)

// regionTrip is the round trip between the regions of a nearestWorld.
const regionTrip = 2 * retainedDelay

// nearestWorld has the regions r1, r2 and r3, no archive, and a record of the files that each region fetches.
type nearestWorld struct {
	retainedWorld

	mu      sync.Mutex
	fetched map[target.Target][]string // the region of each successful fetch
	// before, if set, is called for each request to a source, which fails if it returns an error.
	before func(ctx context.Context, region string, t target.Target) error
	// after, if set, is called with each response, and may change it.
	after func(ctx context.Context, region string, t target.Target, resp *upstream.Response)
}

// observedSource reports its requests to a nearestWorld.
type observedSource struct {
	ledgerSource

	w     *nearestWorld
	proxy string
}

func (s observedSource) Hosts() []string { return []string{s.proxy} }

func (s observedSource) observe(ctx context.Context, t target.Target, fetch func() (*upstream.Response, error)) (*upstream.Response, error) {
	s.w.mu.Lock()
	before, after := s.w.before, s.w.after
	s.w.mu.Unlock()
	if before != nil {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() { // a shared request can outlive its process
			work.Await(ctx, s.dead)
			cancel()
		}()
		if err := before(ctx, s.region, t); err != nil {
			return nil, err
		}
	}
	resp, err := fetch()
	if err != nil {
		return nil, err
	}
	if after != nil {
		after(ctx, s.region, t, resp)
	}
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	s.w.fetched[t] = append(s.w.fetched[t], s.region)
	return resp, nil
}

func (s observedSource) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	return s.observe(ctx, t, func() (*upstream.Response, error) { return s.ledgerSource.Fetch(ctx, t, v, o) })
}

func (s observedSource) FetchSumdb(ctx context.Context, t target.Target, at *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return s.observe(ctx, t, func() (*upstream.Response, error) { return s.ledgerSource.FetchSumdb(ctx, t, at, o) })
}

// nearestSetup changes the defaults of a nearestWorld.
type nearestSetup struct {
	mode       ring.FetchMode
	ownProxies bool // each region has its own, named after it
	noSumdb    bool
	onlyOnline string // if set, the other regions have no upstream
}

func (s nearestSetup) proxyOf(region string) string {
	if s.ownProxies {
		return region + ".test"
	}
	return "upstream.test"
}

func runNearest(t *testing.T, setup nearestSetup, test func(w *nearestWorld)) {
	t.Helper()
	w := &nearestWorld{fetched: map[target.Target][]string{}}
	runRegions(t, func(o *config.Options, m *daemon.Machine) {
		o.Archive, m.Archive, o.Fetch = "", nil, setup.mode
		if setup.noSumdb {
			o.Sumdbs = nil
		}
		source, _ := m.Upstream.(ledgerSource)
		m.Upstream = observedSource{source, w, setup.proxyOf(o.Region)}
		if setup.onlyOnline != "" && setup.onlyOnline != o.Region {
			m.Upstream = disabledSource{source}
		}
	}, func(base retainedWorld) {
		w.retainedWorld = base
		test(w)
	})
}

func (w *nearestWorld) intercept(before func(ctx context.Context, region string, t target.Target) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.before = before
}

func (w *nearestWorld) interceptResponses(after func(ctx context.Context, region string, t target.Target, resp *upstream.Response)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.after = after
}

func (w *nearestWorld) fetchersOf(t target.Target) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.fetched[t])
}

// releaseAll tags the first version of n modules of f.
func (w *nearestWorld) releaseAll(f family, n int) (all []module.Version) {
	for mod := range n {
		all = append(all, f.version(mod, 0))
		w.ledger.tag(f.version(mod, 0), 0)
	}
	return all
}

// download requests t in a region, and checks that it arrives within limit.
func (w *nearestWorld) download(region string, t target.Target, limit time.Duration) []byte {
	w.t.Helper()
	gw, start := w.machines[region+"-g"], time.Now()
	status, body, detail := w.request(gw.host, w.clients.client(gw), t.String(), nil)
	if took := time.Since(start); status != http.StatusOK || took > limit {
		w.t.Errorf("%s in %s: got %d after %v, want 200 within %v: %s", t, region, status, took, limit, detail)
	}
	return body
}

func lookupOf(m module.Version) target.Target {
	return target.MustParse("sumdb/" + sumdbName + "/lookup/" + m.String())
}

func TestRegionFetchesPublicFilesWithoutWaitingForAnother(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]nearestSetup{"verified": {}, "unverified": {noSumdb: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runNearest(t, setup, func(w *nearestWorld) {
				w.isolate("r3") // no search follows an outage either
				w.sleep(detectionTime)
				w.cuts = nil
				w.applyCuts()
				w.settle()
				versions, regions := w.releaseAll(libraryFamily, retainedModules), []string{"r1", "r2", "r3"}
				for i, region := range regions {
					for _, m := range versions {
						for _, file := range filesOf(m) {
							limit := regionTrip / 2
							if isFirstUnverifiedZip := setup.noSumdb && i == 0 && file.Kind == target.Zip; isFirstUnverifiedZip {
								limit += regionTrip
							}
							w.download(region, file, limit)
							if got := w.fetchersOf(file); !slices.Equal(got, regions[:i+1]) {
								t.Errorf("%s was fetched in %v, want %v", file, got, regions[:i+1])
							}
						}
					}
					w.sleep(10 * time.Second) // the other regions learn the hashes
				}
			})
		})
	}
}

func TestUnverifiedPublicFileKeepsItsContentWhenAnotherRegionsProxyDiffers(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{noSumdb: true}, func(w *nearestWorld) {
		m := w.releaseAll(retiredFamily, 1)[0] // its zip is large enough to be streamed
		for changed, region := range []string{"r1", "r2"} {
			w.ledger.tag(m, variant(changed))
			for _, file := range filesOf(m)[1:] {
				if got := variantOf(file, w.download(region, file, 2*time.Second)); got != 0 {
					t.Errorf("%s in %s: got variant %d, want 0", file, region, got)
				}
			}
			w.sleep(10 * time.Second)
		}
	})
}

// waitThrottled waits as a request does for a host that has named a long delay.
func waitThrottled(ctx context.Context, host string, delay time.Duration) error {
	op := queuing.From(ctx)
	op.MarkThrottled(host)
	op.BeginWait()
	defer op.EndWait()
	if work.Sleep(ctx, delay) != nil {
		return canceledError(ctx)
	}
	return nil
}

func hangs(ctx context.Context) error {
	if work.Sleep(ctx, headerTimeout) != nil {
		return canceledError(ctx)
	}
	return upstreamError(cacheapi.Slow, "timed out")
}

func TestAnotherRegionsFilesAndRecordsAreServedPromptlyWhileTheSourceIsUnavailable(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(context.Context, target.Target) error{
		"refuses": func(context.Context, target.Target) error {
			return upstreamError(cacheapi.Broken, "connection refused")
		},
		"dropped": func(context.Context, target.Target) error { return upstreamError(cacheapi.NotFound, "404") },
		"hangs":   func(ctx context.Context, _ target.Target) error { return hangs(ctx) },
		"throttles": func(ctx context.Context, _ target.Target) error {
			return waitThrottled(ctx, "upstream.test", 4*time.Minute)
		},
		"throttles for an hour": func(context.Context, target.Target) error {
			return &cacheapi.Error{Reason: cacheapi.Busy, Source: "upstream.test", RetryAfter: time.Hour}
		},
		"only the database hangs": func(ctx context.Context, t target.Target) error {
			if t.Kind.Sumdb() {
				return hangs(ctx)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runNearest(t, nearestSetup{}, func(w *nearestWorld) {
				var files []target.Target
				for _, m := range w.releaseAll(retiredFamily, 4) {
					files = append(append(files, filesOf(m)...), lookupOf(m))
				}
				slices.Reverse(files[:3]) // a build requests the zip first
				files = append(files, filesOf(w.releaseAll(taggedFamily, 1)[0])...)
				for _, file := range files {
					w.download("r1", file, time.Second)
				}
				w.sleep(10 * time.Second)
				w.intercept(func(ctx context.Context, _ string, t target.Target) error { return fault(ctx, t) })
				for _, file := range files {
					w.download("r3", file, 5*time.Second)
				}
			})
		})
	}
}

func TestClientThatJoinsAnotherRegionsHangingRequestGetsACopy(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{}, func(w *nearestWorld) {
		versions := w.releaseAll(libraryFamily, retainedModules)
		for _, m := range versions {
			w.download("r1", filesOf(m)[0], time.Second)
		}
		w.intercept(func(ctx context.Context, region string, _ target.Target) error {
			if region == "r3" { // so that it forwards some requests to r2
				return upstreamError(cacheapi.Broken, "connection refused")
			}
			return hangs(ctx)
		})
		var requests sync.WaitGroup
		for _, m := range versions {
			requests.Go(func() { w.download("r3", filesOf(m)[0], 3*time.Second) })
		}
		requests.Wait()
		for _, m := range versions {
			w.download("r2", filesOf(m)[0], 3*time.Second)
		}
	})
}

func TestThrottledProxyFailsOverOnlyToARegionWithAnother(t *testing.T) {
	t.Parallel()
	const delay = 40 * time.Second
	for _, setup := range []nearestSetup{{ownProxies: true}, {ownProxies: true, mode: ring.FetchShared}, {}, {mode: ring.FetchShared}} {
		t.Run(fmt.Sprint(setup.mode, " ", setup.ownProxies), func(t *testing.T) {
			t.Parallel()
			runNearest(t, setup, func(w *nearestWorld) {
				var requests sync.Map // of file and region
				end := time.Now().Add(delay)
				w.intercept(func(ctx context.Context, region string, t target.Target) error {
					requests.Store([2]string{t.String(), region}, true)
					if host := setup.proxyOf(region); host != "r3.test" && time.Now().Before(end) {
						return waitThrottled(ctx, host, time.Until(end))
					}
					return nil
				})
				limit := delay + time.Second
				if setup.ownProxies {
					limit = 4 * time.Second
				}
				var clients sync.WaitGroup
				versions := w.releaseAll(libraryFamily, retainedModules)
				for _, m := range versions {
					clients.Go(func() { w.download("r1", filesOf(m)[1], limit) })
					clients.Go(func() { w.download("r1", listOf(m.Path), limit) })
				}
				clients.Wait()
				for _, m := range versions {
					tried := slices.DeleteFunc([]string{"r1", "r2", "r3"}, func(region string) bool {
						_, ok := requests.Load([2]string{filesOf(m)[1].String(), region})
						return !ok
					})
					if !setup.ownProxies && len(tried) != 1 {
						t.Errorf("%s was requested from the same proxy in %v", m, tried)
					}
				}
			})
		})
	}
}

func TestRequestReturnsToItsThrottledProxyIfTheOthersFail(t *testing.T) {
	t.Parallel()
	const delay = 20 * time.Second
	for _, reason := range []cacheapi.Reason{cacheapi.NotFound, cacheapi.Denied, cacheapi.Broken, cacheapi.Busy} {
		t.Run(reason.String(), func(t *testing.T) {
			t.Parallel()
			runNearest(t, nearestSetup{ownProxies: true}, func(w *nearestWorld) {
				end := time.Now().Add(delay)
				w.intercept(func(ctx context.Context, region string, _ target.Target) error {
					if region == "r1" {
						return waitThrottled(ctx, "r1.test", time.Until(end))
					}
					return &cacheapi.Error{Reason: reason, Source: region + ".test"}
				})
				w.download("r1", filesOf(w.releaseAll(libraryFamily, 1)[0])[0], delay+time.Second)
			})
		})
	}
}

// stall is an empty reader that waits for a function.
type stall func() error

func (wait stall) Read([]byte) (int, error) { return 0, cmp.Or(wait(), io.EOF) }

func TestStuckRequestMovesToAnIdleRegionAndReturnsIfThatCannotFetch(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]nearestSetup{"idle": {}, "offline": {onlyOnline: "r1"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runNearest(t, setup, func(w *nearestWorld) {
				zip := filesOf(w.releaseAll(retiredFamily, 1)[0])[2]
				w.interceptResponses(func(ctx context.Context, region string, file target.Target, resp *upstream.Response) {
					if region == "r1" && file == zip {
						resp.Body = io.NopCloser(io.MultiReader(stall(func() error { return work.Sleep(ctx, 15*time.Second) }), resp.Body))
					}
				})
				limit, want := 25*time.Second, []string{"r2", "r3"}
				if setup.onlyOnline != "" {
					limit, want = 40*time.Second, []string{"r1"}
				}
				w.download("r1", zip, limit)
				if got := w.fetchersOf(zip); len(got) == 0 || !slices.Contains(want, got[len(got)-1]) {
					t.Errorf("it was fetched in %v, want the last fetch in one of %v", got, want)
				}
			})
		})
	}
}

func TestPrivateVersionIsFetchedOnceAndCopiedWithItsInfo(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{}, func(w *nearestWorld) {
		for _, m := range w.releaseAll(taggedFamily, retainedModules) {
			for _, region := range []string{"r2", "r1", "r3"} {
				for _, file := range filesOf(m) {
					w.download(region, file, 3*regionTrip)
				}
			}
		}
		w.awaitBacklog()
		for mod := range retainedModules {
			m := taggedFamily.version(mod, 0)
			for _, file := range filesOf(m) {
				if got := w.fetchersOf(file); !slices.Equal(got, []string{"r2"}) {
					t.Errorf("%s was fetched in %v, want only r2", file, got)
				}
			}
		}
	})
}

func TestTagThatMovesBetweenSimultaneousFirstFetchesKeepsOneContent(t *testing.T) {
	t.Parallel()
	// The second latency is so long that the regions stop waiting for each other before they fetch.
	for _, latency := range []time.Duration{time.Second, 15 * time.Second} {
		t.Run(latency.String(), func(t *testing.T) {
			t.Parallel()
			runNearest(t, nearestSetup{}, func(w *nearestWorld) {
				var deadlines sync.Map // by file, so that all its fetches end together
				w.interceptResponses(func(ctx context.Context, region string, file target.Target, resp *upstream.Response) {
					if !isPrivate(file.Path) || !file.Kind.Immutable() {
						return
					}
					content := variant(regionNumber(region)).content(file) // each region finds the tag at another commit
					resp.Size, resp.Body = int64(len(content)), cacheapi.NewBytesBody(content)
					deadline, _ := deadlines.LoadOrStore(file, time.Now().Add(latency))
					_ = work.Sleep(ctx, time.Until(deadline.(time.Time)))
				})
				var clients sync.WaitGroup
				for mod, m := range w.releaseAll(publishedFamily, 4*retainedModules) {
					clients.Go(func() { w.race(filesOf(m)[1+mod%2], time.Duration(mod/2)*regionTrip/12, latency) })
				}
				clients.Wait()
			})
		})
	}
}

func TestRegionWithASlowSourceDelaysAnotherRegionsPrivateVersionOnlyOnce(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{}, func(w *nearestWorld) {
		files := filesOf(w.releaseAll(taggedFamily, 1)[0])
		w.interceptResponses(func(ctx context.Context, region string, file target.Target, _ *upstream.Response) {
			if region == "r1" && file == files[0] {
				_ = work.Sleep(ctx, 40*time.Second)
			}
		})
		var slowClient sync.WaitGroup
		slowClient.Go(func() { w.download("r1", files[0], time.Minute) })
		w.sleep(time.Second)
		w.download("r2", files[0], 11*time.Second)
		for _, file := range files[1:] {
			w.download("r2", file, time.Second)
		}
		slowClient.Wait()
	})
}

// race requests a file in each region, one gap after the other, and checks that all get the same content.
func (w *nearestWorld) race(file target.Target, gap, latency time.Duration) {
	var got [3]variant
	var clients sync.WaitGroup
	for i := range got {
		clients.Go(func() {
			time.Sleep(time.Duration(i) * gap)
			got[i] = variantOf(file, w.download(fmt.Sprint("r", i+1), file, latency+3*time.Second))
		})
	}
	clients.Wait()
	if got[0] == corrupt || got[1] != got[0] || got[2] != got[0] {
		w.t.Errorf("%s, requested %v apart: got the variants %v", file, gap, got)
	}
	if regions := w.fetchersOf(file); len(regions) > 1 && latency < 10*time.Second {
		w.t.Errorf("%s, requested %v apart, was fetched in %v", file, gap, regions)
	}
}

func TestUnverifiedPublicZipHasOneContentWhenRegionsFetchItTogether(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{noSumdb: true}, func(w *nearestWorld) {
		w.interceptResponses(func(_ context.Context, region string, file target.Target, resp *upstream.Response) {
			if file.Kind == target.Zip {
				resp.Body = io.NopCloser(bytes.NewReader(withComment(file, region)))
				resp.Size = -1
			}
		})
		var clients sync.WaitGroup
		for mod, m := range w.releaseAll(retiredFamily, retainedModules) {
			var first sync.Map
			for i, region := range []string{"r1", "r2", "r3"} {
				clients.Go(func() {
					time.Sleep(time.Duration(i*mod) * regionTrip / 8)
					got := string(w.download(region, filesOf(m)[2], 3*time.Second))
					if want, _ := first.LoadOrStore(m, got); got != want {
						t.Errorf("%s has other content in %s", m, region)
					}
				})
			}
		}
		clients.Wait()
	})
}

// withComment returns a zip that has the usual go.mod, but another hash in each region.
func withComment(zip target.Target, region string) []byte {
	mod, _ := zip.Sibling(target.Mod)
	data, _ := upstreamtest.Module{
		Path: zip.Path, Version: zip.Version, Pad: 200 << 10, Files: map[string]string{"go.mod": string(variant(0).content(mod)), "m.go": "package m // " + region},
	}.File(".zip")
	return data
}

func TestWrongContentFromOneRegionsMirrorFailsNoDownload(t *testing.T) {
	t.Parallel()
	runNearest(t, nearestSetup{}, func(w *nearestWorld) {
		versions := w.releaseAll(retiredFamily, 2)
		copied, uncached := filesOf(versions[0])[2], filesOf(versions[1])[1]
		w.download("r1", copied, time.Second)
		w.sleep(10 * time.Second)
		w.interceptResponses(func(_ context.Context, region string, file target.Target, resp *upstream.Response) {
			if file == copied || (file == uncached && region == "r2") {
				content := variant(1).content(file)
				resp.Size, resp.Body = int64(len(content)), io.NopCloser(bytes.NewReader(content))
			}
		})
		for _, file := range []target.Target{copied, uncached} {
			if got := variantOf(file, w.download("r2", file, 3*time.Second)); got != 0 {
				t.Errorf("%s: got variant %d", file, got)
			}
		}
	})
}
