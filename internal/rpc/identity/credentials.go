package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/reload"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// warnBefore is how long before its expiry a certificate causes a warning. The period is capped at
// a tenth of the certificate's lifetime.
const warnBefore = 30 * 24 * time.Hour

// Config names a process's certificate files.
type Config struct {
	Cert string // PEM file with this process's certificate, followed by any intermediates
	Key  string // PEM file with its private key
	CA   string // PEM file with the trusted CAs

	// Self is the identity that the certificate must have. Empty fields match anything.
	Self   Identity
	Logger *slog.Logger // optional
}

// Credentials holds a process's certificates and provides mTLS with them. Its methods are safe for
// concurrent use and may be called on a nil receiver.
type Credentials struct {
	cfg       Config
	log       *slog.Logger
	files     *reload.Files
	current   atomic.Pointer[material]
	rejectLog limiter // limits log lines about failed handshakes
	warned    string  // last expiry warning logged, to avoid repeating it; used only by Run
}

// material is the parsed content of the last valid set of files.
type material struct {
	cert      tls.Certificate // cert.Leaf is never nil
	roots     *x509.CertPool
	self      Identity
	expires   time.Time // earliest expiry among the leaf and its intermediates
	caExpires time.Time // expiry of the CA that the leaf chains to
}

// Open loads and validates the certificate files. Its errors name the file at fault.
func Open(cfg Config) (*Credentials, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Credentials{cfg: cfg, log: cfg.Logger}
	c.files = &reload.Files{
		Names: []string{cfg.Cert, cfg.Key, cfg.CA}, Apply: c.use,
		WrapError: func(_ int, err error) error { return fmt.Errorf("mTLS certificates: %w", err) },
	}
	return c, c.Reload()
}

// Self returns the identity in this process's certificate.
func (c *Credentials) Self() Identity {
	if c == nil {
		return Identity{}
	}
	return c.current.Load().self
}

// Expires returns when this process's certificate expires.
func (c *Credentials) Expires() time.Time {
	if c == nil {
		return time.Time{}
	}
	return c.current.Load().cert.Leaf.NotAfter
}

// Status returns the expiry times of the certificate in use and of the CA that it chains to.
func (c *Credentials) Status() []*ringmodv1.CertificateStatus {
	if c == nil {
		return nil
	}
	m := c.current.Load()
	return []*ringmodv1.CertificateStatus{
		{Use: "member", File: c.cfg.Cert, NotAfter: timestamppb.New(m.expires), NotBefore: timestamppb.New(m.cert.Leaf.NotBefore)},
		{Use: "authority", File: c.cfg.CA, NotAfter: timestamppb.New(m.caExpires)},
	}
}

// Run reloads the files every 5 s until ctx is done. It logs changes, errors and expiry warnings.
func (c *Credentials) Run(ctx context.Context) error {
	if c == nil {
		<-ctx.Done()
		return nil
	}
	c.warnExpiry(ctx)
	c.files.Watch(ctx, func(changed bool, err error) {
		if err != nil {
			c.log.ErrorContext(ctx, "failed to reload certificates, keeping the previous ones", "err", err)
		}
		if changed {
			m := c.current.Load()
			c.log.InfoContext(ctx, "certificates reloaded", "file", c.cfg.Cert, "identity", m.self.URI(),
				"expires", m.cert.Leaf.NotAfter)
		}
		c.warnExpiry(ctx)
	})
	return nil
}

// warnExpiry logs one warning shortly before the certificate expires, and one error afterward.
func (c *Credentials) warnExpiry(ctx context.Context) {
	leaf := c.current.Load().cert.Leaf
	lead := min(warnBefore, leaf.NotAfter.Sub(leaf.NotBefore)/10)
	left := time.Until(leaf.NotAfter)
	if left > lead {
		return
	}
	level, msg := slog.LevelWarn, "certificate expires soon; replace the file, which is reloaded automatically"
	if left <= 0 {
		level, msg = slog.LevelError, "certificate has expired; replace the file, which is reloaded automatically"
	}
	if warning := msg + formatTime(leaf.NotAfter); warning != c.warned {
		c.warned = warning
		c.log.Log(ctx, level, msg, "file", c.cfg.Cert, "expires", leaf.NotAfter) //nolint:sloglint // msg is one of two constants
	}
}

// Reload rereads the files immediately. On error, the previous certificates stay in use.
func (c *Credentials) Reload() error {
	if c == nil {
		return nil
	}
	_, err := c.files.Reload()
	return err
}

