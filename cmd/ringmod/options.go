package main

import (
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/sys/systemd"
	"github.com/ringmod/ringmod/ring"
)

// options holds the settings of a server process.
type options struct {
	config.Options

	logLevel, logFormat string
	config              string
	origins             *settings.Origins // sources of the settings that were not on the command line
	service             *systemd.Service
}

// Resolve applies the defaults, including the gateway's --cache-dir, and validates the settings.
func (o *options) Resolve() error {
	o.ResolveCacheDir()
	o.EagerVulnDB = o.VulnDB != ""
	return o.Options.Resolve()
}

func (o *options) bind(flags *pflag.FlagSet) {
	flags.SortFlags = false
	o.bindAddrs(flags)
	o.bindMember(flags)
	o.bindRing(flags)
	if o.Node {
		o.bindNode(flags)
	} else {
		flags.Var(settings.Path(&o.CacheDir), "cache-dir", "`directory` for a disposable copy of the known nodes, purges, private patterns, vulnerability database and --disk-cache, or 'off' (default: $CACHE_DIRECTORY, or else ringmod-gateway in the user's cache directory)")
		o.bindDiskCache(flags)
	}
	o.bindSources(flags)
	if o.Gateway {
		flags.Var(settings.Path(&o.TLSCert), "tls-cert", "TLS certificate `file` for serving clients over HTTPS")
		flags.Var(settings.Path(&o.TLSKey), "tls-key", "private key `file` for --tls-cert")
		flags.StringVar(&o.PublicURL, "public-url", "", "external `URL` of this gateway behind an ingress or reverse proxy, such as https://tools.example.com/go")
		flags.Var(settings.Words(&o.TrustedProxies), "trusted-proxies", "IP `addresses` or CIDR prefixes of the reverse proxies whose X-Forwarded-For header identifies the client, such as 10.0.0.5,10.1.0.0/16 (repeatable)")
		flags.Var(settings.Items(&o.VanityHosts), "vanity-host", "vanity import `host` whose go-get requests this gateway serves, such as go.example.com (repeatable)")
		flags.Var(settings.Path(&o.AuthFile), "auth-file", "token `file` that enables client authentication, with one 'name token patterns' entry per line; also configures OIDC and company sign-in; 'cluster' requires the file of the shared settings")
		flags.StringVar(&o.ZipMemory, "zip-memory", "", "`size` of the memory for frequently requested zips, such as 512MiB or 25%, or 'off' (default: an eighth of the container's or machine's memory, at most 1GiB)")
		o.bindRules(flags)
		flags.BoolVar(&o.OwnSettings, "own-settings", false, "declare that this gateway's --auth-file and --rules, or their absence, are meant to differ from those of the other gateways")
		o.bindHooks(flags)
		o.bindWebUI(flags)
	}
	o.bindCommon(flags)
}

func (o *options) bindDiskCache(flags *pflag.FlagSet) {
	flags.StringVar(&o.DiskCache, "disk-cache", "off", "`size` of a gateway's disk cache for the files that it serves, such as 50GiB or 80% of the free space")
	flags.BoolVar(&o.DiskCacheEphemeral, "disk-cache-ephemeral", false, "declare that --cache-dir is discarded when the gateway stops, as in a container, so that purges do not wait for it")
}

func (o *options) bindRules(flags *pflag.FlagSet) {
	flags.Var(settings.Path(&o.RulesFile), "rules", "YAML `file` of rules that deny module versions by name, age, vulnerability or license; reloaded on change; 'cluster' requires the file of the shared settings")
}

func (o *options) bindHooks(flags *pflag.FlagSet) {
	flags.Var(settings.Path(&o.HookSecretFile), "hook-secret-file", "`file` of webhook secrets, one per line; enables push webhooks at POST /-/hooks/push")
}

func (o *options) bindWebUI(flags *pflag.FlagSet) {
	o.WebUI = true
	flags.Var(settings.Switch(&o.WebUI), "web-ui", "serve the web UI; `mode` is on, or off for only the setup page")
}

