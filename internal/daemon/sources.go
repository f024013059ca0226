package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
)

// checkSources finds mistakes in --upstream and --sumdb before anything is
// opened.
func (o *Options) checkSources() error {
	for _, file := range []*string{&o.Credentials, &o.GitConfig} {
		if whole, err := filepath.Abs(*file); *file != "" && err == nil {
			*file = whole
		}
	}
	if _, err := o.openCredentials(slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if _, err := upstream.New(upstream.Config{List: o.Upstream}); err != nil {
		return settings.Usagef("--upstream: %w", err)
	}
	if _, err := upstream.New(upstream.Config{PrivateList: o.PrivateUpstream}); err != nil {
		return settings.Usagef("--private-upstream: %w", err)
	}
	if o.PrivateUpstream != "" && !o.hasPrivate() {
		return settings.Usagef("--private-upstream requires --private, which lists the private modules")
	}
	if _, err := archive.Open(archive.Config{URL: o.Archive}); o.Archive != "" && err != nil {
		return settings.Usagef("--archive: %w", err)
	}
	if err := o.checkPoliteness(); err != nil {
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
			return settings.Usagef("--sumdb: %w", err) // which does not repeat an address: it may hold a password
		}
	}
	return nil
}

// checkPoliteness finds mistakes in what upstream hosts are told and given.
func (o *Options) checkPoliteness() error {
	switch {
	case !(o.HostRate > 0) || o.HostRate > 1e6:
		return settings.Usagef("--host-rate must be above 0, not %g: use --offline to disable upstream requests", o.HostRate)
	case o.HostRequests < 1 || o.HostRequests > 10_000:
		return settings.Usagef("--host-requests must be from 1 to 10000, not %d", o.HostRequests)
	case len(o.Contact) > 256 || strings.ContainsFunc(o.Contact, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("()<>\\\"", r) }):
		return settings.Usagef("--contact must be a URL or email address in printable ASCII without spaces, brackets or quotes, not %q", o.Contact)
	}
	return nil
}

func (b *base) upstreamClient(openDirect func() (*direct.Direct, error)) (*upstream.Client, error) {
	warnOfNetrc(b.log)
	secure, err := trust(b.log)
	if err != nil {
		return nil, err
	}
	cfg := upstream.Config{
		TLS: secure, Private: b.Private, PrivateList: b.PrivateUpstream, Netrc: netrcFile(), Contact: b.Contact, Version: Version(), Via: b.via,
		Hosts: b.hosts, PerHost: b.HostRequests, Observer: b.nodeMetrics.UpstreamRequest, Logger: b.log,
	}
	if err := b.chooseUpstream(&cfg); err != nil {
		return nil, err
	}
	b.Sumdbs = slices.Clone(b.Sumdbs) // which the members of 'ringmod dev' share
	for i, spec := range b.Sumdbs {
		key, url, _ := strings.Cut(spec, " ")
		if _, dropped := b.dropSelf(url); len(dropped) > 0 { // GOSUMDB names this gateway
			b.Sumdbs[i] = key
		}
	}
	if openDirect != nil {
		if cfg.Direct, err = openDirect(); err != nil {
			return nil, err
		}
	}
	client, err := upstream.New(cfg)
	if err != nil {
		return nil, settings.Usagef("--upstream: %w", err)
	}
	b.tasks = append(b.tasks, client.Run)
	b.hosts.UseRobots(client.Robots)
	return client, nil
}

// openDirect sets up fetching from version control, in a subdirectory of the data directory.
func (n *NodeRole) openDirect() (*direct.Direct, error) {
	dir, err := filepath.Abs(filepath.Join(n.DataDir, "direct"))
	if err != nil {
		return nil, err
	}
	opens, err := n.openCredentials(n.log)
	if err != nil {
		return nil, err
	}
	d := direct.New(direct.Config{
		Dir: dir, Env: direct.Environ(), Private: n.Private, Netrc: netrcFile(), Credentials: opens, Hosts: n.hosts,
		Agent: upstream.UserAgent(Version(), n.Contact), CAFile: cmp.Or(os.Getenv("GIT_SSL_CAINFO"), os.Getenv("SSL_CERT_FILE")), Via: n.via, Logger: n.log,
		Moved: func(ctx context.Context, root, before, now string) { n.audits.Leads(ctx, root, before, now) }, Others: n.otherConns,
	})
	n.finder = d
	return d, nil
}

