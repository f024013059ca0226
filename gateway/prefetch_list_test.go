package gateway_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	listLatency = 200 * time.Millisecond
	listExpiry  = 65 * time.Second
)

// listCluster is a gateway whose nodes have all files, and cache each list for a minute. The modules are the paths with two elements.
type listCluster struct {
	t       *testing.T
	gateway *gateway.Gateway

	mu       sync.Mutex
	versions string
	requires []string // of every go.mod
	cached   map[string]cachedList
	fetched  []string // the paths of the upstream requests
}

type cachedList struct {
	at       time.Time
	versions string
	claimed  bool // by a client; a node drops other lists after five seconds
}

func withListCluster(t *testing.T, cfg gateway.Config, test func(c *listCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &listCluster{t: t, versions: "v1.0.0\n", cached: map[string]cachedList{}}
		cfg.Cache = c
		c.gateway = newGateway(t, cfg)
		defer c.gateway.Close()
		test(c)
	})
}

func (c *listCluster) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	name := req.Target.Path
	if req.Target.Kind != target.List {
		lines := sliceutil.Map(c.requires, func(m string) string { return "require " + m + " v1.0.0\n" })
		return storedObject([]byte("module "+name+"\ngo 1.22\n"+strings.Join(lines, "")), cacheapi.Object{Source: cacheapi.Disk}), nil
	}
	c.mu.Lock()
	list, source := c.cached[name], cacheapi.Disk
	left := max(0, time.Minute-time.Since(list.at))
	if left == 0 || !list.claimed && time.Since(list.at) > 5*time.Second {
		list, source, left = cachedList{at: time.Now(), versions: c.versions}, cacheapi.Upstream, 0
		c.fetched = append(c.fetched, name)
	}
	list.claimed = list.claimed || !req.IsPrefetch()
	c.cached[name] = list
	c.mu.Unlock()
	time.Sleep(listLatency - time.Since(list.at))
	if strings.Count(name, "/") != 1 {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, RetryAfter: left}
	}
	age := time.Since(list.at)
	return storedObject([]byte(list.versions), cacheapi.Object{Source: source, Age: age, TTL: time.Minute - age}), nil
}

// expire waits until all lists have expired, and returns the paths that were fetched since the last call.
func (c *listCluster) expire() []string {
	time.Sleep(listExpiry)
	c.mu.Lock()
	defer c.mu.Unlock()
	fetched := c.fetched
	c.fetched = nil
	return fetched
}

func (c *listCluster) list(path string, header []string) string {
	r := do(c.gateway, http.MethodGet, "/"+path+"/@v/list", header...)
	body, err := io.ReadAll(r.Body)
	return fmt.Sprintf("%s %d %s %v", path, r.StatusCode, body, err)
}

// onTwoCPUs calls query like a go command, and returns the results and the number of round trips to upstream that they took.
func (c *listCluster) onTwoCPUs(modules []string, query func(module string) string) (responses []string, trips int) {
	start := time.Now()
	responses, _ = work.Map(c.t.Context(), 2, modules, func(_ context.Context, m string) (string, error) {
		time.Sleep(time.Duration(slices.Index(modules, m)) * time.Microsecond) // fixes the order
		return query(m), nil
	})
	return responses, int(time.Since(start) / listLatency)
}

// goList sends the requests of "go list -m -u all".
func (c *listCluster) goList(modules []string, header ...string) (responses []string, trips int) {
	return c.onTwoCPUs(modules, func(m string) string { return c.list(m, header) })
}

// goGet sends the requests of "go get -u" for a package of each module.
func (c *listCluster) goGet(modules []string, header ...string) (responses []string, trips int) {
	return c.onTwoCPUs(modules, func(m string) string {
		all, _ := work.Map(c.t.Context(), 3, []string{m + "/pkg", m, path.Dir(m)}, func(_ context.Context, prefix string) (string, error) {
			return c.list(prefix, header), nil
		})
		return strings.Join(all, "")
	})
}

func modulesOn(host string, n int) (paths []string) {
	for i := range n {
		paths = append(paths, fmt.Sprintf("%s/m%03d", host, i))
	}
	return paths
}

func countOn(host string, paths []string) int {
	return sliceutil.Count(paths, func(p string) bool { return strings.HasPrefix(p, host) })
}

