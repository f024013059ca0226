package impact

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge/purgetest"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// cluster is three services, n1 to n3, with a fake database and inventory.
type cluster struct {
	t     testing.TB
	view  *ring.View
	nodes map[string]*testNode

	db      atomic.Pointer[vulndb.Snapshot]
	dbErr   error
	fetches atomic.Int64
	listed  atomic.Int64 // pages
	inUse   []string     // path@version
	gaps    []*ringmodv1.Gap
	purged  []string
	log     logBuffer
}

type testNode struct {
	*Service

	objects store.Store
	tables  table.DB
	conn    *grpc.ClientConn
	down    bool
}

func newCluster(t testing.TB, records ...vulndbtest.Record) *cluster {
	t.Helper()
	c := &cluster{t: t, nodes: map[string]*testNode{}, view: ringtest.View(t, ringtest.Node("n1", "r"), ringtest.Node("n2", "r"), ringtest.Node("n3", "r"))}
	if len(records) > 0 {
		c.db.Store(vulndbtest.Snapshot(t, time.Now(), records...))
	}
	for _, id := range []string{"n1", "n2", "n3"} {
		c.nodes[id] = &testNode{objects: storetest.NewDisk(t), tables: &tabletest.DB{}}
		c.start(id, true)
	}
	return c
}

// start starts or restarts a node. An unregistered service stands for the previous release.
func (c *cluster) start(id string, register bool) {
	n := c.nodes[id]
	n.Service = New(Config{
		Self: id, View: func() *ring.View { return c.view }, Nodes: c, Database: c, Inventory: c, Objects: n.objects, Tables: n.tables,
		Private: privacy.New("corp.example"), Logger: slog.New(slog.NewTextHandler(&c.log, nil)),
		Purges: purgetest.Versions{Purged: func(m module.Version) error {
			if slices.Contains(c.purged, m.String()) {
				return store.ErrPurged
			}
			return nil
		}},
	})
	server, listener := grpc.NewServer(), memconn.Listen(1<<16)
	if register {
		ringmodv1.RegisterImpactServiceServer(server, n.Service)
	}
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient("passthrough:///"+id, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		c.t.Fatal(err)
	}
	n.conn, n.down = conn, false
	c.t.Cleanup(func() { conn.Close(); server.Stop() })
}

func (c *cluster) Conn(id string) (grpc.ClientConnInterface, error) {
	if c.nodes[id].down {
		return nil, errors.New("down")
	}
	return c.nodes[id].conn, nil
}

func (c *cluster) Current() *vulndb.Snapshot { return c.db.Load() }

func (c *cluster) Snapshot(context.Context) (*vulndb.Snapshot, error) {
	c.fetches.Add(1)
	return c.db.Load(), c.dbErr
}

// ListVersions returns one version per page.
func (c *cluster) ListVersions(_ context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	v := viewer.FromProto(req.GetViewer())
	resp := &ringmodv1.ListVersionsResponse{Coverage: coverage.ForViewer(v.Admin, c.gaps...)}
	after, err := catalog.ParseToken(req.GetPageToken(), catalog.VersionsToken, 2)
	if err != nil {
		return nil, err
	}
	c.listed.Add(1)
	var all []position
	for _, name := range c.inUse {
		path, version, _ := strings.Cut(name, "@")
		all = append(all, position{Path: path, Version: version})
	}
	slices.SortFunc(all, position.compare)
	for _, p := range all {
		path, version := p.Path, p.Version
		if p.compare(position{Path: after[0], Version: after[1]}) <= 0 {
			continue
		}
		named := slices.ContainsFunc(req.GetModules(), func(name string) bool {
			return name == path || req.GetAnySpelling() && strings.EqualFold(name, path)
		})
		if !v.CanRead(path) || !named || req.GetPattern() != "" && !module.MatchPrefixPatterns(req.GetPattern(), path) ||
			req.GetVersion() != "" && req.GetVersion() != version {
			continue
		}
		used := &ringmodv1.InventoryVersion{Module: path, Version: version, InUse: true}
		if v.Admin && req.GetReaders() {
			used.Readers = []*ringmodv1.Reader{{Name: "ci"}, {}}
		}
		resp.Versions, resp.NextPageToken = []*ringmodv1.InventoryVersion{used}, catalog.Token(catalog.VersionsToken, path, version)
		break
	}
	return resp, nil
}

func put(t testing.TB, objects store.Store, name string, kind target.Kind, content string) {
	t.Helper()
	path, version, _ := strings.Cut(name, "@")
	key, err := target.ForVersion(module.Version{Path: path, Version: version}, kind)
	if err != nil {
		t.Fatal(err)
	}
	p, err := objects.Create(key.String())
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(p, content)
	if _, err := p.Commit(store.Proof{}); err != nil {
		t.Fatal(err)
	}
}

// mod stores a go.mod file on nodes.
func (c *cluster) mod(name, content string, ids ...string) {
	for _, id := range ids {
		put(c.t, c.nodes[id].objects, name, target.Mod, content)
	}
}

func restricted(include string) *ringmodv1.Viewer {
	return &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: include}}}
}

func expect(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// logBuffer counts the log lines that name a record.
type logBuffer struct{ findings atomic.Int64 }

func (l *logBuffer) Write(line []byte) (int, error) {
	if strings.Contains(string(line), " id=G") {
		l.findings.Add(1)
	}
	return len(line), nil
}
