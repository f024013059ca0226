package egress_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestBrokenRouteIsSharedAndRecovers(t *testing.T) {
	t.Parallel()
	stalled := link{rate: 1}
	for name, fault := range map[string]struct{ fetch, probe link }{
		"refused": {refused(), refused()}, "dropped": {dropped(), dropped()}, "dropped during a download": {stalled, dropped()},
		"geoblocked": {link{err: &cacheapi.Error{Reason: cacheapi.Denied}}, link{err: &cacheapi.Error{Reason: cacheapi.Denied}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "eu-1", "us-1", "us-2")
				c.setLink(fault.probe, "us-1")
				c.setLink(dropped(), "us-2")
				if took, err := c.fetchOver(fault.fetch, "us-1", publicZip, 1000); !cacheapi.IsUnreachable(err) || took > 5*time.Second {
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
		"late": {latency: 40 * time.Second}, "timeout": dropped(), "502": {err: &cacheapi.Error{Reason: cacheapi.Broken}},
		"403": {err: &cacheapi.Error{Reason: cacheapi.Denied}}, "429": {err: &cacheapi.Error{Reason: cacheapi.Busy}},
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
		want     cacheapi.Reason // Internal stands for success
	}{
		"upstream is slow everywhere":    {ring.FetchShared, link{latency: 20 * time.Second}, link{latency: 20 * time.Second}, cacheapi.Internal},
		"the other region is local":      {ring.FetchLocal, link{latency: 20 * time.Second}, link{}, cacheapi.Internal},
		"the credentials are all denied": {ring.FetchShared, link{err: &cacheapi.Error{Reason: cacheapi.Denied}}, link{err: &cacheapi.Error{Reason: cacheapi.Denied}}, cacheapi.Denied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "us-1")
				c.start("eu-1", test.mode)
				c.setLink(test.own, "us-1")
				c.setLink(test.its, "eu-1")
				if _, err := c.fetch("us-1", publicZip, 1); cacheapi.ReasonOf(err) != test.want || (err == nil) != (test.want == cacheapi.Internal) {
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
		c.setLink(link{latency: 500 * time.Millisecond, err: &cacheapi.Error{Reason: cacheapi.Denied}}, "us-1")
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

// A busy node finds its responses buffered, so its reads never block although its route is no faster.
func TestBusyNodeDoesNotMakeAnEqualRouteLookSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		body, err := c.node("eu-1").Fetch(t.Context(), target.MustParse(publicZip), func(ctx context.Context) (io.ReadCloser, error) {
			return link{}.open(ctx, 2<<20)
		})
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()
		time.Sleep(time.Second)
		if _, err := io.Copy(io.Discard, body); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			_, _ = c.fetchOver(link{rate: 2 << 20}, "us-1", publicZip, 2<<20)
		}
		c.want(publicZip, egress.OK, "eu-1", "us-1")
	})
}

// In each case, the link stands for a route like the other region's, as it appears to a node with that lag.
func TestWaitForCPUIsNotBlamedOnTheRoute(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		lag  time.Duration
		link link
		size int
	}{
		"responses are late":  {40 * time.Millisecond, link{latency: 25*time.Millisecond + 8*40*time.Millisecond}, 1},
		"they are very late":  {300 * time.Millisecond, link{latency: 25*time.Millisecond + 8*300*time.Millisecond}, 1},
		"probes time out":     {time.Second, link{latency: 25*time.Millisecond + 8*time.Second}, 1},
		"downloads are slow":  {500 * time.Millisecond, link{latency: 25 * time.Millisecond, rate: 512 << 10}, 2 << 20},
		"it pauses in a read": {12 * time.Second, link{latency: 25 * time.Millisecond, rate: 1}, 13},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "eu-1", "us-1")
				_, _ = c.fetchOver(link{latency: 25 * time.Millisecond, rate: 20 << 20}, "eu-1", publicZip, 2<<20)
				c.setLink(test.link, "us-1")
				c.setLag(test.lag, "us-1")
				for range 20 {
					if _, err := c.fetch("us-1", publicZip, test.size); err != nil {
						t.Fatal(err)
					}
				}
				if c.node("us-1").BypassedWithin(target.MustParse(publicZip), time.Hour) {
					t.Errorf("the route has been slow or failing: %v", c.node("us-1").Routes())
				}
			})
		})
	}
}

func TestBusyNodeFindsAndKeepsASlowRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		_, _ = c.fetch("eu-1", publicZip, 1)
		c.setLink(link{latency: 800 * time.Millisecond}, "us-1")
		c.setLag(10*time.Millisecond, "us-1")
		for range 2 {
			_, _ = c.fetch("us-1", publicZip, 1)
		}
		c.want(publicZip, egress.Slow, "us-1")
		c.setLag(500*time.Millisecond, "us-1")
		for range 60 {
			time.Sleep(time.Second)
			c.want(publicZip, egress.Slow, "us-1")
		}
	})
}

