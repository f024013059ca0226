package daemon

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/catalog/vulnfeed"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/ring"
)

// Parts are what a process consists of.
type Parts struct{ Node, Gateway bool }

// Options are the settings of a process, by flag, environment variable or
// configuration file.
type Options struct {
	Parts

	HTTPAddr, GRPCAddr, GossipAddr, AdminAddr string

	Cluster       string
	Join          []string
	ViewFrom      []string
	AdvertiseAddr string
	GossipKeyFile string
	PeerCert      string
	PeerKey       string
	PeerCA        string
	Insecure      bool
	// GossipAnywhere lets a process whose address no other one was given take another
	// gossip port when the default one is in use.
	GossipAnywhere bool

	// Founding: the cluster begins with this process, so there is nothing to be moved
	// to a node before it is of use.
	Founding bool

	NodeID, Region, Zone string
	Weight, Replicas     int
	Durability           int
	DataDir, DiskLimit   string
	Archive              string // URL; "" = there is none
	ArchiveEncryption    string
	ArchiveKMSKeyID      string
	ArchiveReadOnly      bool
	limit                store.Limit // diskLimit

	Upstream, Private string
	PrivateUpstream   string
	upstreamOfGo      bool // upstream is what 'go env' says and not a setting of ours
	privateOfGo       bool // and private
	Credentials       string
	GitConfig         string
	Sumdbs            []string
	Offline           bool
	Fetch             ring.FetchMode
	Contact           string
	HostRate          float64
	HostRequests      int
	Readahead         bool
	clients, fills    int // at a time; 0: any number of clients, node.DefaultFills

	VulnDB          string
	vulnSources     vulnfeed.Sources  // parsed from VulnDB
	VulnDBTransport http.RoundTripper // replaces the network in simulations
	VulnDBInterval  time.Duration     // replaces the hour between refreshes in simulations

	TLSCert, TLSKey string
	https           *pemfile.Server // nil: HTTP
	PublicURL       string
	public          *url.URL // publicURL
	VanityHosts     []string
	AuthFile        string
	RulesFile       string
	HookSecretFile  string
	CacheDir        string // where a gateway without a node saves the cluster state; "" saves nothing
	WebUI           bool
}

// DefaultDiskLimit is --disk-limit where it is not given.
const DefaultDiskLimit = "90%"

// Resolve fills in what depends on the machine and checks what can be checked
// without I/O on the network.
func (o *Options) Resolve() error {
	if (o.TLSCert == "") != (o.TLSKey == "") {
		return settings.Usagef("--tls-cert and --tls-key must be set together")
	}
	if o.TLSCert != "" {
		var err error
		if o.https, err = pemfile.Open(o.TLSCert, o.TLSKey); err != nil {
			return settings.Usagef("--tls-cert, --tls-key: %w", err)
		}
	}
	if o.PublicURL != "" {
		var err error
		if o.public, err = gateway.ParsePublicURL(o.PublicURL); err != nil {
			return settings.Usagef("--public-url: %w", err)
		}
	}
	for i, host := range o.VanityHosts {
		var err error
		if o.VanityHosts[i], err = gateway.ParseVanityHost(host); err != nil {
			return settings.Usagef("--vanity-host %q: %w", host, err)
		}
	}
	if o.Node && o.DataDir == "" {
		dir, err := os.UserCacheDir()
		if err != nil {
			return settings.Usagef("cannot find the user's cache directory (%w); set --data-dir", err)
		}
		o.DataDir = filepath.Join(dir, "ringmod")
	}
	if o.Offline {
		o.Upstream = "off"
	}
	if o.Upstream == "" {
		list, err := goEnv("GOPROXY")
		switch {
		case err != nil && !o.Node: // its last resort, which it can do without
			list = "off"
		case err != nil:
			return settings.Usagef("cannot read GOPROXY from the go command: %w; set --upstream", err)
		}
		o.Upstream, o.upstreamOfGo = list, true
	}
	if err := o.readPrivate(); err != nil {
		return err
	}
	o.GitConfig = cmp.Or(o.GitConfig, os.Getenv("GIT_CONFIG_GLOBAL"))
	return o.Check()
}

// ResolveCacheDir replaces the value of --cache-dir with the directory to use, which is "" for none.
func (o *Options) ResolveCacheDir() {
	switch {
	case o.Node || o.CacheDir == "off":
		o.CacheDir = ""
	case o.CacheDir == "":
		o.CacheDir = cmp.Or(serviceCacheDir(), userCacheDir())
	}
}

// serviceCacheDir returns the cache directory that systemd provides, or "".
func serviceCacheDir() string {
	dir, _, _ := strings.Cut(os.Getenv("CACHE_DIRECTORY"), string(filepath.ListSeparator))
	return dir
}

// userCacheDir returns the gateways' directory in the user's cache directory, or "". It is not
// "ringmod", which is the default data directory of a node.
func userCacheDir() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ringmod-gateway")
}

