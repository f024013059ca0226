package member

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeViewConn is a connection that records the times of GetView calls. It fails the test if calls
// overlap.
type fakeViewConn struct {
	t       *testing.T
	latency time.Duration
	view    *ringmodv1.View

	mu    sync.Mutex // guards the fields below
	calls []time.Duration
	start time.Time
	busy  bool
}

func (a *fakeViewConn) Invoke(ctx context.Context, method string, _, reply any, _ ...grpc.CallOption) error {
	a.mu.Lock()
	if a.busy || method != ringmodv1.ClusterService_GetView_FullMethodName {
		a.t.Errorf("%s is called while another call runs: %v", method, a.busy)
	}
	a.busy = true
	a.calls = append(a.calls, time.Since(a.start))
	a.mu.Unlock()
	select {
	case <-time.After(a.latency):
	case <-ctx.Done():
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy = false
	if a.view == nil || ctx.Err() != nil {
		return errors.New("no answer")
	}
	reply.(*ringmodv1.GetViewResponse).View = a.view
	return nil
}

func (a *fakeViewConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("no streams here")
}

func (a *fakeViewConn) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.calls)
}

// staticTable is a Table whose view never changes. It counts and rejects all merges.
type staticTable struct {
	view   *ring.View
	merges int
}

func (f *staticTable) View() *ring.View            { return f.view }
func (f *staticTable) Merge(*ringmodv1.View) error { f.merges++; return errors.New("another cluster") }

func newStaticTable(t *testing.T) *staticTable {
	t.Helper()
	return &staticTable{view: ringtest.View(t, entry("n1", 10))}
}

// startSyncer runs a Syncer until the test ends.
func startSyncer(t *testing.T, table Table, conn func(string) (grpc.ClientConnInterface, error)) *Syncer {
	t.Helper()
	s := NewSyncer(table, conn, nil)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s
}

func TestSyncerFetchesAViewOnlyIfItDiffersFromTheLocalOneAndIsNotOlder(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name        string
		digest, seq uint64 // digest 0 is replaced with the digest of the local view
		want        int
	}{
		{"the same view", 0, 10, 0},
		{"the same view, newer", 0, 11, 0},
		{"behind", 1, 9, 0},
		{"no view", 1, 0, 0},
		{"different view, same sequence number", 1, 10, 1},
		{"ahead", 1, 11, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				table := newStaticTable(t)
				a := &fakeViewConn{t: t, start: time.Now()}
				s := startSyncer(t, table, func(string) (grpc.ClientConnInterface, error) { return a, nil })
				if tt.digest == 0 {
					tt.digest = table.view.Digest()
				}
				s.Observe("n2", tt.digest, tt.seq)
				time.Sleep(time.Minute)
				if got := a.count(); got != tt.want {
					t.Errorf("fetched %d times, want %d", got, tt.want)
				}
			})
		})
	}
}

// acceptingTable is a Table that accepts all merges, but whose view is not rebuilt.
type acceptingTable struct{ *staticTable }

func (acceptingTable) Merge(*ringmodv1.View) error { return nil }

func TestSyncerFetchesATableThatManyMembersReportOnlyTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		members := map[string]*fakeViewConn{}
		for i := range 20 {
			members[fmt.Sprint("m", i)] = &fakeViewConn{t: t, latency: time.Second, view: &ringmodv1.View{ViewDigest: 1}}
		}
		s := startSyncer(t, acceptingTable{newStaticTable(t)}, func(id string) (grpc.ClientConnInterface, error) { return members[id], nil })
		for id := range members {
			s.Observe(id, 1, 11)
		}
		time.Sleep(time.Minute)
		fetches := 0
		for _, m := range members {
			fetches += m.count()
		}
		if fetches != 2 {
			t.Errorf("fetched the table %d times, want 2", fetches)
		}
	})
}

