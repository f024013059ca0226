package vulnsync_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// cluster is a set of nodes with in-memory connections and one source.
type cluster struct {
	t         *testing.T
	dir       string
	modified  time.Time    // changed only with mu held
	fetches   atomic.Int64 // attempts
	transfers atomic.Int64 // messages with snapshot data
	down      sync.Map     // the IDs of the nodes that members consider down
	frozen    sync.Map     // the IDs of the nodes that accept calls but never respond

	mu    sync.Mutex
	conns map[string]*grpc.ClientConn
	stops map[string]func()
}

func inCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, &cluster{t: t, dir: t.TempDir(), modified: time.Now().Add(-24 * time.Hour), conns: map[string]*grpc.ClientConn{}, stops: map[string]func(){}})
	})
}

func (c *cluster) Conn(id string) (grpc.ClientConnInterface, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn := c.conns[id]; conn != nil {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (c *cluster) seenFrom(self string) vulnsync.Cluster {
	members := func() (ids []string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for id := range c.conns {
			if id != self {
				ids = append(ids, id)
			}
		}
		slices.Sort(ids)
		return ids
	}
	up := func() []string {
		return slices.DeleteFunc(members(), func(id string) bool { _, down := c.down.Load(id); return down })
	}
	return vulnsync.Cluster{Conns: c, Logger: slog.New(slog.DiscardHandler), Nodes: up, Members: members}
}

func (c *cluster) snapshot(modified time.Time) *vulndb.Snapshot {
	return vulndbtest.Snapshot(c.t, modified, vulndbtest.Record{ID: "GO-2000-0001", Module: "example.com/m"})
}

type countingStream struct {
	grpc.ServerStream

	transfers *atomic.Int64
}

func (s countingStream) SendMsg(m any) error {
	if part, ok := m.(*ringmodv1.GetVulnDBResponse); ok && len(part.GetData()) > 0 {
		s.transfers.Add(1)
	}
	return s.ServerStream.SendMsg(m)
}

// serve runs a node. Without a keeper it behaves like a release that lacks the service.
func (c *cluster) serve(id string, k *vulnsync.Updater) {
	listener := memconn.Listen(1 << 16)
	server := grpc.NewServer(grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if _, frozen := c.frozen.Load(id); frozen {
			<-s.Context().Done()
		}
		return handle(srv, countingStream{s, &c.transfers})
	}))
	conn, err := grpc.NewClient("passthrough:///"+id, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	if k != nil {
		k.Register(server)
		running.Go(func() { _ = k.Run(ctx) })
	}
	running.Go(func() { _ = server.Serve(listener) })
	c.stops[id] = sync.OnceFunc(func() {
		cancel()
		server.Stop()
		_ = conn.Close()
		running.Wait()
	})
	c.t.Cleanup(c.stops[id])
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns[id] = conn
}

// fetcher is a feed with one source, or with none if it is nil.
type fetcher func() (*vulndb.Snapshot, error)

func (f fetcher) Keys() []string {
	if f == nil {
		return nil
	}
	return []string{"source"}
}

func (fetcher) Adopt(s, _ *vulndb.Snapshot) (*vulndb.Snapshot, error)  { return s, nil }
func (fetcher) Import(s, _ *vulndb.Snapshot) (*vulndb.Snapshot, error) { return s, nil }
func (fetcher) Pending(*vulndb.Snapshot, vulnfeed.Plan) bool           { return false }

func (f fetcher) Fetch(context.Context, *vulndb.Snapshot, vulnfeed.Plan) (*vulndb.Snapshot, error) {
	return f()
}

func (c *cluster) node(id string, changes ...func(*vulnsync.Config)) *vulnsync.Updater {
	cfg := vulnsync.Config{Cluster: c.seenFrom(id), Self: id, File: filepath.Join(c.dir, id)}
	cfg.Feed = fetcher(func() (*vulndb.Snapshot, error) {
		c.fetches.Add(1)
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.snapshot(c.modified).WithChecked(time.Now()), nil
	})
	for _, change := range changes {
		change(&cfg)
	}
	k := vulnsync.NewUpdater(cfg)
	c.serve(id, k)
	return k
}

func (c *cluster) gateway() *vulnsync.Follower {
	f := vulnsync.NewFollower(c.seenFrom(""))
	go func() { _ = f.Run(c.t.Context()) }()
	return f
}

func offline(cfg *vulnsync.Config) { cfg.Feed = fetcher(nil) }

func (c *cluster) failing(cfg *vulnsync.Config) {
	cfg.Feed = fetcher(func() (*vulndb.Snapshot, error) {
		c.fetches.Add(1)
		return nil, os.ErrDeadlineExceeded
	})
}

type source interface {
	Snapshot(ctx context.Context) (*vulndb.Snapshot, error)
}

func use(t *testing.T, s source) *vulndb.Snapshot {
	t.Helper()
	snapshot, err := s.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return snapshot
}

func want(t *testing.T, what string, got *atomic.Int64, n int64) {
	t.Helper()
	if got.Load() != n {
		t.Errorf("%d %s, want %d", got.Load(), what, n)
	}
}

func TestOneNodeFetchesHourlyAfterFirstUse(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		var nodes []*vulnsync.Updater
		for _, id := range []string{"a", "b", "c", "d", "e", "f"} {
			nodes = append(nodes, c.node(id))
		}
		g, idle := c.gateway(), c.gateway()
		time.Sleep(2 * time.Hour)
		want(t, "fetches before first use", &c.fetches, 0)
		use(t, g)
		time.Sleep(3*time.Hour + 30*time.Minute)
		want(t, "fetches", &c.fetches, 4)
		want(t, "transfers", &c.transfers, 6) // five nodes and a gateway, once each
		for i, k := range nodes {
			if got := k.Current().Meta(); got.Newer(g.Current().Meta()) || time.Since(got.Checked) > time.Hour {
				t.Errorf("node %d has %+v, the gateway %+v", i, got, g.Current().Meta())
			}
		}
		if idle.Current() != nil {
			t.Error("an unused gateway loaded the database")
		}
	})
}

