package main

import (
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/ring"
)

// options are the settings of a process, by flag, environment variable or
// configuration file.
type options struct {
	daemon.Options

	logLevel, logFormat string
	config              string
	from                *settings.Origins // of those that the command line did not give
}

// bind offers the flags that a process of these parts has.
func (o *options) bind(flags *pflag.FlagSet) {
	flags.SortFlags = false
	o.bindAddrs(flags)
	o.bindMember(flags)
	o.bindRing(flags)
	if o.Node {
		o.bindNode(flags)
	}
	o.bindSources(flags)
	if o.Gateway {
		flags.Var(settings.Path(&o.TLSCert), "tls-cert", "certificate `file`: serve developers over HTTPS")
		flags.Var(settings.Path(&o.TLSKey), "tls-key", "key `file` of --tls-cert")
		flags.StringVar(&o.PublicURL, "public-url", "", "`URL` at which clients reach this gateway behind an ingress or proxy, such as https://tools.example.com/go")
		flags.Var(settings.Items(&o.VanityHosts), "vanity-host", "`host` in module paths, such as go.example.com, repeatable: what its name leads to this gateway asks for is answered in its place")
		flags.Var(settings.Path(&o.AuthFile), "auth-file", "`file` of tokens and what each may read, a line for each: 'name token patterns', such as 'ci 4f0c… *'")
		o.bindHooks(flags)
	}
	o.bindCommon(flags)
}

func (o *options) bindHooks(flags *pflag.FlagSet) {
	flags.Var(settings.Path(&o.HookSecretFile), "hook-secret-file", "`file` of secrets, one a line: listen to code hosts that tell of pushes (POST /-/hooks/push)")
}

func (o *options) bindAddrs(flags *pflag.FlagSet) {
	if o.Gateway {
		flags.StringVar(&o.HTTPAddr, "http-addr", "127.0.0.1:8080", "`address` of the GOPROXY protocol, /healthz, /readyz and the web page")
	}
	if o.Node {
		flags.StringVar(&o.GRPCAddr, "grpc-addr", "127.0.0.1:8082", "`address` of the node's gRPC services")
	}
	flags.StringVar(&o.AdminAddr, "admin-addr", "127.0.0.1:8081", "`address` of /metrics, /debug/pprof, /healthz and /readyz")
}

func (o *options) bindMember(flags *pflag.FlagSet) {
	flags.StringVar(&o.GossipAddr, "gossip-addr", "127.0.0.1:8083", "`address` of cluster membership, UDP and TCP")
	flags.StringVar(&o.AdvertiseAddr, "advertise-addr", "", "`IP` that other members reach this one at (default: the one it listens on)")
	flags.Var(settings.Words(&o.Join), "join", "`host:port` where a member gossips, repeatable; names are resolved anew at each attempt")
	if o.Gateway && !o.Node {
		flags.Var(settings.Words(&o.ViewFrom), "view-from", "`host:port` of a node's gRPC, repeatable: learn the members from there instead of by gossip, whatever --join says")
	}
	flags.StringVar(&o.NodeID, "node-id", "", "`name` of this member (default: that in its certificate; without one the host name, which a node keeps in its data folder)")
	flags.StringVar(&o.Region, "region", "default", "`region` of this process")
	flags.StringVar(&o.Zone, "zone", "", "`zone` of this process within its region")
	flags.Var(settings.Path(&o.GossipKeyFile), "gossip-key-file", "`file` of keys that encrypt gossip, the first one is used; see 'ringmod certs'")
	flags.Var(settings.Path(&o.PeerCert), "peer-cert", "certificate `file` of this member; see 'ringmod certs'")
	flags.Var(settings.Path(&o.PeerKey), "peer-key", "key `file` of --peer-cert")
	flags.Var(settings.Path(&o.PeerCA), "peer-ca", "`file` of the authorities that sign members' certificates")
	flags.BoolVar(&o.Insecure, "insecure", false, "listen beyond loopback without certificates or a gossip key: any process that reaches this one is believed")
}

// bindRing offers what must be the same at all members.
func (o *options) bindRing(flags *pflag.FlagSet) {
	flags.StringVar(&o.Cluster, "cluster", defaultCluster, "`name` of the cluster; members of another one are refused")
	flags.IntVar(&o.Replicas, "replicas", ring.DefaultSpec().Replicas, "`copies` in each region, 1 to 5, limited to the nodes present; the cluster keeps what most nodes say, whatever gateways say")
}

