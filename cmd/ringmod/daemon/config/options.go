// Package config holds the settings of a server process. It fills in the defaults that depend on the machine,
// and checks the result without using the network. Package daemon builds the process from them.
package config

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/godefaults"
	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/forwarded"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/ring"
)

// Roles selects whether a process runs a node, a gateway or both.
type Roles struct{ Node, Gateway bool }

// Options holds the settings of a process, from flags, environment variables or a config file.
type Options struct {
	Roles
	Derived

	HTTPAddr, GRPCAddr, GossipAddr, AdminAddr string

	Cluster       string
	Join          []string
	ViewFrom      []string
	AdvertiseAddr string
	// ClusterKeyFile is a key from 'ringmod init'. With it, Cluster may be empty.
	ClusterKeyFile string
	GossipKeyFile  string
	PeerCert       string
	PeerKey        string
	PeerCA         string
	Insecure       bool
	// AutomaticKeyDir holds the automatic keys if the account has no writable home. "" selects DataDir or CacheDir.
	AutomaticKeyDir string
	// GossipPortFallback lets the process use a free loopback port if GossipAddr is in use. Set it
	// only if no other member was configured with that address.
	GossipPortFallback bool

	// Bootstrap marks an initial member of a new cluster. Such a node starts as Active instead of
	// Joining, because there is no data to transfer to it.
	Bootstrap bool

	NodeID, Region, Zone string
	Weight, Replicas     int
	Durability           int
	Copy, CopyRate       string // "" selects the default
	DataDir, DiskLimit   string
	Archive              string // URL of the archive, or "" for none
	ArchiveEncryption    string
	ArchiveKMSKeyID      string
	ArchiveReadOnly      bool

	Upstream, Private string
	PrivateUpstream   string
	UpstreamAuth      string
	Credentials       string
	GitConfig         string
	Sumdbs            []string
	Offline           bool
	Fetch             ring.FetchMode
	Contact           string
	HostRate          float64
	IsHostRateSet     bool // the operator has set HostRate, possibly to its default
	HostRequests      int  // 0 for a default that grows with the cluster
	HostLimits        []string
	Readahead         bool

	VulnDB      string
	EagerVulnDB bool // load it at startup instead of at its first use

	TLSCert, TLSKey    string
	PublicURL          string
	TrustedProxies     []string
	VanityHosts        []string
	AuthFile           string
	RulesFile          string
	RequireTokens      bool // Check sets it in place of an AuthFile that MeansCluster
	RequireRules       bool // likewise for RulesFile
	OwnSettings        bool // the tokens and rules are meant to differ from those of other gateways
	HookSecretFile     string
	CacheDir           string // where a gateway without a node saves the cluster state; "" saves nothing
	ZipMemory          string // a size, a percentage or "off"; "" selects the default
	DiskCache          string // likewise; "" is off
	DiskCacheEphemeral bool
	WebUI              bool
}

// Derived holds the values that Resolve, Check and ApplyFileLimit compute from the settings.
type Derived struct {
	Limit           store.Limit                 // from DiskLimit
	VulnSources     vulnfeed.Sources            // from VulnDB
	HTTPS           *pemfile.Server             // nil without TLSCert
	Public          *url.URL                    // nil without PublicURL
	LimitsByHost    map[string]hostlimit.Limits // from HostLimits
	Trusted         forwarded.Trusted           // from TrustedProxies
	UpstreamFromGo  bool                        // Upstream is the go command's GOPROXY
	PrivateFromGo   bool                        // Private is from the go command's GOPRIVATE and GONOSUMDB
	followsJoin     bool                        // ViewFrom is derived from Join
	AutomaticKeys   bool                        // the process uses automatic keys
	MaxClients      int                         // maximum concurrent clients; 0 means no limit
	ZipBytes        int64                       // from ZipMemory
	zipMemoryCapped bool                        // ZipMemory asks for too much of the memory
	MaxZipFiles     int                         // limit on zips in memory; 0 means the gateway's default
	maxFills        int                         // concurrent fills that the open file limit allows; 0 means no limit

	GrantsOnlyAnonymous bool // AuthFile had no token at the start
}