func (o *options) bindAddrs(flags *pflag.FlagSet) {
	if o.Gateway {
		flags.StringVar(&o.HTTPAddr, "http-addr", "127.0.0.1:8080", "listen `address` for the GOPROXY protocol, /healthz, /readyz and the web UI")
	}
	if o.Node {
		flags.StringVar(&o.GRPCAddr, "grpc-addr", "127.0.0.1:8082", "listen `address` for gRPC requests from members and operators; with a cluster key, the default is :8082")
	}
	flags.StringVar(&o.AdminAddr, "admin-addr", "127.0.0.1:8081", "listen `address` for /metrics, /debug/pprof, /healthz and /readyz")
}

func (o *options) bindMember(flags *pflag.FlagSet) {
	flags.StringVar(&o.GossipAddr, "gossip-addr", "127.0.0.1:8083", "listen `address` for membership gossip (UDP and TCP); with a cluster key, the default is :8083")
	flags.StringVar(&o.AdvertiseAddr, "advertise-addr", "", "`IP` address that other members use to reach this one, or its interface or subnet, such as eth1 or 10.0.0.0/24 (default: the listen address, or with a cluster key the address of the route to --join)")
	flags.Var(settings.Words(&o.Join), "join", "gossip `host:port` of a cluster member, or with a cluster key just the host of a node; DNS names are resolved on every attempt (repeatable)")
	if o.Gateway && !o.Node {
		flags.Var(settings.Words(&o.ViewFrom), "view-from", "gRPC `host:port` of a node to get the membership from instead of gossip; overrides --join (repeatable)")
	}
	flags.StringVar(&o.NodeID, "node-id", "", "unique `name` of this member (default: the name in its certificate, or else the host name, which a node saves in --data-dir)")
	flags.StringVar(&o.Region, "region", "default", "`name` of the region this member is in")
	flags.StringVar(&o.Zone, "zone", "", "`name` of the availability zone within the region")
	flags.Var(settings.Path(&o.ClusterKeyFile), "cluster-key-file", "key `file` from 'ringmod init' (node.key or gateway.key), which enables mTLS and gossip encryption")
	flags.Var(settings.Path(&o.GossipKeyFile), "gossip-key-file", "`file` of gossip encryption keys, the first of which encrypts; see 'ringmod certs'")
	flags.Var(settings.Path(&o.PeerCert), "peer-cert", "mTLS certificate `file` of this member, instead of a cluster key; see 'ringmod certs'")
	flags.Var(settings.Path(&o.PeerKey), "peer-key", "private key `file` for --peer-cert")
	flags.Var(settings.Path(&o.PeerCA), "peer-ca", "CA certificate `file` for verifying members and operators")
	flags.BoolVar(&o.Insecure, "insecure", false, "use no automatic keys, and allow non-loopback addresses without mTLS or a gossip key; anyone who reaches the ports is an operator")
}

func (o *options) bindRing(flags *pflag.FlagSet) {
	flags.StringVar(&o.Cluster, "cluster", defaultCluster, "cluster `name`; members of other clusters are rejected; with a cluster key, the default is the key's")
	flags.IntVar(&o.Replicas, "replicas", ring.DefaultSpec().Replicas, "replication factor per region, 1 to 5, capped at the number of nodes; the cluster uses the value of most nodes, until 'ringmod replicas' overrides it")
}

func (o *options) bindNode(flags *pflag.FlagSet) {
	flags.IntVar(&o.Weight, "weight", 1, "this node's share of the region's data relative to other nodes, 1 to 16")
	flags.Var(fetchFlag{&o.Fetch}, "fetch", "this region's fetch `mode`: nearest (it fetches its own misses, and regions help each other after a failure), shared (one region fetches each file for all), local (like nearest, but it fetches for no other region) or remote (other regions fetch for it)")
	flags.StringVar(&o.Copy, "copy", "used", "which `versions` this region stores: used (those that its clients download) or all (those of every region)")
	flags.StringVar(&o.CopyRate, "copy-rate", config.DefaultCopyRate, "maximum `size` per second that this node pulls from other regions for --copy all; at least 1MiB")
	o.bindDurability(flags)
	flags.Var(settings.Path(&o.DataDir), "data-dir", "`directory` for cached files and the index (default: ringmod in the user's cache directory)")
	o.bindArchive(flags)
	flags.StringVar(&o.DiskLimit, "disk-limit", config.DefaultDiskLimit, "maximum `size` of --data-dir, such as 20GiB, or a percentage of the space not used by other files")
}