func (c *Credentials) use(files [][]byte) error {
	m, err := c.parse(files)
	if err == nil {
		c.current.Store(m)
	}
	return err
}

// parse parses the contents of the certificate, key and CA files, in that order, and validates the
// certificate with the same checks that peers will apply.
func (c *Credentials) parse(files [][]byte) (*material, error) {
	m := &material{}
	var err error
	if m.roots, err = parseCA(c.cfg.CA, files[2]); err != nil {
		return nil, err
	}
	if m.cert, err = pemfile.Pair(c.cfg.Cert, files[0], c.cfg.Key, files[1]); err != nil {
		return nil, err
	}
	chain := []*x509.Certificate{m.cert.Leaf}
	for _, der := range m.cert.Certificate[1:] {
		intermediate, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("certificate %s: %w", c.cfg.Cert, err)
		}
		chain = append(chain, intermediate)
	}
	if m.self, err = m.identify(chain, x509.ExtKeyUsageClientAuth); err == nil && m.self.Role != Operator {
		_, err = m.identify(chain, x509.ExtKeyUsageServerAuth)
	}
	if err == nil {
		err = m.self.matches(c.cfg.Self)
	}
	if err != nil {
		return nil, fmt.Errorf("certificate %s with CA %s: %w", c.cfg.Cert, c.cfg.CA, err)
	}
	m.setExpiry(chain)
	return m, nil
}

// setExpiry sets m.expires and m.caExpires from the certificate's path to a trusted CA. Of several
// such paths, the one that stays valid longest is used.
func (m *material) setExpiry(chain []*x509.Certificate) {
	paths, _ := m.verify(chain, x509.ExtKeyUsageClientAuth)
	last := time.Time{}
	for _, path := range paths {
		if end := earliestExpiry(path); end.After(last) {
			root := len(path) - 1
			last, m.expires, m.caExpires = end, earliestExpiry(path[:root]), path[root].NotAfter
		}
	}
}

func earliestExpiry(certs []*x509.Certificate) time.Time {
	return slices.MinFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

func parseCA(name string, b []byte) (*x509.CertPool, error) {
	found, err := pemfile.Certificates(name, b)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	for _, cert := range found {
		if !cert.IsCA {
			return nil, fmt.Errorf("%s: the certificate of %q is not a CA certificate", name, cert.Subject.CommonName)
		}
		roots.AddCert(cert)
	}
	return roots, nil
}

func (m *material) identify(chain []*x509.Certificate, usage x509.ExtKeyUsage) (Identity, error) {
	leaf := chain[0]
	id, err := Of(leaf)
	if err != nil {
		return Identity{}, err
	}
	if leaf.IsCA {
		return Identity{}, fmt.Errorf("the certificate of %s is a CA certificate", id)
	}
	if _, err := m.verify(chain, usage); err != nil {
		return Identity{}, explain(id, leaf, err)
	}
	return id, nil
}

func (m *material) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	options := x509.VerifyOptions{Roots: m.roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, intermediate := range chain[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	return chain[0].Verify(options)
}

// explain rewords a verification error for operators, with a fix where one is known.
func explain(id Identity, leaf *x509.Certificate, err error) error {
	now := time.Now()
	invalid, _ := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate of %s expired at %s (current time %s): issue a new one, or correct the clock",
			id, formatTime(leaf.NotAfter), formatTime(now))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate of %s is not valid before %s (current time %s): correct the clock",
			id, formatTime(leaf.NotBefore), formatTime(now))
	case invalid.Cert != nil && invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("the certificate of %s is not valid for both client and server authentication: issue one with both extended key usages", id)
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("the certificate of %s is not signed by a CA in --peer-ca (issuer %q)", id, leaf.Issuer)
	}
	return fmt.Errorf("the certificate of %s: %w", id, err)
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// matches returns an error if i differs from the non-empty fields of want.
func (i Identity) matches(want Identity) error {
	switch {
	case want.Cluster != "" && i.Cluster != want.Cluster:
		return fmt.Errorf("%s belongs to cluster %s, not %s", i, i.Cluster, want.Cluster)
	case want.Role != "" && i.Role != want.Role, want.ID != "" && i.ID != want.ID:
		return fmt.Errorf("issued to %s, not %s", i, want.describe())
	}
	return nil
}

// describe is like String, but allows an empty role or ID.
func (i Identity) describe() string {
	switch {
	case i.Role == "":
		return i.ID
	case i.ID == "":
		return "a " + string(i.Role)
	}
	return i.String()
}
