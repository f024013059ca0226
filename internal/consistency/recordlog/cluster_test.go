package recordlog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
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
)

func h1Of(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "h1:" + base64.StdEncoding.EncodeToString(sum[:])
}

// cluster is a set of nodes in a synctest bubble.
type cluster struct {
	t        *testing.T
	dir      string
	offline  bool
	verified bool                     // of the files that store adds
	tables   map[string]*tabletest.DB // by node; they survive restarts

	mu     sync.Mutex
	view   *ring.View
	nodes  map[string]*testNode
	pulled int // statements in the responses to pulls
	sent   int // bytes in requests
}

type testNode struct {
	*Log

	disk store.Store
	down bool
	stop func()
}

func inCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, &cluster{t: t, dir: t.TempDir(), nodes: make(map[string]*testNode), tables: make(map[string]*tabletest.DB)})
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

func (c *cluster) Usable(id string) (up bool) {
	c.with(func() { up = !c.nodes[id].down })
	return up
}

func (c *cluster) currentView() (view *ring.View) {
	c.with(func() { view = c.view })
	return view
}

// start starts or restarts a node with an empty store.
func (c *cluster) start(id string) *testNode {
	n := &testNode{disk: storetest.NewDisk(c.t)}
	c.tables[id] = cmp.Or(c.tables[id], &tabletest.DB{})
	n.Log = New(Config{
		Tables: c.tables[id], Offline: c.offline,
		File: filepath.Join(c.dir, id), Database: unusedDatabase{}, Disk: n.disk, Purges: purge.NewSet(),
		Peers: peersync.Cluster{Self: id, View: c.currentView, Nodes: c},
	})
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx) })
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

func (c *cluster) store(n *testNode, t target.Target, data, h1 string) {
	c.t.Helper()
	p, err := n.disk.Create(t.String())
	if err == nil {
		_, err = p.Write([]byte(data))
	}
	if err == nil {
		_, err = p.Commit(store.Proof{H1: h1, Verified: c.verified})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// unusedDatabase is the checksum database of a cluster that stores no lookups and requests no ages.
type unusedDatabase struct{ Database }

func (unusedDatabase) Name() string { return "sum.golang.org" }
func (unusedDatabase) Key() string  { return testKey }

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
	request := req.(*ringmodv1.SyncAgesRequest)
	c.c.with(func() { c.c.sent += proto.Size(request) })
	resp, err := n.SyncAges(ctx, request)
	if len(request.GetDigests()) > 0 {
		c.c.with(func() { c.c.pulled += len(resp.GetEvidence().GetSightings()) })
	}
	if err == nil {
		proto.Merge(reply.(proto.Message), resp)
	}
	return err
}
