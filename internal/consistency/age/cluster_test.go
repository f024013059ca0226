package age

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/consistency/age/observed"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	testKey     = "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"
	publicPath  = "example.com/lib"
	privatePath = "private.example.com/lib"
	roundTrip   = 100 * time.Millisecond
	week        = 7 * 24 * time.Hour
)

func h1Of(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "h1:" + base64.StdEncoding.EncodeToString(sum[:])
}

// cluster is a set of nodes with a fake upstream and checksum database, in a synctest bubble.
type cluster struct {
	t       *testing.T
	dir     string
	shipped []observed.Pair
	tables  map[string]*tabletest.DB // by node; they survive restarts

	mu              sync.Mutex
	view            *ring.View
	nodes           map[string]*testNode
	log             []string          // logged versions
	zips            map[string]string // version to content
	failure         error             // of lookups
	lookups, heads  int
	running, widest int // concurrent lookups
}

type testNode struct {
	*Service

	log      *recordlog.Log
	disk     *datedDisk
	down     bool
	obsolete bool
	stop     func()
}

// datedDisk is a store whose storage times follow the node's clock.
type datedDisk struct {
	store.Store

	skew time.Duration
}

func (d *datedDisk) Stat(name string) (store.Entry, error) {
	e, err := d.Store.Stat(name)
	e.Stored = e.Stored.Add(d.skew)
	return e, err
}

func (d *datedDisk) Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error {
	return d.Store.Walk(ctx, prefix, func(e store.Entry) bool {
		e.Stored = e.Stored.Add(d.skew)
		return visit(e)
	})
}

func inCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, &cluster{t: t, dir: t.TempDir(), nodes: make(map[string]*testNode), zips: make(map[string]string), tables: make(map[string]*tabletest.DB)})
	})
}

func (c *cluster) with(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// pass advances the virtual time.
func (c *cluster) pass(d time.Duration) {
	_ = work.Sleep(c.t.Context(), d)
	synctest.Wait()
}

func (c *cluster) publish(versions ...string) { c.with(func() { c.log = append(c.log, versions...) }) }

func (c *cluster) Usable(id string) (up bool) {
	c.with(func() { up = !c.nodes[id].down })
	return up
}

func (c *cluster) currentView() (view *ring.View) {
	c.with(func() { view = c.view })
	return view
}

// start starts or restarts a node with an empty store.
func (c *cluster) start(id string, skew time.Duration) *testNode {
	n := &testNode{disk: &datedDisk{storetest.NewDisk(c.t), skew}}
	c.tables[id] = cmp.Or(c.tables[id], &tabletest.DB{})
	n.log = recordlog.New(recordlog.Config{
		File: filepath.Join(c.dir, id), Database: c, Shipped: c.shipped, Disk: n.disk, Tables: c.tables[id],
		Peers: peersync.Cluster{Self: id, View: c.currentView, Nodes: c}, Now: func() time.Time { return time.Now().Add(skew) },
	})
	n.Service = NewService(Config{
		Log: n.log, Database: c, Private: privacy.New("private.example.com"), Get: c.get,
		Peek: func(context.Context, target.Target) (*cacheapi.Object, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		},
	})
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx) })
	running.Go(func() { _ = n.log.Run(ctx) })
	n.stop = func() {
		c.with(func() { n.down = true })
		cancel()
		running.Wait()
	}
	c.t.Cleanup(n.stop)
	c.with(func() {
		c.nodes[id] = n
		var members []ring.Member
		for id := range c.nodes {
			members = append(members, ringtest.Node(id, "eu"))
		}
		c.view = ringtest.View(c.t, members...)
	})
	return n
}

// gateway returns a Client that tries the given nodes in order.
func (c *cluster) gateway(ids ...string) *Client {
	client := NewClient(ClientConfig{Nodes: func(target.Target) []string { return ids }, Conns: c})
	c.t.Cleanup(client.flights.stop)
	return client
}

func (c *cluster) age(client *Client, path, version string, download bool) policy.Age {
	c.t.Helper()
	ages, err := client.Ages(c.t.Context(), policy.AgeQuery{Path: path, Versions: []string{version}, Download: download})
	if err != nil {
		c.t.Fatal(err)
	}
	return ages[0]
}

// wantSince checks the date that a new gateway receives from a node.
func (c *cluster) wantSince(id, path, version string, want time.Time) {
	c.t.Helper()
	if got := c.age(c.gateway(id), path, version, false); !got.Since.Equal(want) {
		c.t.Errorf("node %s dates %s@%s %v, want %v", id, path, version, got.Since, want)
	}
}

func (c *cluster) store(n *testNode, t target.Target, data, h1 string) {
	c.t.Helper()
	p, err := n.disk.Create(t.String())
	if err == nil {
		_, err = p.Write([]byte(data))
	}
	if err == nil {
		_, err = p.Commit(store.Proof{H1: h1})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func (*cluster) Name() string { return "sum.golang.org" }
func (*cluster) Key() string  { return testKey }

func (c *cluster) Size(context.Context) (size int64, _ error) {
	c.with(func() { c.heads, size = c.heads+1, int64(len(c.log)) })
	return size, nil
}

func (*cluster) Position(m module.Version, lookup []byte) (id, size int64, h1 string, err error) {
	_, err = fmt.Sscan(string(lookup), &id, &size)
	return id, size, h1Of(m.Version), err
}

func (c *cluster) get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Mode != cacheapi.AllowFill {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	m := req.Target.Module()
	if req.Target.Kind == target.Zip {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.zips[m.Version] == "" {
			return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
		}
		return &cacheapi.Object{H1: h1Of(c.zips[m.Version]), Body: io.NopCloser(nil)}, nil
	}
	c.with(func() { c.lookups, c.running, c.widest = c.lookups+1, c.running+1, max(c.widest, c.running+1) })
	_ = work.Sleep(ctx, roundTrip)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running--
	id := slices.Index(c.log, m.Version)
	if c.failure != nil {
		return nil, c.failure
	}
	if id < 0 {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	}
	return &cacheapi.Object{Size: -1, Body: io.NopCloser(bytes.NewReader(fmt.Append(nil, id, len(c.log))))}, nil
}

func (c *cluster) Conn(id string) (grpc.ClientConnInterface, error) { return conn{c: c, id: id}, nil }

type conn struct {
	grpc.ClientConnInterface

	c  *cluster
	id string
}

func (c conn) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) (err error) {
	var n testNode
	c.c.with(func() { n = *c.c.nodes[c.id] })
	if n.down {
		return status.Error(codes.Unavailable, "down")
	}
	if n.obsolete {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	var resp proto.Message
	switch req := req.(type) {
	case *ringmodv1.AgesRequest:
		resp, err = n.Ages(ctx, req)
	case *ringmodv1.SyncAgesRequest:
		resp, err = n.SyncAges(ctx, req)
	}
	if reply, ok := reply.(proto.Message); ok && err == nil {
		proto.Merge(reply, resp)
	}
	return err
}
