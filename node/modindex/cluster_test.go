package modindex_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/node/clustertest"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// cluster is a set of Keepers for use in a synctest bubble.
type cluster struct {
	*clustertest.Cluster

	t *testing.T
}

// keeper is the Keeper of one node, with its disk and a function that stops the node.
type keeper struct {
	*modindex.Keeper

	disk *disk
	stop func()
}

func newCluster(t *testing.T, ids ...string) *cluster {
	t.Helper()
	return &cluster{clustertest.New(t, ids...), t}
}

func (w *cluster) start(id string, disk *disk, options ...func(*modindex.Config)) *keeper {
	w.t.Helper()
	cfg := modindex.Config{
		Self: id, Disk: disk, View: w.View, Changed: w.Changed, Nodes: w.From(id), Purges: purge.NewSet(),
		Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)).With("node", id),
	}
	for _, option := range options {
		option(&cfg)
	}
	k := &keeper{Keeper: modindex.New(cfg), disk: disk}
	server := grpc.NewServer()
	serve.RegisterPeer(server, serve.PeerParts{Index: k.Keeper})
	k.stop = w.Start(id, server, k.Run)
	return k
}

// disk is a store that survives node restarts.
type disk struct{ *store.Disk }

func newDisk(t *testing.T) *disk {
	t.Helper()
	return &disk{storetest.NewDisk(t)}
}

// PutFirsts stores the entries after a random delay, so that nodes lag behind each other.
func (d *disk) PutFirsts(all ...store.First) error {
	time.Sleep(rand.N(300 * time.Millisecond))
	return d.Disk.PutFirsts(all...)
}

// fetch simulates a fill: it adds a version to the index and stores its zip.
func (k *keeper) fetch(t *testing.T, version string) {
	t.Helper()
	path, v, _ := strings.Cut(version, "@")
	k.Add(module.Version{Path: path, Version: v})
	storeZip(t, k.disk, version)
}

func storeZip(t *testing.T, s store.Store, version string) {
	t.Helper()
	path, v, _ := strings.Cut(version, "@")
	p, err := s.Create(path + "/@v/" + v + ".zip")
	if err == nil {
		_, err = p.Write([]byte("zip of " + version))
	}
	if err == nil {
		_, err = p.Commit(store.Proof{})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// reader pages through the index from the beginning, as pkgsite does.
type reader struct {
	since    int64
	seen     map[string]int64 // entry time by version
	repeated []string         // versions seen again with a different time
}

// read reads a page of 10 entries from k, and reports whether the position advanced.
func (r *reader) read(t *testing.T, k *keeper) bool {
	t.Helper()
	resp, err := k.ModuleIndex(t.Context(), &ringmodv1.ModuleIndexRequest{Since: r.since, Limit: 10})
	if err != nil {
		t.Fatal(err)
	}
	before := r.since
	for _, v := range resp.GetVersions() {
		if v.GetTime() < r.since {
			t.Errorf("%s has time %d, before the requested %d", v.GetVersion(), v.GetTime(), r.since)
		}
		r.since = v.GetTime()
		at, known := r.seen[v.GetVersion()]
		if known && at != v.GetTime() {
			r.repeated = append(r.repeated, fmt.Sprintf("%s at %d and %d", v.GetVersion(), at, v.GetTime()))
		}
		r.seen[v.GetVersion()] = v.GetTime()
	}
	return r.since > before
}
