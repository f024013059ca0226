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
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/store/table"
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
	rate    int             // bytes per second; 0 is unlimited
	err     *cacheapi.Error // after the latency
}

func refused() link {
	return link{err: &cacheapi.Error{Reason: cacheapi.Broken, Err: egress.ErrUnreachable}}
}
func dropped() link { return link{latency: never, err: &cacheapi.Error{Reason: cacheapi.Slow}} }

func (l link) open(ctx context.Context, size int) (io.ReadCloser, error) {
	if work.Sleep(ctx, l.latency) != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Slow, Err: ctx.Err()}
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
			return 0, &cacheapi.Error{Reason: cacheapi.Slow, Err: ctx.Err()}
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
	lag    time.Duration // how long the node's goroutines wait for a CPU each time they wake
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
	changed := func() <-chan struct{} { // the monitor calls this whenever it wakes
		c.mu.Lock()
		lag := n.lag
		c.mu.Unlock()
		_ = work.Sleep(c.t.Context(), lag)
		return c.changed.Wait()
	}
	n.Monitor = egress.New(egress.Config{
		Self: n.entry, Peers: peersync.Cluster{Self: id, View: c.View, Changed: changed, Nodes: c}, Caller: func(context.Context) string { return "" },
		HasObjects: func() bool { return n.filled }, Tables: n.tables,
		SourceOf: func(t target.Target) egress.Source {
			if strings.HasPrefix(t.Path, "git.") {
				return egress.Repository(t.Path)
			}
			return egress.Public
		},
		Probe: func(ctx context.Context, _ egress.Source, _ string, _ cacheapi.Options) error {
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
	resp, err := c.c.node(c.id).ExchangeEgress(ctx, req.(*ringmodv1.ExchangeEgressRequest))
	if err == nil {
		proto.Merge(reply.(proto.Message), resp)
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

func (c *cluster) setLag(lag time.Duration, id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[id].lag = lag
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
