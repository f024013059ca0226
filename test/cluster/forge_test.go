package cluster

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// issuer signs any certificate, as the holder of a key file can.
type issuer struct {
	t     *testing.T
	cert  *x509.Certificate
	key   crypto.Signer
	chain [][]byte // sent after each certificate that it signs
}

func (d keyDir) issuer(t *testing.T, role identity.Role) issuer {
	t.Helper()
	key, err := clusterkey.Read(d.file(role))
	if err != nil {
		t.Fatal(err)
	}
	return issuer{t, key.Active.Issuer, key.Active.Signer, [][]byte{key.Active.Issuer.Raw}}
}

func (i issuer) sign(template *x509.Certificate) tls.Certificate {
	i.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		i.t.Fatal(err)
	}
	template.NotBefore, template.NotAfter, template.BasicConstraintsValid = time.Now().Add(-time.Hour), time.Now().Add(time.Hour), true
	der, err := x509.CreateCertificate(rand.Reader, template, i.cert, key.Public(), i.key)
	if err != nil {
		i.t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		i.t.Fatal(err)
	}
	return tls.Certificate{Certificate: append([][]byte{der}, i.chain...), PrivateKey: key, Leaf: leaf}
}

// leaf returns a client and server certificate that claims the ID in each of the roles.
func (i issuer) leaf(id string, roles ...identity.Role) tls.Certificate {
	i.t.Helper()
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: id}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	for _, role := range roles {
		template.URIs = append(template.URIs, &url.URL{Scheme: "spiffe", Host: keyedCluster, Path: fmt.Sprintf("/%s/%s", role, id)})
	}
	return i.sign(template)
}

// imitate returns a subordinate CA with the names of another issuer.
func (i issuer) imitate(other issuer) issuer {
	i.t.Helper()
	ca := i.sign(&x509.Certificate{RawSubject: other.cert.RawSubject, URIs: other.cert.URIs, IsCA: true, KeyUsage: x509.KeyUsageCertSign})
	signer, _ := ca.PrivateKey.(crypto.Signer)
	return issuer{i.t, ca.Leaf, signer, ca.Certificate}
}

// behind returns an issuer that sends another's certificate, which is public, ahead of its own.
func (i issuer) behind(other issuer) issuer {
	i.chain = append([][]byte{other.cert.Raw}, i.chain...)
	return i
}

// forgeries returns certificates that claim a role without that role's key, by description.
func forgeries(t *testing.T, keys, foreign keyDir, id string, claimed identity.Role) map[string]tls.Certificate {
	t.Helper()
	genuine, stranger := keys.issuer(t, claimed), foreign.issuer(t, claimed)
	all := map[string]tls.Certificate{
		"a foreign key": stranger.leaf(id, claimed),
		"a foreign key behind the genuine issuer": stranger.behind(genuine).leaf(id, claimed),
		"a CA below the genuine issuer":           genuine.imitate(genuine).leaf(id, claimed),
	}
	for _, role := range allRoles() {
		if own := keys.issuer(t, role); role != claimed {
			all[fmt.Sprintf("the %s key", role)] = own.leaf(id, claimed)
			all[fmt.Sprintf("the %s key with both roles", role)] = own.leaf(id, role, claimed)
			all[fmt.Sprintf("the %s key behind the genuine issuer", role)] = own.behind(genuine).leaf(id, claimed)
			all[fmt.Sprintf("a CA below the %s key", role)] = own.imitate(genuine).leaf(id, claimed)
		}
	}
	return all
}

// dialWith returns a connection that presents cert whatever the server requests, and trusts any server.
func dialWith(t *testing.T, addr string, cert tls.Certificate) *grpc.ClientConn {
	t.Helper()
	return dial(t, addr, credentials.NewTLS(&tls.Config{
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
	}))
}

func dial(t *testing.T, addr string, creds credentials.TransportCredentials) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}