// DefaultDiskLimit is the default value of --disk-limit.
const DefaultDiskLimit = "90%"

// Resolve fills in the defaults that depend on the machine and validates the options, without using
// the network.
func (o *Options) Resolve() error {
	if err := o.resolveKey(); err != nil {
		return err
	}
	o.AutomaticKeys = o.needsAutomaticKeys()
	if (o.TLSCert == "") != (o.TLSKey == "") {
		return settings.Usagef("--tls-cert and --tls-key must be set together")
	}
	if o.TLSCert != "" {
		var err error
		if o.HTTPS, err = pemfile.Open(o.TLSCert, o.TLSKey); err != nil {
			return settings.Usagef("--tls-cert, --tls-key: %w", err)
		}
	}
	if o.PublicURL != "" {
		var err error
		if o.Public, err = gatewayconfig.ParsePublicURL(o.PublicURL); err != nil {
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
		case err != nil && !o.Node: // a gateway uses upstream only as a last resort, so it can run without one
			list = "off"
		case err != nil:
			return settings.Usagef("cannot read GOPROXY from the go command: %w; set --upstream", err)
		}
		o.Upstream, o.UpstreamFromGo = list, true
	}
	if err := o.readPrivate(); err != nil {
		return err
	}
	o.GitConfig = cmp.Or(o.GitConfig, os.Getenv("GIT_CONFIG_GLOBAL"))
	return o.Check()
}

// UseGoSumdb uses the go command's checksum database in place of --sumdb. Call it before Resolve.
func (o *Options) UseGoSumdb() error {
	switch spec := godefaults.Sumdb(context.Background()); {
	case spec == "off":
		// Turn verification off only if the upstream also comes from the go command, so that a
		// stray variable cannot affect a server with its own --upstream. Verification also stays on
		// in offline mode, which contacts no database.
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
	o.PrivateFromGo = true
	o.Private, err = godefaults.Private(context.Background())
	return err
}

// ResolveCacheDir applies the default to CacheDir, or clears it if it is "off" or Node is set.
func (o *Options) ResolveCacheDir() {
	switch {
	case o.Node || o.CacheDir == "off":
		o.CacheDir = ""
	case o.CacheDir == "":
		o.CacheDir = cmp.Or(ServiceCacheDir(), UserCacheDir())
	}
}

// ServiceCacheDir returns the cache directory that systemd provides, or "".
func ServiceCacheDir() string {
	dir, _, _ := strings.Cut(os.Getenv("CACHE_DIRECTORY"), string(filepath.ListSeparator))
	return dir
}

// UserCacheDir returns the gateways' directory in the user's cache directory, or "". Its name
// differs from "ringmod", which is the default data directory of a node.
func UserCacheDir() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ringmod-gateway")
}

// RingSpec returns the placement settings.
func (o *Options) RingSpec() ring.Spec {
	spec := ring.DefaultSpec()
	spec.Replicas = o.Replicas
	return spec
}

// Entry returns this process's entry in the member table. addr is the address of its gRPC server.
func (o *Options) Entry(id, addr string) ring.Member {
	m := ring.Member{ID: id, Epoch: 1, State: ring.Active, Role: ring.Gateway, Region: o.Region, Zone: o.Zone, Weight: 1}
	if o.Node {
		m.Role, m.Weight, m.Addr = ring.Node, o.Weight, addr
		m = m.With(ring.WholeModules | ring.FixesCommits | ring.KeepsCreatedTokens)
		hasSource := o.Upstream != "off" || o.Archive != ""
		if hasSource || o.Fetch != ring.FetchNearest { // a node without a source has no use for coming first
			m = m.WithFetch(o.Fetch)
		}
		if !o.Bootstrap {
			m.State = ring.Joining // a state saved by an earlier run takes precedence
		}
	}
	return m
}
