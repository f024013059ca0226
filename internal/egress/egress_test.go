package egress_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	publicZip  = "example.com/m/@v/v1.0.0.zip"
	privateZip = "git.example.com/m/@v/v1.0.0.zip"
	never      = 70 * time.Second // the upstream client's own timeout
)

// link is a node's route to upstream.
type link struct {
	latency time.Duration
	rate    int          // bytes per second; 0 is unlimited
	err     *cache.Error // after the latency
}

func refused() link { return link{err: &cache.Error{Reason: cache.Broken, Err: egress.ErrUnreachable}} }
func dropped() link { return link{latency: never, err: &cache.Error{Reason: cache.Slow}} }

func (l link) open(ctx context.Context, size int) (io.ReadCloser, error) {
	if work.Sleep(ctx, l.latency) != nil {
		return nil, &cache.Error{Reason: cache.Slow, Err: ctx.Err()}
	}
	if l.err != nil {
		return nil, l.err
	}
	return io.NopCloser(readerFunc(func(p []byte) (int, error) {
		n := min(len(p), size)
		if size -= n; n == 0 {
			return 0, io.EOF
		}
		if l.rate > 0 && work.Sleep(ctx, time.Duration(n)*time.Second/time.Duration(l.rate)) != nil {
			return 0, &cache.Error{Reason: cache.Slow, Err: ctx.Err()}
		}
		return n, nil
	})), nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// cluster is a set of monitors that call each other directly. An ID starts with its region and a dash.
type cluster struct {
	t       *testing.T
	changed work.Broadcast

	mu        sync.Mutex
	view      *ring.View
	nodes     map[string]*node
	exchanges int
}

type node struct {
	*egress.Monitor

	entry  ring.Member
	tables *tables
	link   link
	probes int
	filled bool
	stop   func()
}

func newCluster(t *testing.T, ids ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, nodes: map[string]*node{}}
	for _, id := range ids {
		c.start(id, ring.FetchShared)
	}
	synctest.Wait()
	return c
}

// start adds a node, or restarts it with its tables and objects.
func (c *cluster) start(id string, mode ring.FetchMode) {
	region, _, _ := strings.Cut(id, "-")
	n := &node{entry: ringtest.Node(id, region).WithFetch(mode), tables: &tables{}, link: link{latency: 25 * time.Millisecond}}
	if old := c.node(id); old != nil {
		old.stop()
		n.tables, n.filled, n.entry.Boot = old.tables, true, old.entry.Boot+"x"
	}
	n.Monitor = egress.New(egress.Config{
		Self: n.entry, View: c.View, Changed: c.changed.Wait, Nodes: c, Caller: func(context.Context) string { return "" },
		HasObjects: func() bool { return n.filled }, Tables: n.tables,
		SourceOf: func(t target.Target) egress.Source {
			if strings.HasPrefix(t.Path, "git.") {
				return egress.Repository(t.Path)
			}
			return egress.Public
		},
		Probe: func(ctx context.Context, _ egress.Source, _ string) error {
			c.mu.Lock()
			n.probes++
			l := n.link
			c.mu.Unlock()
			_, err := l.open(ctx, 0)
			return err
		},
	})
	c.mu.Lock()
	c.nodes[id] = n
	var members []ring.Member
	for _, each := range c.nodes {
		members = append(members, each.entry)
	}
	c.view = ringtest.View(c.t, members...)
	c.mu.Unlock()
	c.changed.Notify()
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx) })
	n.stop = func() {
		cancel()
		running.Wait()
	}
	c.t.Cleanup(n.stop)
}

func (c *cluster) View() *ring.View {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.view
}

func (c *cluster) node(id string) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

func (*cluster) Usable(string) bool { return true }

func (c *cluster) Conn(id string) (grpc.ClientConnInterface, error) { return conn{c: c, id: id}, nil }

type conn struct {
	grpc.ClientConnInterface

	c  *cluster
	id string
}

func (c conn) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	c.c.mu.Lock()
	c.c.exchanges++
	c.c.mu.Unlock()
	resp, err := c.c.node(c.id).ExchangeEgress(ctx, req.(*ringmodv1.ExchangeEgressRequest)) //nolint:forcetypeassert // the only method
	if err == nil {
		proto.Merge(reply.(proto.Message), resp) //nolint:forcetypeassert // as above
	}
	return err
}