// otherConns returns connections to the other nodes that are up.
func (n *NodeRole) otherConns() (others []grpc.ClientConnInterface) {
	for _, id := range n.otherNodes(true) {
		if conn, err := n.conns.Conn(id); err == nil {
			others = append(others, conn)
		}
	}
	return others
}

func (o *Options) openCredentials(log *slog.Logger) (*credentials.Credentials, error) {
	c, err := credentials.Open(credentials.Config{File: o.Credentials, GitConfig: o.GitConfig, Private: o.Private, Logger: log})
	if err != nil {
		return nil, settings.Usagef("--credentials, --git-config: %w", err)
	}
	return c, nil
}

// databases opens the checksum databases of --sumdb, which are reached by way of
// the other nodes where these may know more.
func (n *NodeRole) databases(outside Upstream, others *peer.Peers, files *node.ChecksumFiles) ([]*sumdb.DB, error) {
	var dbs []*sumdb.DB
	for _, spec := range n.specs() {
		db, err := sumdb.New(sumdb.Config{
			Spec: spec, Remote: others.Copies(n.withArchive(remoteDatabase{outside, spec})), Members: others.Lookups(), Storage: files, Heads: files,
			Refused: func(why string) { n.nodeMetrics.SumdbRefused(spec.Name, why) }, Brought: upstream.HasProofs, Logger: n.log,
			Advanced: func(size int64) { n.ages.keeper.Observe(spec.Key, size) },
		})
		if err != nil {
			return nil, settings.Usagef("--sumdb: %w", err)
		}
		n.nodeMetrics.SumdbServed(spec.Name, sumdb.Forked, sumdb.Altered, sumdb.Older)
		dbs = append(dbs, db)
		n.tasks = append(n.tasks, db.Run)
	}
	return dbs, nil
}

// specs returns the checksum databases of --sumdb, which checkSources has seen.
func (o *Options) specs() []sumdb.Spec {
	var specs []sumdb.Spec
	for _, s := range o.Sumdbs {
		if spec, err := sumdb.ParseSpec(s); err == nil {
			specs = append(specs, spec)
		}
	}
	return specs
}

// remoteDatabase reaches a checksum database as the go command does.
type remoteDatabase struct {
	outside Upstream
	spec    sumdb.Spec
}

func (r remoteDatabase) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	resp, err := r.fetch(ctx, t)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func (r remoteDatabase) fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	if r.spec.Direct {
		return r.outside.FetchSumdbFrom(ctx, t, r.spec.URL)
	}
	return r.outside.FetchSumdb(ctx, t, r.spec.URL)
}

// netrcFile returns the file that the go command reads, too: NETRC, or the one in
// the home folder (go/auth/netrc.go). It may be missing.
func netrcFile() string {
	if file := os.Getenv("NETRC"); file != "" {
		if whole, err := filepath.Abs(file); err == nil {
			return whole
		}
		return file
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	file := netrc.InHome(home)
	if _, err := os.Stat(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "" // a home that is not ours
	}
	return file
}

// warnOfNetrc logs a NETRC that names no file. It may appear later.
func warnOfNetrc(log *slog.Logger) {
	file := os.Getenv("NETRC")
	if file == "" {
		return
	}
	if _, err := os.Stat(file); err != nil {
		log.Warn("cannot read the NETRC file, sending no credentials to upstreams", "path", file, "err", err)
	}
}

// trust returns the TLS configuration for upstreams: the authorities of the machine and those
// of SSL_CERT_FILE. Go reads that by itself, but says nothing when the file is missing, and
// overlooks certificates in files that editors have saved in their own way.
func trust(log *slog.Logger) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	name := os.Getenv("SSL_CERT_FILE")
	if name == "" {
		return cfg, nil
	}
	data, err := textfile.PEM.ReadFile(name)
	if err != nil {
		return nil, settings.Usagef("cannot read the CA certificates in SSL_CERT_FILE: %w", err)
	}
	if cfg.RootCAs, err = x509.SystemCertPool(); err != nil {
		cfg.RootCAs = x509.NewCertPool()
	}
	certs, err := pemfile.Certificates(name, data)
	for _, cert := range certs {
		cfg.RootCAs.AddCert(cert)
	}
	if err != nil && !cfg.RootCAs.AppendCertsFromPEM(data) { // which leaves out what is bad
		log.Warn("SSL_CERT_FILE contains no usable CA certificate", "path", name, "err", err)
	}
	return cfg, nil
}