func (o *options) bindArchive(flags *pflag.FlagSet) {
	flags.StringVar(&o.Archive, "archive", "", "`URL` of a bucket or directory that stores all modules permanently: s3://bucket/prefix, azblob://container/prefix, gs://bucket/prefix or file:///mnt/archive")
	flags.BoolVar(&o.ArchiveReadOnly, "archive-read-only", false, "read the archive but never write to it; disables publishing")
	flags.StringVar(&o.ArchiveEncryption, "archive-encryption", "", "server-side encryption `mode` for objects written to the archive bucket: sse-s3 or sse-kms (default: the bucket's setting)")
	flags.StringVar(&o.ArchiveKMSKeyID, "archive-kms-key-id", "", "`ID`, alias or ARN of the KMS key for --archive-encryption sse-kms (default: the store's managed key)")
}

func (o *options) bindDurability(flags *pflag.FlagSet) {
	flags.IntVar(&o.Durability, "durability", 1, "number of nodes in the region that must store a newly fetched file before its download completes, 1 or 2")
}

func (o *options) bindSources(flags *pflag.FlagSet) {
	usage := "`list` of upstreams to fetch modules from"
	if !o.Node {
		usage = "`list` of upstreams to fetch public modules from when no node is reachable"
	}
	flags.Var(settings.Lines(&o.Upstream), "upstream", usage+", in GOPROXY syntax (default: 'go env GOPROXY')")
	flags.StringVar(&o.UpstreamAuth, "upstream-auth", "", "`command` that prints credentials for HTTPS upstreams, in GOAUTH syntax; the GOAUTH variable is ignored")
	flags.Var(settings.Lines(&o.Private), "private", "private module `patterns`, in GOPRIVATE syntax (default: GOPRIVATE and GONOSUMDB from 'go env')")
	if o.Node {
		flags.Var(settings.Lines(&o.PrivateUpstream), "private-upstream", "`list` of upstreams for private modules, in GOPROXY syntax; these upstreams see private module paths (default: direct)")
		flags.Var(settings.Path(&o.Credentials), "credentials", "YAML `file` that maps private modules to repository tokens, passwords or SSH keys")
		flags.Var(settings.Path(&o.GitConfig), "git-config", "git configuration `file` for direct fetches, such as credential helpers and CAs (default: $GIT_CONFIG_GLOBAL)")
		flags.Var(settings.Lines(&o.VulnDB), "vulndb", "comma-separated `list` of vulnerability database sources: URLs, 'module', file:// directories or zips of OSV records, or 'off' (default: the official service if the upstream is the public mirror, then 'module')")
	}
	o.Sumdbs = []string{"sum.golang.org"}
	flags.Var(settings.Items(&o.Sumdbs), "sumdb", "checksum `database` in GOSUMDB syntax, or 'off' (repeatable); the first verifies modules; 'go env GOSUMDB' overrides the default")
	flags.BoolVar(&o.Offline, "offline", false, "never contact an upstream")
	flags.StringVar(&o.Contact, "contact", "", "URL or email `address` to include in the User-Agent header of upstream requests")
	o.Readahead = true
	flags.Var(settings.Switch(&o.Readahead), "readahead", "prefetch the files and version lists that clients are likely to request next; `mode` is on or off")
	flags.Float64Var(&o.HostRate, "host-rate", hostlimit.DefaultRate, "cluster-wide limit on requests per second to each upstream host; with --fetch nearest, each region has the default for itself; code hosts get at most 20 without --host-limits; set the same value on all members")
	flags.IntVar(&o.HostRequests, "host-requests", 0, "cluster-wide limit on concurrent requests to each upstream host; only --host-limits raises that of a code host; set the same value on all members (default: 48, for each region with --fetch nearest, but at least 16 per node)")
	flags.Var(settings.Words(&o.HostLimits), "host-limits", "cluster-wide `limits` of single proxies or code hosts, such as git.example.com=32 for concurrent requests and git.example.com=50/s for the rate (repeatable); set the same value on all members")
}

func (o *options) bindCommon(flags *pflag.FlagSet) {
	flags.StringVar(&o.logLevel, "log-level", "info", "log `level`: debug, info, warn or error")
	flags.StringVar(&o.logFormat, "log-format", "", "log `format`: text or json (default: text on a terminal, otherwise json)")
	flags.Var(settings.Path(&o.config), "config", "YAML configuration `file`, with flag names as keys")
}