// While many nodes join, each of them reports another table.
func TestSyncerFetchesTheNewestTablesAtARateThatDoesNotGrowWithTheCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seconds = 10
		members := make([]*fakeViewConn, 250)
		byID := map[string]*fakeViewConn{}
		for i := range members {
			members[i] = &fakeViewConn{t: t, latency: 10 * time.Millisecond, view: &ringmodv1.View{}}
			byID[fmt.Sprint("m", i)] = members[i]
		}
		s := startSyncer(t, acceptingTable{newStaticTable(t)}, func(id string) (grpc.ClientConnInterface, error) { return byID[id], nil })
		for i := range members {
			s.Observe(fmt.Sprint("m", i), uint64(1+i), uint64(11+i))
		}
		time.Sleep(seconds * time.Second)
		fetches := 0
		for _, m := range members {
			fetches += m.count()
		}
		if limit := maxConcurrentSyncs + seconds*syncsPerSecond; fetches > limit {
			t.Errorf("fetched %d tables, want at most %d", fetches, limit)
		}
		for i := len(members) - seconds; i < len(members); i++ {
			if members[i].count() != 1 {
				t.Errorf("fetched the table of m%d, one of the newest, %d times", i, members[i].count())
			}
		}
	})
}

// No matter how often Observe is called, there is at most one fetch per member at a time, and the
// interval between fetches grows while the digest stays the same.
func TestSyncerBacksOffWhileAMemberKeepsReportingTheSameViewDigest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := newStaticTable(t)
		slow := &fakeViewConn{t: t, start: time.Now(), latency: 700 * time.Millisecond, view: &ringmodv1.View{}}
		dead := &fakeViewConn{t: t, start: time.Now(), latency: time.Hour}
		s := startSyncer(t, table, func(id string) (grpc.ClientConnInterface, error) {
			switch id {
			case "slow":
				return slow, nil
			case "dead":
				return dead, nil
			}
			return nil, errors.New("no address")
		})
		observeFor := func(d time.Duration, digest uint64) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				for _, id := range []string{"slow", "dead", "unknown"} {
					s.Observe(id, digest, 20)
				}
			}
		}
		observeFor(9*time.Second, 1)
		// The first fetch starts immediately, and the next ones no earlier than at 1, 3 and 7 s.
		// Each fetch from the dead member times out after 5 s.
		if got := slow.count(); got < 3 || got > 4 {
			t.Errorf("fetched from the slow member at %v, want 3 or 4 times", slow.calls)
		}
		if got := dead.count(); got != 2 {
			t.Errorf("fetched from the dead member at %v, want twice", dead.calls)
		}
		observeFor(10*time.Minute, 1)
		if got := slow.count(); got > 25 { // from the sixth on, fetches are at least 30 s apart
			t.Errorf("fetched from the slow member %d times in 10m", got)
		}
		before := slow.count()
		time.Sleep(2 * time.Minute)
		observeFor(time.Second, 2)
		if got := slow.count() - before; got < 1 || got > 3 {
			t.Errorf("fetched %d times within a second of a new view", got)
		}
		time.Sleep(5 * time.Minute)
		s.mu.Lock()
		if table.merges != slow.count() || len(s.peers) > 3 || s.busy != 0 {
			t.Errorf("merged %d of %d views, still tracks %d members, %d fetches running", table.merges, slow.count(), len(s.peers), s.busy)
		}
		s.mu.Unlock()
	})
}

func TestSyncerLimitsTheNumberOfTrackedMembers(t *testing.T) {
	t.Parallel()
	s := NewSyncer(newStaticTable(t), nil, nil)
	for i := range 2 * maxEntries {
		s.Observe(string(rune(i+1)), 1, 20)
	}
	if got := len(s.peers); got != maxEntries {
		t.Errorf("tracks %d members, want %d", got, maxEntries)
	}
}

func TestSyncerUpdatesTheViewWhileGossipIsBlocked(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(2)
		servers := newGRPCNetwork(t)
		servers.serveMember(all[0])
		conn, err := grpc.NewClient("passthrough:///"+firstAddr, grpc.WithContextDialer(servers.dial),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		s := startSyncer(t, all[1], func(string) (grpc.ClientConnInterface, error) { return conn, nil })
		w.net.Split(addrs(all[:1]), addrs(all[1:]), membertest.All)
		if err := all[0].SetState(t.Context(), ring.Leaving); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		v := all[0].View()
		if all[1].View().Digest() == v.Digest() {
			t.Fatal("gossip is not blocked")
		}
		s.Observe("n1", v.Digest(), v.Seq())
		took := within(t, time.Second, func() bool { return all[1].View().Digest() == v.Digest() })
		t.Logf("has the new view after %s", took)
	})
}
