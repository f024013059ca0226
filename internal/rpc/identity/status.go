package identity

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// These periods are how long before its expiry a certificate or cluster key causes a warning in
	// the log. They are capped at a tenth of the lifetime.
	certificateWarning = 30 * 24 * time.Hour
	keyWarning         = 365 * 24 * time.Hour

	maxAuthorities = 6 // limits the size of reports if the CA file is a large bundle
)

// Fingerprint returns the short ID by which reports identify a certificate or a gossip key.
func Fingerprint(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:4])
}

// Expires returns when this process's certificate expires.
func (c *Credentials) Expires() time.Time {
	return c.current.Load().cert.Leaf.NotAfter
}

// ReloadError returns why the files on disk are not in use, or "" if they are.
func (c *Credentials) ReloadError() string {
	if c == nil {
		return ""
	}
	return c.files.Failure()
}

// Status describes the certificate in use, the root that it chains to, and the other trusted roots
// from newest to oldest. Automatic keys need no attention, so it returns nil for them.
func (c *Credentials) Status() []*ringmodv1.CertificateStatus {
	if c == nil || c.automatic {
		return nil
	}
	m := c.fresh()
	leaf, ownRoot := m.cert.Leaf, m.path[len(m.path)-1]
	own := &ringmodv1.CertificateStatus{
		Use: "member", File: c.cfg.Cert, NotBefore: timestamppb.New(leaf.NotBefore), NotAfter: timestamppb.New(expiry(m.path[:len(m.path)-1])),
	}
	if m.selfIssued() {
		own.File, own.NotAfter = c.cfg.KeyFile, timestamppb.New(leaf.NotAfter)
	}
	if m.key != nil {
		own.Generation = uint32(m.key.Active.Number)
	}
	others := slices.DeleteFunc(slices.Clone(m.trust.roots), ownRoot.Equal)
	slices.SortStableFunc(others, func(a, b *x509.Certificate) int { return b.NotBefore.Compare(a.NotBefore) })
	all := []*ringmodv1.CertificateStatus{own}
	for _, root := range append([]*x509.Certificate{ownRoot}, others[:min(len(others), maxAuthorities-1)]...) {
		s := &ringmodv1.CertificateStatus{
			Use: "authority", File: c.cfg.CA, Id: Fingerprint(root.Raw), InUse: root == ownRoot,
			NotBefore: timestamppb.New(root.NotBefore), NotAfter: timestamppb.New(root.NotAfter),
		}
		if g := m.trust.generation(root); g != nil {
			s.File, s.Generation = c.cfg.KeyFile, uint32(g.Number)
		} else if m.key != nil {
			// The lifetime keeps a short-lived CA from being reported as a cluster key in its last year.
			s.Generation, s.NotBefore = uint32(m.key.Generations[0].Number), timestamppb.New(root.NotBefore)
		}
		all = append(all, s)
	}
	return all
}

// warnExpiry logs one warning shortly before the certificate or the cluster key expires, and one
// error afterward.
func (c *Credentials) warnExpiry(ctx context.Context) {
	m := c.current.Load()
	cert, lead, file := m.cert.Leaf, certificateWarning, c.cfg.Cert
	what, fix := "certificate", "replace the file, which is reloaded automatically"
	if m.selfIssued() {
		cert, lead, file = m.key.Active.Root, keyWarning, c.cfg.KeyFile
		what, fix = "cluster key", "replace it with 'ringmod rotate'"
	}
	left := time.Until(cert.NotAfter)
	if left > min(lead, cert.NotAfter.Sub(cert.NotBefore)/10) {
		return
	}
	level, msg := slog.LevelWarn, what+" expires soon; "+fix
	if left <= 0 {
		level, msg = slog.LevelError, what+" has expired; "+fix
	}
	if warning := msg + formatTime(cert.NotAfter); warning != c.warned {
		c.warned = warning
		c.log.Log(ctx, level, msg, "file", file, "expires", cert.NotAfter) //nolint:sloglint // msg has four possible values
	}
}