func (c *cluster) setLink(l link, ids ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		c.nodes[id].link = l
	}
}

func (c *cluster) counts() (probes, exchanges int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		probes += n.probes
	}
	return probes, c.exchanges
}

// fetch downloads a file over a node's link.
func (c *cluster) fetch(id, name string, size int) (time.Duration, error) {
	c.mu.Lock()
	l := c.nodes[id].link
	c.mu.Unlock()
	return c.fetchOver(l, id, name, size)
}

// fetchOver is fetch for a file that behaves differently from the node's probes.
func (c *cluster) fetchOver(l link, id, name string, size int) (time.Duration, error) {
	start := time.Now()
	body, err := c.node(id).Fetch(c.t.Context(), target.MustParse(name), func(ctx context.Context) (io.ReadCloser, error) { return l.open(ctx, size) })
	if err == nil {
		_, err = io.Copy(io.Discard, body)
		_ = body.Close()
	}
	return time.Since(start), err
}

// want checks that every node sees the given nodes in a state.
func (c *cluster) want(name string, state egress.State, ids ...string) {
	c.t.Helper()
	synctest.Wait()
	for _, observer := range c.View().Members() {
		for _, id := range ids {
			if got := c.node(observer.ID).State(c.node(id).entry, target.MustParse(name)); got != state {
				c.t.Errorf("%s sees %s as %v, want %v", observer.ID, id, got, state)
			}
		}
	}
}

type tables struct {
	table.DB

	mu   sync.Mutex
	rows []table.Row
}

func (t *tables) Scan(string, string, int) ([]table.Row, string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows, "", nil
}

func (t *tables) Apply(changes ...table.Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range changes {
		t.rows = append(t.rows, table.Row{Key: c.Key, Value: c.Value})
	}
	return nil
}

func TestBrokenRouteIsSharedAndRecovers(t *testing.T) {
	t.Parallel()
	stalled := link{rate: 1}
	for name, fault := range map[string]struct{ fetch, probe link }{
		"refused": {refused(), refused()}, "dropped": {dropped(), dropped()}, "dropped during a download": {stalled, dropped()},
		"geoblocked": {link{err: &cache.Error{Reason: cache.Denied}}, link{err: &cache.Error{Reason: cache.Denied}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "eu-1", "us-1", "us-2")
				c.setLink(fault.probe, "us-1")
				c.setLink(dropped(), "us-2")
				if took, err := c.fetchOver(fault.fetch, "us-1", publicZip, 1000); !cache.IsUnreachable(err) || took > 5*time.Second {
					t.Errorf("got %v after %v, want an unreachable upstream within 5s", err, took)
				}
				time.Sleep(4 * time.Second)
				c.want(publicZip, egress.Failing, "us-1", "us-2") // us-2 has had no request
				c.want(publicZip, egress.OK, "eu-1")
				c.want(privateZip, egress.OK, "us-1")

				time.Sleep(5 * time.Minute)
				c.setLink(link{latency: 30 * time.Millisecond}, "us-1", "us-2")
				time.Sleep(20 * time.Second)
				c.want(publicZip, egress.OK, "us-1", "us-2")
				if !c.node("us-2").BypassedWithin(target.MustParse(publicZip), time.Minute) {
					t.Error("us-2 has forgotten that it was bypassed")
				}
			})
		})
	}
}

func TestTroubleWithOneFileIsNotTheRoute(t *testing.T) {
	t.Parallel()
	for name, file := range map[string]link{
		"late": {latency: 40 * time.Second}, "timeout": dropped(), "502": {err: &cache.Error{Reason: cache.Broken}},
		"403": {err: &cache.Error{Reason: cache.Denied}}, "429": {err: &cache.Error{Reason: cache.Busy}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "eu-1", "us-1")
				_, _ = c.fetch("eu-1", publicZip, 1)
				took, err := c.fetchOver(file, "us-1", publicZip, 1)
				if (err != nil) != (file.err != nil) || err != nil && err != error(file.err) || took < file.latency { //nolint:errorlint // unchanged
					t.Errorf("got %v after %v, want %v after %v", err, took, file.err, file.latency)
				}
				c.want(publicZip, egress.OK, "us-1")
			})
		})
	}
}