func TestRepeatedCheckForUpdatesGetsTheSameResponsesInAFifthOfTheRoundTrips(t *testing.T) {
	t.Parallel()
	project := modulesOn("example.com", 100)
	imported := slices.Clone(project)
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(imported), func(i, j int) { imported[i], imported[j] = imported[j], imported[i] })
	list := func(c *listCluster) ([]string, int) { return c.goList(project) }
	get := func(c *listCluster) ([]string, int) { return c.goGet(imported) }
	for name, commands := range map[string][]func(*listCluster) ([]string, int){
		"list": {list, list}, "get": {get, get}, "list after get": {get, list}, "list after both": {list, get, list}, "get after both": {list, get, get},
	} {
		run := func(readahead bool) (responses []string, trips, requests int) {
			withListCluster(t, gateway.Config{Readahead: readahead}, func(c *listCluster) {
				for _, earlier := range commands[:len(commands)-1] {
					earlier(c)
				}
				c.expire()
				c.versions += "v1.1.0\n"
				responses, trips = commands[len(commands)-1](c)
				requests = len(c.expire())
			})
			return responses, trips, requests
		}
		want, slow, needed := run(false)
		got, fast, requests := run(true)
		if !slices.Equal(got, want) || !strings.Contains(got[len(got)-1], "v1.1.0") {
			t.Errorf("%s: got %q, want %q with the new tag", name, got, want)
		}
		if 5*fast > slow || requests != needed {
			t.Errorf("%s: %d round trips and %d requests; without readahead, %d and %d", name, fast, requests, slow, needed)
		}
	}
}

func TestFirstCheckForUpdatesFollowsTheGoModFilesThatTheClientHasRead(t *testing.T) {
	t.Parallel()
	withListCluster(t, gateway.Config{Readahead: true}, func(c *listCluster) {
		c.requires = modulesOn("example.com", 100)
		do(c.gateway, http.MethodGet, "/example.com/m000/@v/v1.0.0.mod")
		if _, trips := c.goList(c.requires); trips > 10 {
			t.Errorf("the check took %d round trips", trips)
		}
	})
}

func TestGettingOneModuleDoesNotRefreshItsProject(t *testing.T) {
	t.Parallel()
	withListCluster(t, gateway.Config{Readahead: true}, func(c *listCluster) {
		project := modulesOn("example.com", 100)
		c.goGet(project)
		c.expire()
		c.requires = project
		do(c.gateway, http.MethodGet, "/example.com/m000/@v/v1.0.0.mod")
		c.goGet(project[:1])
		dependencies := []string{project[7], project[30], project[31], project[32], project[80]} // whose retractions it checks
		c.goList(dependencies)
		if got := c.expire(); len(got) != 3+len(dependencies) {
			t.Errorf("fetched %q", got)
		}
	})
}

func TestShortCommandsWasteLittleAndLeaveFullChecksFaster(t *testing.T) {
	t.Parallel()
	withListCluster(t, gateway.Config{Readahead: true}, func(c *listCluster) {
		project := modulesOn("example.com", 200)
		c.goGet(project)
		c.expire()
		c.goGet(project[:3])
		if got := c.expire(); len(got) != 7 {
			t.Errorf("three packages caused the requests %q", got)
		}
		for i := range 4 { // these exceed the budget
			c.goList(project[i*30:][:25])
			c.expire()
		}
		if _, trips := c.goList(project); trips > len(project)/2/2 {
			t.Errorf("a full check took %d round trips", trips)
		}
	})
}

func TestListPrefetchesEndWithTheirClient(t *testing.T) {
	t.Parallel()
	withListCluster(t, gateway.Config{Readahead: true}, func(c *listCluster) {
		project := modulesOn("example.com", 300)
		c.goList(project)
		c.expire()
		c.goList(project[:20])
		time.Sleep(time.Hour)
		if got := len(c.expire()); got <= 20 || got > 20+48 {
			t.Errorf("fetched %d lists for a client that left after 20", got)
		}
	})
}

func openTokens(t *testing.T, text string) *access.List {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	return tokens
}

