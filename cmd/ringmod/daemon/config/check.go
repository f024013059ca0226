package config

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/gateway/forwarded"
	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/sys/localaddr"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
)

// Check validates the options. It also normalizes some of them and parses DiskLimit, HostLimits, TrustedProxies and VulnDB.
func (o *Options) Check() error {
	checks := []func() error{
		o.checkSecurity, o.checkAdvertise, o.checkSeeds, o.checkSources, o.checkArchive, o.ParseVulnDB, o.checkPlacement, o.checkZipMemory,
		o.checkTrustedProxies,
		o.checkHostLimits,
	}
	o.resolveSharedFiles()
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	_, cacheErr := o.DiskCacheLimit()
	_, err := o.CopyBytesPerSecond()
	if err := cmp.Or(cacheErr, err); err != nil {
		return err
	}
	if o.Limit, err = store.ParseLimit(cmp.Or(o.DiskLimit, DefaultDiskLimit)); err != nil {
		return settings.Usagef("--disk-limit %q: %w", o.DiskLimit, err)
	}
	return nil
}

// checkArchive validates the archive's settings. It relies on checkSources to validate the URL.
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

// checkSecurity requires mTLS and gossip encryption on addresses that other machines can reach,
// unless --insecure is set.
func (o *Options) checkSecurity() error {
	hasCerts, err := identity.CheckFiles(o.PeerCert, o.PeerKey, o.PeerCA)
	if err != nil {
		return settings.Usagef("%w", err)
	}
	if o.Insecure || o.ClusterKeyFile != "" {
		return nil
	}
	if o.Node && !hasCerts && !IsLoopback(o.GRPCAddr) {
		return settings.Usagef("--grpc-addr %s is reachable from other machines: enable mTLS with --cluster-key-file (see 'ringmod init') "+
			"or --peer-cert, --peer-key and --peer-ca, use a loopback address, or set --insecure", o.GRPCAddr)
	}
	if o.Gossips() && o.GossipKeyFile == "" && !IsLoopback(o.GossipAddr) {
		return settings.Usagef("--gossip-addr %s is reachable from other machines: encrypt gossip with --cluster-key-file (see 'ringmod init') "+
			"or --gossip-key-file, use a loopback address, or set --insecure", o.GossipAddr)
	}
	return nil
}

// Gossips reports whether the process takes part in gossip.
func (o *Options) Gossips() bool { return len(o.ViewFrom) == 0 }

// IsLoopback reports whether only this machine can reach addr. It returns true for a malformed
// address, so that the error is reported when listening.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err != nil || host == "localhost" || ip != nil && ip.IsLoopback()
}

func (o *Options) checkAdvertise() error {
	if _, ok := localaddr.ParseScope(o.AdvertiseAddr); ok {
		return nil
	}
	if o.AdvertiseAddr != "" {
		ip, err := netip.ParseAddr(o.AdvertiseAddr)
		if err != nil || ip.IsUnspecified() || ip.IsMulticast() {
			return settings.Usagef("--advertise-addr %q must be an IP address, without brackets or a port, at which other members can reach this machine, "+
				"or its interface or subnet, such as eth1 or 10.0.0.0/24", o.AdvertiseAddr)
		}
		return nil
	}
	if o.ClusterKeyFile != "" { // see findAdvertiseAddr
		return nil
	}
	for _, l := range []struct {
		used       bool
		flag, addr string
	}{{o.Node, "grpc-addr", o.GRPCAddr}, {o.Gossips(), "gossip-addr", o.GossipAddr}} {
		host, _, err := net.SplitHostPort(l.addr)
		ip := net.ParseIP(host)
		if l.used && err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
			return settings.Usagef("--%s %s listens on all addresses: set --advertise-addr to the IP address that other members should use", l.flag, l.addr)
		}
	}
	return nil
}