// Check finds mistakes in what is said, wherever that comes from.
func (o *Options) Check() error {
	for _, check := range []func() error{o.checkSecurity, o.checkAdvertise, o.checkSeeds, o.checkSources, o.checkArchive, o.checkVulnDB, o.checkPlacement} {
		if err := check(); err != nil {
			return err
		}
	}
	var err error
	if o.limit, err = store.ParseLimit(cmp.Or(o.DiskLimit, DefaultDiskLimit)); err != nil {
		return settings.Usagef("--disk-limit %q: %w", o.DiskLimit, err)
	}
	return nil
}

// checkArchive validates the archive's settings. checkSources has validated its URL.
func (o *Options) checkArchive() error {
	if o.ArchiveReadOnly && o.Archive == "" {
		return settings.Usagef("--archive-read-only requires --archive")
	}
	if o.ArchiveEncryption == "" && o.ArchiveKMSKeyID == "" {
		return nil
	}
	if _, err := archive.Open(archive.Config{URL: o.Archive, Encryption: o.ArchiveEncryption, KMSKeyID: o.ArchiveKMSKeyID}); err != nil {
		return settings.Usagef("%w", err)
	}
	return nil
}

// checkSecurity refuses to talk to other machines without authenticating them.
func (o *Options) checkSecurity() error {
	given, err := identity.CheckFiles(o.PeerCert, o.PeerKey, o.PeerCA)
	if err != nil {
		return settings.Usagef("%w", err)
	}
	if o.Insecure {
		return nil
	}
	if o.Node && !given && !IsLoopback(o.GRPCAddr) {
		return settings.Usagef("--grpc-addr %s is reachable from other machines: enable mTLS with --peer-cert, --peer-key and --peer-ca "+
			"(see 'ringmod certs'), use a loopback address, or set --insecure", o.GRPCAddr)
	}
	if o.Gossips() && o.GossipKeyFile == "" && !IsLoopback(o.GossipAddr) {
		return settings.Usagef("--gossip-addr %s is reachable from other machines: encrypt gossip with --gossip-key-file "+
			"(see 'ringmod certs'), use a loopback address, or set --insecure", o.GossipAddr)
	}
	return nil
}

// Gossips reports whether the process takes part in gossip.
func (o *Options) Gossips() bool { return len(o.ViewFrom) == 0 }

// IsLoopback reports whether only this machine can reach addr. What is no
// address at all is for the listener to refuse.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err != nil || host == "localhost" || ip != nil && ip.IsLoopback()
}

func (o *Options) checkAdvertise() error {
	if o.AdvertiseAddr != "" {
		ip, err := netip.ParseAddr(o.AdvertiseAddr)
		if err != nil || ip.IsUnspecified() || ip.IsMulticast() {
			return settings.Usagef("--advertise-addr %q must be an IP address at which other members can reach this machine", o.AdvertiseAddr)
		}
		return nil
	}
	for _, each := range []struct {
		used       bool
		flag, addr string
	}{{o.Node, "grpc-addr", o.GRPCAddr}, {o.Gossips(), "gossip-addr", o.GossipAddr}} {
		host, _, err := net.SplitHostPort(each.addr)
		ip := net.ParseIP(host)
		if each.used && err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
			return settings.Usagef("--%s %s listens on all addresses: set --advertise-addr to the IP address that other members should use", each.flag, each.addr)
		}
	}
	return nil
}

// advertise returns --advertise-addr, invalid where there is none.
func (o *Options) advertise() netip.Addr {
	ip, _ := netip.ParseAddr(o.AdvertiseAddr) // checkAdvertise has seen it
	return ip
}

func (o *Options) checkSeeds() error {
	for flag, seeds := range map[string][]string{"join": o.Join, "view-from": o.ViewFrom} {
		for _, seed := range seeds {
			host, port, err := net.SplitHostPort(seed)
			if number, bad := strconv.ParseUint(port, 10, 16); err != nil || host == "" || bad != nil || number == 0 {
				return settings.Usagef("--%s %q must be host:port, such as %s", flag, seed, map[string]string{"join": "n1.example.com:8083", "view-from": "n1.example.com:8082"}[flag])
			}
		}
	}
	if len(o.ViewFrom) > 0 {
		o.Join = nil // which is for the nodes, where one file serves both
	}
	return nil
}

// checkPlacement holds the settings that a cluster places objects by against
// the rules of ring.
func (o *Options) checkPlacement() error {
	if err := o.spec().Validate(); err != nil {
		return settings.Usagef("--replicas: %w", err)
	}
	if o.Durability > 2 || o.Durability < 1 && o.Node {
		return settings.Usagef("--durability must be 1 or 2, not %d", o.Durability)
	}
	if o.Durability > o.Replicas {
		return settings.Usagef("--durability %d requires --replicas %d or more, not %d", o.Durability, o.Durability, o.Replicas)
	}
	if err := o.member("this", "127.0.0.1:1").Check(); err != nil {
		return settings.Usagef("--region, --zone, --weight: %w", err)
	}
	return nil
}

