package identity

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

// trust holds the roots that a process accepts. It is immutable once it is in use.
type trust struct {
	roots []*x509.Certificate
	pool  *x509.CertPool
	key   *clusterkey.Key // nil without a cluster key
}

func (t *trust) add(root *x509.Certificate) {
	if t.pool == nil {
		t.pool = x509.NewCertPool()
	}
	if !slices.ContainsFunc(t.roots, root.Equal) {
		t.roots = append(t.roots, root)
		t.pool.AddCert(root)
	}
}

// addCAs adds the certificates of a CA file.
func (t *trust) addCAs(name string, text []byte) error {
	found, err := pemfile.Certificates(name, text)
	for _, cert := range found {
		if !cert.IsCA {
			return fmt.Errorf("%s: the certificate of %q is not a CA certificate", name, cert.Subject.CommonName)
		}
		t.add(cert)
	}
	return err
}

// generation returns the generation of the cluster key that has the given root, or nil for a CA
// from a file.
func (t *trust) generation(root *x509.Certificate) *clusterkey.Generation {
	if t.key == nil {
		return nil
	}
	for _, g := range t.key.Generations {
		if root.Equal(g.Root) {
			return g
		}
	}
	return nil
}

// verify checks a certificate chain, and returns its identity and its path to a trusted root. Of
// several paths, it returns the one that stays valid longest.
func (t *trust) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) (Identity, []*x509.Certificate, error) {
	leaf := chain[0]
	id, err := Of(leaf)
	if err != nil {
		return Identity{}, nil, err
	}
	if leaf.IsCA {
		return Identity{}, nil, fmt.Errorf("the certificate of %s is a CA certificate: check that --peer-cert and --peer-ca are not swapped", id)
	}
	options := x509.VerifyOptions{Roots: t.pool, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, intermediate := range chain[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	paths, err := leaf.Verify(options)
	if err != nil {
		return Identity{}, nil, t.explain(id, leaf, err)
	}
	if paths = slices.DeleteFunc(paths, func(path []*x509.Certificate) bool { return !t.permits(path, id) }); len(paths) == 0 {
		return Identity{}, nil, fmt.Errorf("the certificate of %s has the %w for the key that issued it", id, ErrWrongRole)
	}
	return id, slices.MaxFunc(paths, func(a, b []*x509.Certificate) int { return expiry(a).Compare(expiry(b)) }), nil
}

// permits reports whether the issuer in a verified path may certify id. The holder of a cluster key
// can sign anything, so only this check confines it to its role.
func (t *trust) permits(path []*x509.Certificate, id Identity) bool {
	if t.generation(path[len(path)-1]) == nil {
		return true
	}
	if len(path) != 3 {
		return false
	}
	cluster, role := clusterkey.Scope(path[1])
	return cluster == id.Cluster && role == id.Role
}

// expiry returns when the first of certs expires.
func expiry(certs []*x509.Certificate) time.Time {
	return slices.MinFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// explain rewords a verification error for operators, with a fix where one is known.
func (t *trust) explain(id Identity, leaf *x509.Certificate, err error) error {
	now, onlyKeys := time.Now(), t.key != nil && !t.key.TrustsExternal()
	invalid, _ := errors.AsType[x509.CertificateInvalidError](err)
	_, unknown := errors.AsType[x509.UnknownAuthorityError](err)
	switch {
	case onlyKeys && (now.After(leaf.NotAfter) || now.Before(leaf.NotBefore)):
		return fmt.Errorf("the certificate of %s is valid from %s to %s, but this machine's clock says %s: correct the clock here or there",
			id, formatTime(leaf.NotBefore), formatTime(leaf.NotAfter), formatTime(now))
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate of %s expired at %s (current time %s): issue a new one, or correct the clock",
			id, formatTime(leaf.NotAfter), formatTime(now))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate of %s is not valid before %s (current time %s): correct the clock",
			id, formatTime(leaf.NotBefore), formatTime(now))
	case onlyKeys && invalid.Cert != nil && invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("the certificate of %s has the %w: only a node key can accept connections", id, ErrWrongRole)
	case invalid.Cert != nil && invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("the certificate of %s is not valid for both client and server authentication: issue one with both extended key usages", id)
	case unknown && t.key != nil && t.key.Cluster == clusterkey.AutomaticCluster:
		return fmt.Errorf("%s does not have the automatic keys of this process: %s", id, SharedKeysAdvice)
	case unknown && id.Cluster == clusterkey.AutomaticCluster:
		return fmt.Errorf("%s has automatic keys: give it a key from the same 'ringmod init', or run the command without keys and with --profile off", id)
	case unknown && t.key != nil:
		return fmt.Errorf("the certificate of %s (issuer %q) does not match this machine's key (%s): "+
			"one of them is outdated or belongs to another cluster; copy the current key files from the same 'ringmod init' directory", id, leaf.Issuer.CommonName, t.key)
	case unknown:
		return fmt.Errorf("the certificate of %s is not signed by a CA in --peer-ca (issuer %q)", id, leaf.Issuer)
	}
	return fmt.Errorf("the certificate of %s: %w", id, err)
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
