package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// refreshFixture is a node with its upstream and its refresh orders.
type refreshFixture struct {
	t      *testing.T
	node   *node.Node
	script *scriptedUpstream
	orders *refresh.Orders
}

func newRefreshFixture(t *testing.T) *refreshFixture {
	t.Helper()
	o := &refreshFixture{t: t, script: newScripted(map[string]string{listName: "v1.0.0\n"}), orders: refresh.New()}
	o.node, _ = newNode(t, node.Config{Source: o.script, Refreshes: o.orders})
	return o
}

func (o *refreshFixture) addVersion() {
	o.script.set(func() { o.script.bodies[listName] = []byte("v1.0.0\nv1.1.0\n") })
}

func (o *refreshFixture) orderRefresh() uint64 {
	o.t.Helper()
	given, err := o.orders.Give(refresh.Subject{Path: "example.com/m"})
	if err != nil {
		o.t.Fatal(err)
	}
	return given[0].Number
}

// check reads the list and verifies its content and the total number of upstream requests for it.
func (o *refreshFixture) check(what string, req cacheapi.Request, want string, fetched int) {
	o.t.Helper()
	req.Target = target.MustParse(listName)
	body, obj, err := read(o.t.Context(), o.node, req)
	synctest.Wait()
	if got := o.script.count(listName); err != nil || string(body) != want || obj.Stale || got != fetched {
		o.t.Errorf("%s: %q, %v, %d upstream requests, want %q and %d", what, body, err, got, want, fetched)
	}
}

const extendedList = "v1.0.0\nv1.1.0\n"

func TestEachRefreshOrderCausesOneFetchOfTheList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		o.check("before", cacheapi.Request{}, "v1.0.0\n", 1)
		o.addVersion()
		o.check("without an order", cacheapi.Request{}, "v1.0.0\n", 1)
		o.orderRefresh()
		o.check("under an order", cacheapi.Request{}, extendedList, 2)
		o.check("once more", cacheapi.Request{}, extendedList, 2)
		o.check("once more for a node", cacheapi.Request{Mode: cacheapi.Coordinate}, extendedList, 2)
		time.Sleep(time.Second)
		o.orderRefresh()
		o.check("under the next order", cacheapi.Request{}, extendedList, 3)
	})
}

func TestRequestCarryingARefreshOrderRefetchesTheListOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, elsewhere := newRefreshFixture(t), newRefreshFixture(t)
		o.check("before", cacheapi.Request{}, "v1.0.0\n", 1)
		o.addVersion()
		number := elsewhere.orderRefresh()
		o.check("request with an order", cacheapi.Request{Mode: cacheapi.Coordinate, Refresh: number}, extendedList, 2)
		o.check("second request with the same order", cacheapi.Request{Mode: cacheapi.Coordinate, Refresh: number}, extendedList, 2)
		o.check("request without an order", cacheapi.Request{}, extendedList, 2)
		o.check("request with an out-of-range order", cacheapi.Request{Refresh: 1<<64 - 1}, extendedList, 2)
	})
}

func TestListIsRefetchedIfInvalidatedDuringItsFetch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		o.script.delay = 2 * time.Second
		go func() { _, _, _ = read(t.Context(), o.node, cacheapi.Request{Target: target.MustParse(listName)}) }()
		time.Sleep(time.Second)
		o.orderRefresh()
		time.Sleep(500 * time.Millisecond)
		o.check("while the earlier fetch is in flight", cacheapi.Request{}, "v1.0.0\n", 2)
		o.check("then", cacheapi.Request{}, "v1.0.0\n", 2)
	})
}

func TestRefreshOrderClearsACached404(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		info := fileOf(t, "example.com/m", "v1.1.0", target.Info)
		for range 2 {
			if _, _, err := read(t.Context(), o.node, cacheapi.Request{Target: info}); cacheapi.ReasonOf(err) != cacheapi.NotFound {
				t.Fatalf("got %v", err)
			}
		}
		o.script.set(func() { o.script.bodies[info.String()] = []byte(`{"Version":"v1.1.0"}`) })
		time.Sleep(time.Second)
		number := newRefreshFixture(t).orderRefresh()
		if _, _, err := read(t.Context(), o.node, cacheapi.Request{Target: info, Refresh: number}); err != nil {
			t.Error(err)
		}
		if got := o.script.count(info.String()); got != 2 {
			t.Errorf("%d upstream requests, want 2", got)
		}
	})
}