func TestListsArePrefetchedOnlyIfTheTokenGrantsAccess(t *testing.T) {
	t.Parallel()
	tokens := openTokens(t, "team "+teamToken+" *\nanyone - *,!git.example.com\n")
	withListCluster(t, gateway.Config{Readahead: true, Access: tokens, Private: "git.example.com"}, func(c *listCluster) {
		project := slices.Concat(modulesOn("example.com", 10), modulesOn("git.example.com", 40))
		c.goList(project, "Authorization", "Bearer "+teamToken)
		c.expire()
		if _, trips := c.goList(project, "Authorization", "Bearer "+teamToken); trips > 5 {
			t.Errorf("with the token, the check took %d round trips", trips)
		}
		c.expire()
		c.goList(project)
		if got := countOn("git.example.com", c.expire()); got > 0 {
			t.Errorf("fetched %d private lists for a client without a token", got)
		}
	})
}

func TestNoListIsPrefetchedForANameThatWasPrivate(t *testing.T) {
	t.Parallel()
	patterns := "git.example.com"
	withListCluster(t, gateway.Config{Readahead: true, NodesPrivate: func() string { return patterns }}, func(c *listCluster) {
		public := modulesOn("example.com", 10)
		for _, m := range slices.Concat(public, modulesOn("git.example.com", 10)) {
			do(c.gateway, http.MethodGet, "/"+m+"/@v/v1.0.0.mod")
		}
		c.goList(slices.Concat(public, modulesOn("git.example.com", 10)))
		c.expire()
		patterns = ""
		for _, client := range [][]string{nil, {"X-Forwarded-For", "192.0.2.9"}} { // with and without the go.mod files
			c.goList(public, client...)
			if got := countOn("git.example.com", c.expire()); got > 0 {
				t.Errorf("client %q: fetched %d lists after their pattern was removed", client, got)
			}
		}
	})
}

func TestPrivateGoModPredictsOnlyPrivateLists(t *testing.T) {
	t.Parallel()
	withListCluster(t, gateway.Config{Readahead: true, Private: "git.example.com"}, func(c *listCluster) {
		private := modulesOn("git.example.com", 40)
		c.requires = slices.Concat(private, modulesOn("secret.example.com", 10)) // these are only in the client's GONOPROXY
		do(c.gateway, http.MethodGet, "/git.example.com/m000/@v/v1.0.0.mod")
		_, trips := c.goList(private)
		if got := countOn("secret.example.com", c.expire()); got > 0 || trips > 5 {
			t.Errorf("fetched %d lists outside the pattern in %d round trips", got, trips)
		}
	})
}

// overlappingProjects returns 50 projects that share their first modules, and have the given share of a pool and some of their own.
func overlappingProjects(share float64) (projects [][]string) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 50 {
		pool := sliceutil.Filter(modulesOn("b.example.com", 30), func(string) bool { return random.Float64() < share })
		projects = append(projects, slices.Concat(modulesOn("a.example.com", 6), pool, modulesOn(fmt.Sprintf("c%d.example.com", i), random.IntN(10))))
	}
	return projects
}

// checkAll runs a command in each project, starting them at the given interval. It returns the sum of their round trips.
func (c *listCluster) checkAll(projects [][]string, interval time.Duration, addresses int) int {
	var total atomic.Int64
	var clients sync.WaitGroup
	for i, project := range projects {
		command := c.goList
		if len(project)%3 == 0 {
			command = c.goGet
		}
		clients.Go(func() {
			_, trips := command(project, "X-Forwarded-For", fmt.Sprint("192.0.2.", i%addresses))
			total.Add(int64(trips))
		})
		time.Sleep(interval)
	}
	clients.Wait()
	return int(total.Load())
}

func TestFiftyClientsWithOverlappingProjectsCauseAtMostAFifthMoreRequests(t *testing.T) {
	t.Parallel()
	shares := []float64{0.4, 0.85}
	if suite.Short() {
		shares = shares[:1]
	}
	for _, share := range shares {
		for _, addresses := range []int{1, 50} {
			for _, interval := range []time.Duration{time.Millisecond, 5 * time.Second, 2 * time.Minute} {
				run := func(readahead bool) (requests, trips float64) {
					withListCluster(t, gateway.Config{Readahead: readahead}, func(c *listCluster) {
						projects := overlappingProjects(share)
						for range 2 {
							trips = float64(c.checkAll(projects, interval, addresses))
							requests += float64(len(c.expire()))
							slices.Reverse(projects)
						}
					})
					return requests, trips
				}
				requests, fast := run(true)
				needed, slow := run(false)
				t.Logf("share %v, %d addresses, a client every %v: %.2f times the requests, %.2f times the last duration", share, addresses, interval, requests/needed, fast/slow)
				if requests > 1.2*needed {
					t.Fail()
				}
			}
		}
	}
}
