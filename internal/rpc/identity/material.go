package identity

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

// Errors about a cluster key that is intact, but cannot be used.
var (
	ErrWrongRole  = errors.New("wrong role")
	ErrForeignKey = errors.New("belongs to another cluster")
	ErrKeyTime    = errors.New("is not valid at this time")
	ErrNeedsCerts = errors.New("is for a cluster that is moving from certificates, and still needs --peer-cert, --peer-key and --peer-ca: " +
		"keep them until 'ringmod rotate' has finished the move")
	ErrExtraCerts = errors.New("is for a new cluster, and cannot be combined with --peer-cert: " +
		"remove the --peer-* settings, or move a running cluster with keys from 'ringmod init --from-certs'")
)

// material is what a process presents and trusts. It is immutable once Credentials has stored it.
type material struct {
	self  Identity
	cert  tls.Certificate     // cert.Leaf is never nil
	path  []*x509.Certificate // from cert.Leaf to its root
	trust *trust
	key   *clusterkey.Key // nil without a cluster key
}

func (m *material) selfIssued() bool { return m.key != nil && !m.key.Active.External() }

// needsRenewal reports whether m has a self-issued certificate and the time is not in the middle
// third of its validity period. A clock that was set back by a little causes no renewal.
func (m *material) needsRenewal() bool {
	if !m.selfIssued() {
		return false
	}
	lifetime, age := m.cert.Leaf.NotAfter.Sub(m.cert.Leaf.NotBefore), time.Since(m.cert.Leaf.NotBefore)
	return age < lifetime/4 || age >= lifetime/3*2
}

// issue gives m a new certificate from the active generation of its key.
func (m *material) issue(lifetime time.Duration) error {
	g, from := m.key.Active, time.Now().Add(-lifetime/3)
	leaf, signer, err := (&CA{cert: g.Issuer, key: g.Signer}).certify(m.self, from, from.Add(lifetime))
	if err != nil {
		return err
	}
	m.cert = tls.Certificate{Certificate: [][]byte{leaf.Raw, g.Issuer.Raw}, PrivateKey: signer, Leaf: leaf}
	m.path = []*x509.Certificate{leaf, g.Issuer, g.Root}
	return nil
}

// loadCertificate parses the contents of the certificate, key and CA files, in that order, and adds
// the CAs to t. It validates the certificate with the same checks that peers will apply.
func (cfg *Config) loadCertificate(files [][]byte, t *trust) (*material, error) {
	err := t.addCAs(cfg.CA, files[2])
	if err != nil {
		return nil, err
	}
	m := &material{trust: t}
	if m.cert, err = pemfile.Pair(cfg.Cert, files[0], cfg.Key, files[1]); err != nil {
		return nil, err
	}
	chain := []*x509.Certificate{m.cert.Leaf}
	for _, der := range m.cert.Certificate[1:] {
		intermediate, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("certificate %s: %w", cfg.Cert, err)
		}
		chain = append(chain, intermediate)
	}
	if m.self, m.path, err = t.verify(chain, x509.ExtKeyUsageClientAuth); err == nil && m.self.Role != Operator {
		_, _, err = t.verify(chain, x509.ExtKeyUsageServerAuth)
	}
	if err == nil {
		err = m.self.matches(cfg.Self)
	}
	if err != nil {
		return nil, fmt.Errorf("certificate %s with CA %s: %w", cfg.Cert, cfg.CA, err)
	}
	return m, nil
}

// loadKey parses a cluster key. certFiles is empty or as for loadCertificate, with nil for a missing
// file. previous is the material in use, or nil at startup.
func (cfg *Config) loadKey(text []byte, certFiles [][]byte, previous *material) (*material, error) {
	key, err := clusterkey.Parse(cfg.KeyFile, text)
	if err == nil {
		err = cmp.Or(cfg.checkKey(key, previous), cfg.checkRetired(key, previous))
	}
	if err != nil {
		return nil, err
	}
	t := &trust{key: key}
	for _, g := range key.Generations {
		if !g.External() {
			t.add(g.Root)
		}
	}
	if key.Active.External() {
		return cfg.loadExternal(key, certFiles, t)
	}
	if key.TrustsExternal() && len(certFiles) > 0 && certFiles[2] != nil {
		if err := t.addCAs(cfg.CA, certFiles[2]); err != nil {
			return nil, err
		}
	}
	m := &material{self: Identity{key.Cluster, key.Role, cfg.Self.ID}, trust: t, key: key}
	if previous != nil {
		m.self.ID = previous.self.ID
	} else if m.self.ID == "" && cfg.DefaultID != nil {
		if m.self.ID, err = cfg.DefaultID(); err != nil {
			return nil, err
		}
	}
	return m, m.issue(cfg.Lifetime)
}

// loadExternal loads the certificate files that key still uses.
func (cfg *Config) loadExternal(key *clusterkey.Key, certFiles [][]byte, t *trust) (*material, error) {
	if len(certFiles) == 0 {
		return nil, fmt.Errorf("%s %w", cfg.KeyFile, ErrNeedsCerts)
	}
	for i, name := range []string{cfg.Cert, cfg.Key, cfg.CA} {
		if certFiles[i] == nil {
			return nil, fmt.Errorf("%s does not exist, but %s %w", name, cfg.KeyFile, ErrNeedsCerts)
		}
	}
	m, err := cfg.loadCertificate(certFiles, t)
	if err != nil {
		return nil, err
	}
	if m.self.Cluster != key.Cluster {
		return nil, fmt.Errorf("%s %w than %s: create the keys with 'ringmod init --from-certs --cluster %s'", cfg.KeyFile, ErrForeignKey, cfg.Cert, m.self.Cluster)
	}
	m.key = key
	return m, nil
}

// checkKey returns an error if this process cannot use key.
func (cfg *Config) checkKey(key *clusterkey.Key, previous *material) error {
	name, now, root := cfg.KeyFile, time.Now(), key.Active.Root
	switch {
	case cfg.Self.Role != "" && key.Role != cfg.Self.Role:
		return fmt.Errorf("%s has the %w: it is the %s key, and this process needs %s.key", name, ErrWrongRole, key.Role, cfg.Self.Role)
	case cfg.Self.Cluster != "" && key.Cluster != cfg.Self.Cluster:
		return fmt.Errorf("%s %w: it is for %s, but --cluster is %s", name, ErrForeignKey, key.Cluster, cfg.Self.Cluster)
	case previous != nil && key.Series != previous.key.Series:
		return fmt.Errorf("%s %w than the key in use: restore the file, or restart the process to switch to it", name, ErrForeignKey)
	case cfg.Cert != "" && key.Newest().Number == 1: // in a cluster that has moved, generation 1 was external
		return fmt.Errorf("%s %w", name, ErrExtraCerts)
	case key.Active.External():
		return nil
	case now.Before(root.NotBefore):
		return fmt.Errorf("%s %w: it starts at %s, and this machine's clock says %s: correct the clock", name, ErrKeyTime, formatTime(root.NotBefore), formatTime(now))
	case now.After(root.NotAfter):
		return fmt.Errorf("%s %w: it expired at %s, and this machine's clock says %s: correct the clock, or create new keys with 'ringmod init'",
			name, ErrKeyTime, formatTime(root.NotAfter), formatTime(now))
	}
	return nil
}