// The version appears upstream while an earlier upstream request for that version still hangs.
func TestRequestAfterARefreshOrderDoesNotJoinAStalledFill(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		info := fileOf(t, "example.com/m", "v1.1.0", target.Info)
		o.script.delay = time.Minute
		go func() { _, _, _ = read(t.Context(), o.node, cacheapi.Request{Target: info}) }()
		time.Sleep(time.Second)
		o.script.set(func() { o.script.delay, o.script.bodies[info.String()] = 0, []byte(`{"Version":"v1.1.0"}`) })
		o.orderRefresh()
		began := time.Now()
		if _, _, err := read(t.Context(), o.node, cacheapi.Request{Target: info}); err != nil || time.Since(began) > time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestInvalidatedListIsServedStaleWithBackoffIfUpstreamFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		o.check("before", cacheapi.Request{}, "v1.0.0\n", 1)
		o.script.set(func() { o.script.fail = &cacheapi.Error{Reason: cacheapi.Broken, Text: "refused"} })
		o.orderRefresh()
		for range 40 {
			body, obj, err := read(t.Context(), o.node, cacheapi.Request{Target: target.MustParse(listName)})
			if err != nil || string(body) != "v1.0.0\n" || !obj.Stale {
				t.Fatalf("got %q, %v", body, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if got := o.script.count(listName); got != 2 {
			t.Errorf("%d upstream requests, want 2", got)
		}
	})
}

func TestRenewRefetchesADocumentAndReportsChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newRefreshFixture(t)
		list, latest := target.MustParse(listName), target.MustParse("example.com/m/@latest")
		for i, want := range []struct {
			changed bool
			body    string
		}{{true, "v1.0.0\n"}, {false, "v1.0.0\n"}, {true, extendedList}} {
			if i == 2 {
				o.addVersion()
			}
			time.Sleep(time.Second)
			body, changed, err := o.node.Renew(t.Context(), list, o.orderRefresh())
			if err != nil || string(body) != want.body || changed != want.changed {
				t.Errorf("%d: %q, new: %v, %v, want %+v", i, body, changed, err, want)
			}
		}
		if body, changed, err := o.node.Renew(t.Context(), latest, o.orderRefresh()); body != nil || changed || err != nil || o.script.count(latest.String()) != 0 {
			t.Errorf("uncached @latest: %q, %v, %v", body, changed, err)
		}
		branch, gone := target.MustParse("example.com/m/@v/main.info"), target.MustParse("example.com/m/@v/gone.info")
		o.script.set(func() { o.script.bodies[branch.String()] = []byte(`{"Version":"v1.1.0"}`) })
		if body, changed, err := o.node.Renew(t.Context(), branch, o.orderRefresh()); len(body) == 0 || !changed || err != nil {
			t.Errorf("a branch: %q, %v, %v, want upstream's response", body, changed, err)
		}
		if _, _, err := o.node.Renew(t.Context(), gone, o.orderRefresh()); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Errorf("a branch that upstream does not have: %v", err)
		}
		o.script.set(func() { o.script.fail = &cacheapi.Error{Reason: cacheapi.Broken, Text: "refused"} })
		time.Sleep(time.Second)
		if _, _, err := o.node.Renew(t.Context(), list, o.orderRefresh()); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("without upstream: %v", err)
		}
	})
}

func TestFirstClientAfterAnOutageGetsTheNewList(t *testing.T) {
	t.Parallel()
	const old, tagged = "v1.0.0\n", "v1.0.0\nv1.1.0\n"
	for _, failsAfter := range []time.Duration{100 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newScripted(map[string]string{listName: old})
			n, _ := newNode(t, node.Config{Source: s})
			check := func(want string) {
				if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || string(body) != want {
					t.Errorf("failure after %v: got %q, %v, want %q", failsAfter, body, err, want)
				}
				time.Sleep(2 * time.Minute)
			}
			check(old)
			s.set(func() { s.delay, s.fail = failsAfter, &cacheapi.Error{Reason: cacheapi.Broken} })
			check(old)
			s.set(func() { s.delay, s.fail, s.bodies[listName] = time.Second, nil, []byte(tagged) })
			check(tagged)
		})
	}
}