func TestRouteThatBecomesSlowIsComparedWithAnIdleRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		_, _ = c.fetch("us-1", publicZip, 1)
		c.setLink(link{latency: 1500 * time.Millisecond}, "us-1")
		for range 4 {
			_, _ = c.fetch("us-1", publicZip, 1)
		}
		c.want(publicZip, egress.Slow, "us-1")
		c.want(publicZip, egress.OK, "eu-1")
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
				if took, err := c.fetchOver(test.stuck, "us-1", test.file, 1<<20); !cacheapi.IsUnreachable(err) || took > 25*time.Second {
					t.Errorf("beside an idle region: got %v after %v, want an unreachable upstream within 25s", err, took)
				}
				if test.file == privateZip { // the idle region cannot probe a code host
					if _, err := c.fetchOver(test.stuck, "us-1", test.file, 1<<20); err != nil {
						t.Errorf("after the idle region has had its chance: %v", err)
					}
				}
				_, _ = c.fetch("eu-1", test.file, 1)
				if took, err := c.fetchOver(test.stuck, "us-1", test.file, 1<<20); !cacheapi.IsUnreachable(err) || took > 25*time.Second {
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
		if _, err := c.fetch("us-1", privateZip, 1); !cacheapi.IsUnreachable(err) {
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

func TestFailureOfOneModuleIsNotRepeatedForAnother(t *testing.T) {
	t.Parallel()
	for _, name := range []string{publicZip, privateZip} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a-1", "b-1")
			c.setLink(dropped(), "a-1")
			named := refused()
			named.err.Text = "cannot fetch hush"
			_, _ = c.fetchOver(named, "a-1", strings.Replace(name, "/m/", "/hush/", 1), 1)
			c.want(name, egress.Failing, "a-1")
			for _, l := range []link{refused(), dropped()} {
				if _, err := c.fetch("b-1", name, 1); err != nil {
					t.Fatal(err)
				}
				if _, err := c.fetchOver(l, "a-1", name, 1); !cacheapi.IsUnreachable(err) || strings.Contains(err.Error(), "hush") {
					t.Errorf("%s: got %v, want a route failure without the other module", name, err)
				}
			}
		})
	}
}

// fetchQueued is like fetch for a request that first spends a minute in a queue.
func (c *cluster) fetchQueued(id, name string) error {
	ctx, op := queuing.Fork(c.t.Context())
	body, err := c.node(id).Fetch(ctx, target.MustParse(name), func(ctx context.Context) (io.ReadCloser, error) {
		op.BeginWait()
		defer op.EndWait()
		return io.NopCloser(nil), work.Sleep(ctx, time.Minute)
	})
	if err == nil {
		_ = body.Close()
	}
	return err
}

func TestQueuedRequestIsNotStuck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "us-1")
		_, _ = c.fetch("eu-1", privateZip, 1)
		if err := c.fetchQueued("us-1", privateZip); err != nil {
			t.Error(err)
		}
		c.want(privateZip, egress.OK, "us-1")
	})
}

func TestQueuedRequestMovesOnlyIfItsRouteKeepsFailing(t *testing.T) {
	t.Parallel()
	for outage, moves := range map[time.Duration]bool{3 * time.Second: false, 40 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			c, result := newCluster(t, "eu-1", "us-1"), make(chan error)
			go func() { result <- c.fetchQueued("us-1", publicZip) }()
			<-time.After(5 * time.Second)
			c.setLink(refused(), "us-1")
			_, _ = c.fetch("us-1", publicZip, 1)
			_, _ = c.fetch("eu-1", publicZip, 1)
			<-time.After(outage)
			c.setLink(link{}, "us-1")
			if err := <-result; cacheapi.IsUnreachable(err) != moves {
				t.Errorf("outage of %v: got %v", outage, err)
			}
		})
	}
}

func TestProblemOfANodeFailsOverWithoutFailingItsRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "eu-1", "eu-2")
		for _, reason := range []cacheapi.Reason{cacheapi.Broken, cacheapi.Denied} {
			took, err := c.fetchOver(link{err: &cacheapi.Error{Reason: reason, Err: egress.ErrLocal}}, "eu-1", privateZip, 0)
			if !cacheapi.IsUnreachable(err) || cacheapi.ReasonOf(err) != reason || took > 0 {
				t.Errorf("got %#v after %v, want %v and an immediate failover", err, took, reason)
			}
		}
		c.want(privateZip, egress.OK, "eu-1")
	})
}