func (o *Options) spec() ring.Spec {
	spec := ring.DefaultSpec()
	spec.Replicas = o.Replicas
	return spec
}

// member returns this process as the cluster sees it; addr is where its gRPC
// services are reached.
func (o *Options) member(id, addr string) ring.Member {
	m := ring.Member{ID: id, Epoch: 1, State: ring.Active, Role: ring.Gateway, Region: o.Region, Zone: o.Zone, Weight: 1}
	if o.Node {
		m.Role, m.Weight, m.Addr = ring.Node, o.Weight, addr
		m = m.WithFetch(o.Fetch)
		if !o.Founding {
			m.State = ring.Joining // or whatever it was before
		}
	}
	return m
}

const nodeIDFile = "node-id"

// identity returns the member's id. A node keeps its own in the data folder, where it stays the same
// when the host is renamed. It takes another one until it has met other nodes, which know it by its id.
func (o *Options) identity() (string, error) {
	if !o.Node {
		return o.newIdentity()
	}
	file := filepath.Join(o.DataDir, nodeIDFile)
	kept, err := os.ReadFile(file)
	id := strings.TrimSpace(string(kept))
	switch {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return "", err
	case id != "" && (o.NodeID == "" || o.NodeID == id):
		return id, nil
	case id != "" && !o.isAlone():
		return "", settings.Usagef("the data directory %s belongs to node %q, not %q; use --node-id %s or another --data-dir", o.DataDir, id, o.NodeID, id)
	}
	if id, err = o.newIdentity(); err != nil {
		return "", err
	}
	return id, os.WriteFile(file, []byte(id+"\n"), 0o644)
}

// isAlone reports whether the node of the data folder has run, and has met no other one.
func (o *Options) isAlone() bool {
	saved, err := member.FileState(filepath.Join(o.DataDir, membershipFile)).Load()
	return err == nil && saved.Epoch > 0 && len(saved.Seeds) == 0
}

// newIdentity is the id that was given, or one from the host's name. Gateways
// come and go, several on a host: theirs is drawn anew at each start.
func (o *Options) newIdentity() (string, error) {
	id := o.NodeID
	if id == "" {
		host, err := os.Hostname()
		if err != nil {
			return "", settings.Usagef("cannot read the host name (%w); set --node-id", err)
		}
		if id = host; !o.Node {
			id += "-gateway-" + strings.ToLower(rand.Text()[:6])
		}
	}
	if err := o.member(id, "127.0.0.1:1").Check(); err != nil {
		return "", settings.Usagef("--node-id: %w", err)
	}
	return id, nil
}

// Note logs, a line each, which protection is switched off and which settings do not count
// as they were written.
func (o *Options) Note(ctx context.Context, log *slog.Logger) {
	if o.Node && len(o.Sumdbs) == 0 {
		log.WarnContext(ctx, "checksum database is off, modules are not verified")
	}
	if o.Gateway && o.AuthFile == "" {
		log.InfoContext(ctx, "authentication is off, every client can download all modules")
	}
	if !o.Node && o.CacheDir == "" {
		log.InfoContext(ctx, "no cache directory, so the gateway needs a node after each start: see --cache-dir")
	}
	if o.AuthFile != "" && o.https == nil && (o.public == nil || o.public.Scheme != "https") {
		log.WarnContext(ctx, "the go command sends tokens only over HTTPS: set --tls-cert and --tls-key, or --public-url if a proxy terminates TLS")
	}
	if files := maxFiles(); files > 0 && files < fewFiles {
		log.WarnContext(ctx, "open file limit is low and restricts concurrency: raise ulimit -n (LimitNOFILE)", "files", files, "clients", o.clients, "fills", o.fills)
	}
	if literal(o.DataDir) {
		whole, _ := filepath.Abs(o.DataDir)
		log.WarnContext(ctx, "data directory name contains unexpanded shell syntax: move the directory and use its full path", "path", whole)
	}
}

// literal reports whether a path has what only a shell would replace or remove.
func literal(path string) bool {
	return path != settings.Clean(path) || strings.HasPrefix(path, "~") || strings.HasPrefix(path, "$")
}

const (
	fewFiles = 4096 // below it the log tells the limit
	ownFiles = 32   // listeners, the index, the log, members
)

// FitFiles bounds what goes on at a time by how many files the process may have open. A
// client takes two, its connection and what it reads; all of them get a half. A fill takes
// about five, with the connection to an upstream, and as many connections may be idle.
func (o *Options) FitFiles() {
	most := maxFiles()
	o.fills = node.DefaultFills
	if most == 0 {
		return
	}
	o.clients = max(4, (most-ownFiles)/4)
	o.fills = min(o.fills, max(2, (most-ownFiles)/16))
	o.HostRequests = min(o.HostRequests, o.fills)
}