func TestRequestIsKeptIfNoNodeDoesBetter(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		mode     ring.FetchMode
		own, its link
		want     cache.Reason // Internal stands for success
	}{
		"upstream is slow everywhere":    {ring.FetchShared, link{latency: 20 * time.Second}, link{latency: 20 * time.Second}, cache.Internal},
		"the other region is local":      {ring.FetchLocal, link{latency: 20 * time.Second}, link{}, cache.Internal},
		"the credentials are all denied": {ring.FetchShared, link{err: &cache.Error{Reason: cache.Denied}}, link{err: &cache.Error{Reason: cache.Denied}}, cache.Denied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "us-1")
				c.start("eu-1", test.mode)
				c.setLink(test.own, "us-1")
				c.setLink(test.its, "eu-1")
				if _, err := c.fetch("us-1", publicZip, 1); cache.ReasonOf(err) != test.want || (err == nil) != (test.want == cache.Internal) {
					t.Errorf("got %v, want reason %v", err, test.want)
				}
			})
		})
	}
}

func TestRouteIsSlowOnlyIfAnotherRegionIsMuchFaster(t *testing.T) {
	t.Parallel()
	fast := link{latency: 25 * time.Millisecond, rate: 50 << 20}
	for name, test := range map[string]struct {
		other string
		own   link
		want  egress.State
	}{
		"high latency":       {"eu-1", link{latency: 500 * time.Millisecond}, egress.Slow},
		"low bandwidth":      {"eu-1", link{latency: 25 * time.Millisecond, rate: 2 << 20}, egress.Slow},
		"similar":            {"eu-1", link{latency: 150 * time.Millisecond, rate: 10 << 20}, egress.OK},
		"in the same region": {"us-2", link{latency: 500 * time.Millisecond}, egress.OK},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, test.other, "us-1")
				c.setLink(fast, test.other)
				c.setLink(test.own, "us-1")
				for _, id := range []string{test.other, "us-1", "us-1"} {
					_, _ = c.fetch(id, publicZip, 2<<20)
				}
				time.Sleep(time.Minute)
				c.want(publicZip, test.want, "us-1")
				c.want(publicZip, egress.OK, test.other)

				c.setLink(fast, "us-1")
				time.Sleep(5 * time.Minute)
				c.want(publicZip, egress.OK, "us-1")
			})
		})
	}
}

func TestSlowRouteIsFoundBehindAnAllowlist(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		_, _ = c.fetch("eu-1", publicZip, 1)
		c.setLink(link{latency: 500 * time.Millisecond, err: &cache.Error{Reason: cache.Denied}}, "us-1")
		_, _ = c.fetchOver(link{latency: 500 * time.Millisecond}, "us-1", publicZip, 1)
		time.Sleep(time.Minute)
		c.want(publicZip, egress.Slow, "us-1")
	})
}

func TestLowRateIsForgottenWhenLatencyRecovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		c.setLink(link{latency: 500 * time.Millisecond, rate: 2 << 20}, "us-1")
		for _, id := range []string{"eu-1", "us-1", "us-1"} {
			_, _ = c.fetch(id, publicZip, 2<<20)
		}
		c.want(publicZip, egress.Slow, "us-1")
		c.setLink(link{latency: 25 * time.Millisecond}, "us-1")
		time.Sleep(20 * time.Second)
		c.want(publicZip, egress.OK, "us-1")
	})
}

func TestStuckDownloadMovesToTheLastRegionThatWorks(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		file  string
		stuck link
	}{
		"trickling zip": {publicZip, link{rate: 10 << 10}}, "hanging git server": {privateZip, link{latency: 2 * time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "eu-1", "us-1")
				if _, err := c.fetchOver(test.stuck, "us-1", test.file, 1<<20); err != nil {
					t.Errorf("before another region is known to work: %v", err)
				}
				_, _ = c.fetch("eu-1", test.file, 1)
				if took, err := c.fetchOver(test.stuck, "us-1", test.file, 1<<20); !cache.IsUnreachable(err) || took > 25*time.Second {
					t.Errorf("got %v after %v, want an unreachable upstream within 25s", err, took)
				}
				c.want(test.file, egress.Slow, "us-1")
				if _, err := c.fetchOver(test.stuck, "eu-1", test.file, 1<<20); err != nil {
					t.Errorf("in the last region: %v", err)
				}
				time.Sleep(5 * time.Minute)
				c.want(test.file, egress.OK, "us-1", "eu-1")
			})
		})
	}
}

