package purge_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/node/clustertest"
	"github.com/ringmod/ringmod/node/serve"
)

// cluster is a set of Keepers for use in a synctest bubble.
type cluster struct {
	*clustertest.Cluster

	t   *testing.T
	dir string
}

// keeper is the Keeper of one node, with its disk and a function that stops the node.
type keeper struct {
	*purge.Keeper

	id   string
	set  *purge.Set
	disk *disk
	stop func()
}

func newCluster(t *testing.T, ids ...string) *cluster {
	t.Helper()
	return &cluster{Cluster: clustertest.New(t, ids...), t: t, dir: t.TempDir()}
}

// start starts a node on disk d, restoring the tombstones that the node saved earlier.
func (w *cluster) start(id string, d *disk, options ...func(*purge.Config)) *keeper {
	w.t.Helper()
	log := slog.New(slog.NewTextHandler(w.t.Output(), nil)).With("node", id)
	file := purge.File(filepath.Join(w.dir, id))
	state, err := file.Load(log)
	if err != nil {
		w.t.Fatal(err)
	}
	k := &keeper{id: id, set: purge.Restore(state), disk: d}
	d.attach(k.set)
	cfg := purge.Config{Self: id, Set: k.set, State: state, File: file, View: w.View, Changed: w.Changed, Nodes: w.From(id), Disk: d, Logger: log}
	for _, option := range options {
		option(&cfg)
	}
	k.Keeper = purge.New(cfg)
	server := grpc.NewServer()
	serve.RegisterPeer(server, serve.PeerParts{Purger: k.Keeper})
	k.stop = w.Start(id, server, k.Run)
	return k
}

// disk is a fake purge.Disk that survives node restarts. It checks that objects are blocked before
// they are deleted, as the real store requires.
type disk struct {
	*store.Disk

	t *testing.T

	mu    sync.Mutex
	set   *purge.Set
	names []string
	err   error
	delay time.Duration
}

func newDisk(t *testing.T, names ...string) *disk {
	t.Helper()
	return &disk{Disk: storetest.NewDisk(t), t: t, names: names}
}

func (d *disk) attach(set *purge.Set) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.set = set
}

func (d *disk) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *disk) stored() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.names)
}

func (d *disk) Purge(ctx context.Context, prefix string, match func(string) bool) (store.Purged, error) {
	d.mu.Lock()
	delay := d.delay
	d.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return store.Purged{}, ctx.Err()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checkBlocked(purge.Name{Name: prefix, Prefix: true}, prefix+"x")
	before := len(d.names)
	d.names = slices.DeleteFunc(d.names, func(name string) bool { return d.err == nil && strings.HasPrefix(name, prefix) && match(name) })
	return store.Purged{Objects: before - len(d.names)}, d.err
}

func (d *disk) PurgeObject(_ context.Context, name string) (store.Purged, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checkBlocked(purge.Name{Name: name}, name)
	if d.err == nil {
		d.names = slices.DeleteFunc(d.names, func(n string) bool { return n == name })
	}
	return store.Purged{}, d.err
}

// checkBlocked is called before objects under n are deleted. It fails the test unless the given
// example object is already blocked or the tombstone for n has expired.
func (d *disk) checkBlocked(n purge.Name, example string) {
	if known, _ := d.set.Get(n); !d.set.Purged(example) && time.Since(known.Made) < 30*24*time.Hour {
		d.t.Errorf("%q was deleted before it was blocked", n.Name)
	}
}
