package daemon

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/catalog/vulnfeed"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/daemon/internal/godefaults"
	"github.com/ringmod/ringmod/internal/goenv"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/ring"
)

// Parts are what a process consists of.
type Roles struct{ Node, Gateway bool }

// Options are the settings of a process, by flag, environment variable or
// configuration file.
type Options struct {
	Roles
	derived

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
	GossipPortFallback bool

	// Founding: the cluster begins with this process, so there is nothing to be moved
	// to a node before it is of use.
	Bootstrap bool

	NodeID, Region, Zone string
	Weight, Replicas     int
	Durability           int
	DataDir, DiskLimit   string
	Archive              string // URL; "" = there is none
	ArchiveEncryption    string
	ArchiveKMSKeyID      string
	ArchiveReadOnly      bool

	Upstream, Private string
	PrivateUpstream   string
	Credentials       string
	GitConfig         string
	Sumdbs            []string
	Offline           bool
	Fetch             ring.FetchMode
	Contact           string
	HostRate          float64
	HostRequests      int
	Readahead         bool

	VulnDB string

	TLSCert, TLSKey string
	PublicURL       string
	VanityHosts     []string
	AuthFile        string
	RulesFile       string
	HookSecretFile  string
	CacheDir        string // where a gateway without a node saves the cluster state; "" saves nothing
	WebUI           bool
}

// derived holds the values that Resolve, Check and FitFiles compute from the settings.
type derived struct {
	limit          store.Limit      // from DiskLimit
	vulnSources    vulnfeed.Sources // from VulnDB
	https          *pemfile.Server  // nil without TLSCert
	public         *url.URL         // nil without PublicURL
	upstreamFromGo bool             // Upstream is the go command's GOPROXY
	privateFromGo  bool             // Private is from the go command's GOPRIVATE and GONOSUMDB
	clients        int              // limit on concurrent clients, or 0
	fills          int              // limit on concurrent fills; 0 means node.DefaultFills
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
		env, err := goenv.Read(context.Background(), goenv.Options{})
		list := env["GOPROXY"]
		switch {
		case err != nil && !o.Node: // its last resort, which it can do without
			list = "off"
		case err != nil:
			return settings.Usagef("cannot read GOPROXY from the go command: %w; set --upstream", err)
		}
		o.Upstream, o.upstreamFromGo = list, true
	}
	if err := o.readPrivate(); err != nil {
		return err
	}
	o.GitConfig = cmp.Or(o.GitConfig, os.Getenv("GIT_CONFIG_GLOBAL"))
	return o.Check()
}

// UseGoSumdb takes the checksum database from the go command's settings, for a process
// that was given no --sumdb. Call it before Resolve.
func (o *Options) UseGoSumdb() error {
	switch spec := godefaults.Sumdb(context.Background()); {
	case spec == "off":
		// Only a process that stands in for this machine's GOPROXY stops verifying: on a server with its
		// own --upstream, a stray variable must not. Offline mode contacts no database anyway.
		if o.Upstream == "" && !o.Offline {
			o.Sumdbs = []string{"off"}
		}
	case spec != "":
		if _, err := sumdb.ParseSpec(spec); err != nil {
			return settings.Usagef("GOSUMDB, the default of --sumdb: %w", err)
		}
		o.Sumdbs = []string{spec}
	}
	return nil
}

// readPrivate reads --private, or else GOPRIVATE and GONOSUMDB.
func (o *Options) readPrivate() (err error) {
	if o.Private != "" {
		if o.Private, err = patterns.Parse(o.Private); err != nil {
			return settings.Usagef("--private: %w", err)
		}
		return nil
	}
	o.privateFromGo = true
	o.Private, err = godefaults.Private(context.Background())
	return err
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
		if !o.Bootstrap {
			m.State = ring.Joining // or whatever it was before
		}
	}
	return m
}