// AdvertiseIP returns --advertise-addr, or the zero Addr if it is not an IP address.
func (o *Options) AdvertiseIP() netip.Addr {
	ip, _ := netip.ParseAddr(o.AdvertiseAddr)
	return ip
}

func (o *Options) checkSeeds() error {
	for _, s := range []struct {
		flag, port string
		seeds      []string
	}{{"join", settings.GossipPort, o.Join}, {"view-from", settings.GRPCPort, o.ViewFrom}} {
		for _, seed := range s.seeds {
			host, port, err := net.SplitHostPort(seed)
			if number, portErr := strconv.ParseUint(port, 10, 16); err != nil || host == "" || portErr != nil || number == 0 {
				return settings.Usagef("--%s %q must be host:port, such as n1.example.com:%s", s.flag, seed, s.port)
			}
		}
	}
	if len(o.ViewFrom) > 0 {
		o.Join = nil // --join is meant for nodes, which may share the gateway's config file
	}
	return nil
}

func (o *Options) checkPlacement() error {
	if err := o.RingSpec().Validate(); err != nil {
		return settings.Usagef("--replicas: %w", err)
	}
	if o.Durability > 2 || o.Durability < 1 && o.Node {
		return settings.Usagef("--durability must be 1 or 2, not %d", o.Durability)
	}
	if o.Durability > o.Replicas {
		return settings.Usagef("--durability %d requires --replicas %d or more, not %d", o.Durability, o.Durability, o.Replicas)
	}
	if err := o.Entry("this", "127.0.0.1:1").Check(); err != nil {
		return settings.Usagef("--region, --zone, --weight: %w", err)
	}
	return nil
}

// checkSources validates the upstream, credential, archive and checksum database settings. It also
// makes file paths absolute, and clears Sumdbs if it is "off".
func (o *Options) checkSources() error {
	for _, file := range []*string{&o.Credentials, &o.GitConfig} {
		if abs, err := filepath.Abs(*file); *file != "" && err == nil {
			*file = abs
		}
	}
	if _, err := o.OpenCredentials(slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if _, err := upstream.New(upstream.Config{List: o.Upstream}); err != nil {
		return settings.Usagef("--upstream: %w", err)
	}
	if _, err := upstream.New(upstream.Config{PrivateList: o.PrivateUpstream}); err != nil {
		return settings.Usagef("--private-upstream: %w", err)
	}
	if _, err := upstream.New(upstream.Config{GOAUTH: o.UpstreamAuth}); err != nil {
		return settings.Usagef("--upstream-auth: %w", err)
	}
	if o.PrivateUpstream != "" && !o.HasPrivate() {
		return settings.Usagef("--private-upstream requires --private, which lists the private modules")
	}
	if _, err := archive.Open(archive.Config{URL: o.Archive}); o.Archive != "" && err != nil {
		return settings.Usagef("--archive: %w", err)
	}
	if err := o.checkHostSettings(); err != nil {
		return err
	}
	if slices.ContainsFunc(o.Sumdbs, func(s string) bool { return strings.EqualFold(s, "off") }) {
		if len(o.Sumdbs) > 1 {
			return settings.Usagef("--sumdb off cannot be combined with other databases")
		}
		o.Sumdbs = nil
	}
	for _, s := range o.Sumdbs {
		if _, err := sumdb.ParseSpec(s); err != nil {
			return settings.Usagef("--sumdb: %w", err) // omits the URL, which may contain a password
		}
	}
	return nil
}

// ParseVulnDB sets VulnSources from VulnDB.
func (o *Options) ParseVulnDB() (err error) {
	if o.VulnSources, err = vulnfeed.Parse(o.VulnDB); err != nil {
		return settings.Usagef("--vulndb: %w", err)
	}
	return nil
}

func (o *Options) checkTrustedProxies() (err error) {
	if o.Trusted, err = forwarded.Parse(o.TrustedProxies); err != nil {
		return settings.Usagef("--trusted-proxies: %w", err)
	}
	return nil
}