func TestUnreachableCodeHostAffectsOnlyItsModules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		c.setLink(refused(), "us-1")
		if _, err := c.fetch("us-1", privateZip, 1); !cache.IsUnreachable(err) {
			t.Errorf("got %v, want an unreachable host", err)
		}
		c.want(privateZip, egress.Failing, "us-1")
		c.want(publicZip, egress.OK, "us-1")
		c.setLink(link{}, "us-1")
		time.Sleep(20 * time.Second)
		c.want(privateZip, egress.OK, "us-1")
	})
}

func TestHealthyClusterIsQuiet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "eu-2", "us-1")
		_, _ = c.fetch("eu-1", publicZip, 1)
		_, _ = c.fetch("us-1", publicZip, 1)
		synctest.Wait()
		_, before := c.counts()
		for range 100 {
			_, _ = c.fetch("us-1", publicZip, 1)
			time.Sleep(time.Minute)
		}
		if probes, exchanges := c.counts(); probes != 0 || exchanges != before {
			t.Errorf("%d probes and %d exchanges, want none", probes, exchanges-before)
		}
	})
}

func TestSingleNodeSendsNoProbes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1")
		c.setLink(dropped(), "eu-1")
		took, _ := c.fetch("eu-1", publicZip, 1)
		if probes, _ := c.counts(); probes != 0 || took != never {
			t.Errorf("%d probes and an error after %v, want none and %v", probes, took, never)
		}
	})
}

func TestOnlyRegionsThatHadObjectsAreFormerHomes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		want := func(id, region string, is bool) {
			t.Helper()
			if synctest.Wait(); c.node(id).IsFormerHome(region) != is {
				t.Errorf("%s: IsFormerHome(%s) = %t, want %t", id, region, !is, is)
			}
		}
		_, _ = c.fetch("eu-1", publicZip, 1)
		_, _ = c.fetch("us-1", publicZip, 1)
		want("us-1", "eu", false) // founded together
		c.start("us-2", ring.FetchShared)
		want("us-2", "eu", false) // a new node in an old region

		c.start("ap-1", ring.FetchShared)
		want("ap-1", "eu", true)
		want("eu-1", "ap", false)
		c.start("ap-1", ring.FetchShared)
		want("ap-1", "us", true) // after a restart
		c.start("ap-2", ring.FetchShared)
		want("ap-2", "eu", true)
	})
}

func TestSavedFormerHomeExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "ap-1") // at midnight on 1 January 2000
		_ = c.node("ap-1").tables.Apply(table.Put("former-homes", "eu", []byte("2000-01-01T00:01:00Z")))
		c.start("ap-1", ring.FetchShared)
		before := c.node("ap-1").IsFormerHome("eu")
		time.Sleep(time.Minute)
		if after := c.node("ap-1").IsFormerHome("eu"); !before || after {
			t.Errorf("IsFormerHome is %t before the expiry and %t after it", before, after)
		}
	})
}

func FuzzExchangeAcceptsOrRejectsAnyReport(f *testing.F) {
	seed, _ := proto.Marshal(&ringmodv1.EgressReport{
		NodeId: "eu-2", Boot: "b1", Version: 9, Routes: []*ringmodv1.UpstreamRoute{{Source: "public", State: egress.Failing, BytesPerSecond: 1}},
	})
	f.Add(seed)
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, data []byte) {
		report := &ringmodv1.EgressReport{}
		if proto.Unmarshal(data, report) != nil {
			return
		}
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "eu-1", "eu-2")
			_, err := c.node("eu-1").ExchangeEgress(t.Context(), &ringmodv1.ExchangeEgressRequest{Report: report})
			if code := status.Code(err); code != codes.OK && code != codes.InvalidArgument {
				t.Errorf("got %v", err)
			}
			if _, err := c.fetch("eu-1", publicZip, 2<<20); err != nil {
				t.Errorf("a report has failed a fetch: %v", err)
			}
		})
	})
}