func TestRefreshFailsOverToANodeThatCanFetch(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a")
		c.stops["a"]()
		c.serve("b", nil)
		c.node("c", c.failing)
		c.node("d", offline)
		c.node("e")
		use(t, c.gateway())
		time.Sleep(90 * time.Minute)
		want(t, "fetches", &c.fetches, 3) // c fails once and then goes last
	})
}

func TestFailuresBackOffAndUseSurvivesARestart(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a", c.failing)
		start := time.Now()
		if _, err := c.gateway().Snapshot(t.Context()); !errors.Is(err, vulndb.ErrUnavailable) || time.Since(start) > time.Second {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
		time.Sleep(2 * time.Hour)
		if n := c.fetches.Load(); n < 5 || n > 15 {
			t.Errorf("%d attempts in two hours", n)
		}
		c.stops["a"]()
		k := vulnsync.NewUpdater(vulnsync.Config{
			Cluster: c.seenFrom("a"), Self: "a", File: filepath.Join(c.dir, "a"),
			Feed: fetcher(func() (*vulndb.Snapshot, error) { return c.snapshot(time.Now()), nil }),
		})
		go func() { _ = k.Run(t.Context()) }() // unreachable for the gateway
		time.Sleep(time.Minute)
		if k.Current() == nil {
			t.Error("the restarted node did not fetch")
		}
	})
}

func TestCorruptOrUnwritableFileDoesNotLoseTheDatabase(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		s := use(t, c.node("a"))
		data := slices.Clone(s.Bytes())
		data[len(data)/2] ^= 1
		if err := os.WriteFile(filepath.Join(c.dir, "b"), data, 0o600); err != nil {
			t.Fatal(err)
		}
		c.node("b")
		unwritable := c.node("c", func(cfg *vulnsync.Config) { cfg.File = filepath.Join(c.dir, "missing", "c") })
		time.Sleep(time.Minute)
		if stored, err := os.ReadFile(filepath.Join(c.dir, "b")); err != nil || !slices.Equal(stored, s.Bytes()) {
			t.Errorf("the corrupt file was not replaced: %v", err)
		}
		if unwritable.Current() == nil {
			t.Error("the node without a writable disk has no snapshot")
		}
		want(t, "fetches", &c.fetches, 1)
	})
}

func TestImportAcceptsOnlyNewerSnapshotsThatAreNotInTheFuture(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a", offline)
		b, g := c.node("b", offline), c.gateway()
		if _, err := g.Snapshot(t.Context()); !errors.Is(err, vulndb.ErrUnavailable) {
			t.Errorf("before the import: %v", err)
		}
		conn, _ := c.Conn("a")
		for _, step := range []struct {
			offset time.Duration
			stored bool
			code   codes.Code
		}{{0, true, codes.OK}, {0, false, codes.OK}, {-time.Hour, false, codes.OK}, {72 * time.Hour, false, codes.InvalidArgument}} {
			resp, err := vulnsync.Upload(t.Context(), conn, c.snapshot(c.modified.Add(step.offset)))
			if resp.GetStored() != step.stored || status.Code(err) != step.code {
				t.Errorf("%+v: got %v, %v", step, resp, err)
			}
		}
		time.Sleep(2 * time.Second)
		use(t, g)
		c.stops["a"]()
		c.stops["b"]()
		time.Sleep(time.Hour)
		for _, s := range []source{b, g, c.node("a", offline)} {
			if got := use(t, s).Meta().Modified; !got.Equal(c.modified) {
				t.Errorf("%T has the database of %v", s, got)
			}
		}
	})
}

func TestStoredSnapshotFromTheFutureBlocksNothing(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(c.dir, "a"), c.snapshot(time.Now().AddDate(1, 0, 0)).Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		a, b := c.node("a", offline), c.node("b")
		time.Sleep(time.Minute)
		for _, k := range []*vulnsync.Updater{a, b} {
			if got := k.Current().Meta().Modified; !got.Equal(c.modified) {
				t.Errorf("got the database of %v", got)
			}
		}
	})
}

func TestDisabledNodesDisableGateways(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		k := c.node("a", func(cfg *vulnsync.Config) { cfg.Disabled = true })
		for _, s := range []source{k, c.gateway()} {
			if _, err := s.Snapshot(t.Context()); !errors.Is(err, vulndb.ErrDisabled) {
				t.Errorf("%T: got %v", s, err)
			}
		}
		want(t, "fetches", &c.fetches, 0)
	})
}
