package identity

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net/url"
	"time"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

const (
	caLifetime   = 10 * 365 * 24 * time.Hour
	certLifetime = 365 * 24 * time.Hour
	backdate     = 24 * time.Hour // subtracted from NotBefore, to tolerate clock skew
)

// CA issues certificates for clusters that have no PKI of their own.
type CA struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// NewCA creates a CA for a cluster. It uses ECDSA P-256 and is valid for 10 years.
func NewCA(cluster string) (*CA, error) {
	if err := checkCluster(cluster); err != nil {
		return nil, err
	}
	now := time.Now()
	cert, key, err := clusterkey.NewCertificate(&x509.Certificate{
		Subject:               pkix.Name{CommonName: "ringmod CA", Organization: []string{cluster}},
		URIs:                  []*url.URL{{Scheme: "spiffe", Host: cluster}},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}, nil, nil)
	if err != nil {
		return nil, err
	}
	return &CA{cert: cert, key: key}, nil
}

// ReadCA parses a CA from a PEM certificate and key, which may come from another tool. The file
// names are used only in errors.
func ReadCA(certName string, cert []byte, keyName string, key []byte) (*CA, error) {
	pair, err := pemfile.Pair(certName, cert, keyName, key)
	if err != nil {
		return nil, err
	}
	signer, ok := pair.PrivateKey.(crypto.Signer)
	switch {
	case !ok:
		return nil, fmt.Errorf("%s: the key cannot sign", keyName)
	case !pair.Leaf.IsCA:
		return nil, fmt.Errorf("%s: the certificate of %q is not a CA certificate", certName, pair.Leaf.Subject.CommonName)
	case time.Now().After(pair.Leaf.NotAfter):
		return nil, fmt.Errorf("%s: the CA expired at %s", certName, formatTime(pair.Leaf.NotAfter))
	}
	return &CA{cert: pair.Leaf, key: signer}, nil
}

// Cluster returns the cluster that the CA's certificate names, or "".
func (ca *CA) Cluster() string {
	if len(ca.cert.URIs) != 1 || ca.cert.URIs[0].Scheme != "spiffe" {
		return ""
	}
	return ca.cert.URIs[0].Host
}

// Expires returns when the CA expires. All certificates that it issued become invalid then too.
func (ca *CA) Expires() time.Time { return ca.cert.NotAfter }

// PEM returns the CA's certificate and key in the form that ReadCA accepts.
func (ca *CA) PEM() (cert, key []byte, err error) { return encodePair(ca.cert.Raw, ca.key) }

// Issue creates a key and a certificate for both client and server authentication. It is valid for
// a year, or until the CA expires if that is sooner.
func (ca *CA) Issue(id Identity) (cert, key []byte, err error) {
	now := time.Now()
	end := now.Add(certLifetime)
	if end.After(ca.cert.NotAfter) {
		end = ca.cert.NotAfter
	}
	leaf, signer, err := ca.certify(id, now.Add(-backdate), end)
	if err != nil {
		return nil, nil, err
	}
	return encodePair(leaf.Raw, signer)
}

func (ca *CA) certify(id Identity, from, to time.Time) (*x509.Certificate, crypto.Signer, error) {
	if err := id.Check(); err != nil {
		return nil, nil, err
	}
	uri, err := url.Parse(id.URI())
	if err != nil {
		return nil, nil, err
	}
	return clusterkey.NewCertificate(&x509.Certificate{
		Subject:               pkix.Name{CommonName: id.String(), Organization: []string{id.Cluster}},
		URIs:                  []*url.URL{uri},
		NotBefore:             from,
		NotAfter:              to,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}, ca.cert, ca.key)
}

func encodePair(der []byte, signer crypto.Signer) (cert, key []byte, err error) {
	pkcs8, err := x509.MarshalPKCS8PrivateKey(signer)
	if err != nil {
		return nil, nil, err
	}
	cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return cert, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), nil
}
