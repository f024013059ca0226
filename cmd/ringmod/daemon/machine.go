package daemon

import (
	"context"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/inventory"
	"github.com/ringmod/ringmod/internal/sys/systemd"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/listing"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/ring"
)

// Machine holds the dependencies that a simulation or test can replace. A zero field selects the
// real implementation or the default.
type Machine struct {
	Listeners *Listeners       // open listeners to use instead of opening new ones
	Service   *systemd.Service // the service manager, if any
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	OpenDisk  func(store.DiskConfig) (Disk, error)
	Upstream  Upstream
	// ConnectUpstream, if set, points the real upstream client and its version control to simulated hosts.
	ConnectUpstream func(*upstream.Config)
	Archive         archive.Store                                      // used in place of the store that Options.Archive names
	NewView         func(ring.Spec, *ring.Members) (*ring.View, error) // builds each view; see member.Config
	// Caller returns the ID of the member that made a gRPC call, or "" if it is unknown.
	Caller func(ctx context.Context) string
	// IsLocal reports whether a gateway's client is on this machine.
	IsLocal func(*http.Request) bool
	// Intercept intercepts a node's incoming streaming calls.
	Intercept grpc.StreamServerInterceptor
	// ServerOptions and DialOptions are applied after the defaults of gRPC between members.
	ServerOptions []grpc.ServerOption
	DialOptions   []grpc.DialOption
	// Pulls wraps the client through which a node pulls replicas from other nodes.
	Pulls     func(copies.Nodes) copies.Nodes
	PullRate  int64 // bytes per second; 0 means copies.DefaultRate
	Memory    int64 // size of the gateway's memory cache in bytes; 0 means 64 MiB
	ZipMemory int64 // in bytes; if not 0, it replaces Options.ZipMemory

	DiskCacheFault func(step string) error // see store.DiskConfig.Fault

	CertificateLifetime time.Duration // of self-issued certificates; 0 means identity.DefaultLifetime

	ScanLicense licensescan.ScanFunc // used in place of the worker process

	VulnDBTransport http.RoundTripper
	VulnDBInterval  time.Duration // time between updates of the vulnerability database; 0 means one hour
}

// Disk is a node's storage. *store.Disk implements it.
type Disk interface {
	store.Store
	store.Documents
	admin.ImportDisk
	antientropy.Keeps
	antientropy.Store
	archiver.Disk
	audit.Disk
	audit.KeptVersions
	inventory.Disk
	listing.Disk
	modindex.Objects
	local.Journaling
	purge.Disk
	scrub.Disk
	diskHealth

	DocumentNames(ctx context.Context) ([]string, error)
	Evicted(name string) time.Time
	Hot() *store.HotArea
	NoteRequest(name string)
	Usage() store.Usage
	Close() error
}

// Upstream is the source of modules and checksum database files.
type Upstream = upstream.Source
