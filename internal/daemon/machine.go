package daemon

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/catalog/listing"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/inventory"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/ring"
)

// Machine is what a process has from the machine that it runs on. What is nil is the real
// thing; a simulation brings its own.
type Machine struct {
	Listeners *Listeners // open already
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	OpenDisk  func(store.DiskConfig) (Disk, error)
	Upstream  Upstream
	Archive   archive.Store                                      // used in place of the store that Options.Archive names
	NewView   func(ring.Spec, *ring.Members) (*ring.View, error) // see member.Config
	// Caller returns the id of the member that makes a call, "" where that is not known.
	Caller func(ctx context.Context) string
	// Intercept sees the calls that a node gets, Pulls the way by which it gets copies.
	Intercept grpc.StreamServerInterceptor
	Pulls     func(copies.Nodes) copies.Nodes
	PullRate  int64 // bytes per second; 0 = copies.DefaultRate
	Memory    int64 // of a gateway, in bytes; 0 = 64 MiB

	VulnDBTransport http.RoundTripper
	VulnDBInterval  time.Duration // between refreshes; 0 means one hour
}

// Disk is where a node keeps what it holds; *store.Disk is one.
//
//nolint:interfacebloat // each part of a node has a small interface: this is all of them
type Disk interface {
	store.Store
	store.Documents
	antientropy.Store
	archiver.Disk
	audit.Disk
	inventory.Disk
	listing.Disk
	modindex.Objects
	node.Journaling
	purge.Disk
	scrub.Disk
	diskHealth

	Evicted(name string) time.Time
	Hot() *store.HotArea
	Tables() table.DB
	Room(ctx context.Context) (bytes, perObject int64, err error)
	Usage() store.Usage
	Used(name string) (last time.Time, recent float64)
	Close() error
}

// Upstream is where modules come from; *upstream.Client is one.
type Upstream interface {
	node.Upstream
	audit.Upstream

	// FetchSumdb asks a checksum database by way of the proxies, FetchSumdbFrom the one at url.
	FetchSumdb(ctx context.Context, t target.Target, url *url.URL) (*upstream.Response, error)
	FetchSumdbFrom(ctx context.Context, t target.Target, url *url.URL) (*upstream.Response, error)
	upstreamNames
}

// origins names what is asked.
type upstreamNames interface {
	Entries() []string // of --upstream, without logins
	Hosts() []string   // of the proxies, private ones as well
}