func (o *options) bindNode(flags *pflag.FlagSet) {
	flags.IntVar(&o.Weight, "weight", 1, "`share` of its region's objects relative to other nodes, 1 to 16")
	o.bindDurability(flags)
	flags.Var(settings.Path(&o.DataDir), "data-dir", "`folder` of the node's objects and index (default: ringmod in the user's cache folder)")
	o.bindArchive(flags)
	flags.StringVar(&o.DiskLimit, "disk-limit", daemon.DefaultDiskLimit, "`size` of --data-dir: bytes such as 20GiB, or a share of what others leave of its file system")
}

func (o *options) bindArchive(flags *pflag.FlagSet) {
	flags.StringVar(&o.Archive, "archive", "", "`URL` of a bucket or folder where all modules are kept for good, such as s3://bucket/prefix or file:///mnt/archive")
	flags.BoolVar(&o.ArchiveReadOnly, "archive-read-only", false, "read the archive but never write to it; disables publishing")
	flags.StringVar(&o.ArchiveEncryption, "archive-encryption", "", "server-side encryption `mode` for objects written to the archive bucket: sse-s3 or sse-kms (default: the bucket's setting)")
	flags.StringVar(&o.ArchiveKMSKeyID, "archive-kms-key-id", "", "`ID`, alias or ARN of the KMS key for --archive-encryption sse-kms (default: the store's managed key)")
}

func (o *options) bindDurability(flags *pflag.FlagSet) {
	flags.IntVar(&o.Durability, "durability", 1, "`nodes` of the region that must have a module before the download that has it fetched ends: 1, or 2 for an archive")
}

func (o *options) bindSources(flags *pflag.FlagSet) {
	what := "where modules come from"
	if !o.Node {
		what = "where public modules come from when no node can be reached"
	}
	flags.Var(settings.Lines(&o.Upstream), "upstream", what+", in GOPROXY `syntax` (default: what 'go env GOPROXY' says)")
	flags.Var(settings.Lines(&o.Private), "private", "`patterns` of private modules, as in GOPRIVATE (default: GOPRIVATE and GONOSUMDB of 'go env')")
	if o.Node {
		flags.Var(settings.Lines(&o.PrivateUpstream), "private-upstream", "where private modules come from, in GOPROXY `syntax`: a company's own proxy, which may hear of them (default: direct)")
		flags.Var(settings.Path(&o.Credentials), "credentials", "YAML `file`: which token, password or SSH key opens the repositories of which private modules")
		flags.Var(settings.Path(&o.GitConfig), "git-config", "`file` that configures git where it fetches modules: credential helpers, authorities (default: $GIT_CONFIG_GLOBAL)")
	}
	o.Sumdbs = []string{"sum.golang.org"}
	flags.Var(settings.Items(&o.Sumdbs), "sumdb", "checksum `database` in GOSUMDB syntax, repeatable; the first one verifies; 'off' for none; 'go env GOSUMDB' overrides the default")
	flags.BoolVar(&o.Offline, "offline", false, "never contact an upstream")
	flags.StringVar(&o.Contact, "contact", "", "`URL or mail address` in the User-Agent towards upstreams, for those who run them")
	o.Readahead = true
	flags.Var(settings.Switch(&o.Readahead), "readahead", "`on or off`: have module proxies asked ahead for what go commands are about to want")
	flags.Float64Var(&o.HostRate, "host-rate", polite.DefaultRate, "`requests` a second that the whole cluster sends to one upstream host; the same at all members")
	flags.IntVar(&o.HostRequests, "host-requests", polite.DefaultAtOnce, "`requests` at once that the whole cluster has at one upstream host; the same at all members")
}

func (o *options) bindCommon(flags *pflag.FlagSet) {
	flags.StringVar(&o.logLevel, "log-level", "info", "`level`: debug, info, warn or error")
	flags.StringVar(&o.logFormat, "log-format", "", "`format`: text or json (default: text on a terminal, else json)")
	flags.Var(settings.Path(&o.config), "config", "YAML `file` with any of these settings, keyed by flag name")
}
