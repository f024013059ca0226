// Package clusterkey creates, rotates and parses the key files that secure a cluster.
//
// A cluster has one key file per role. Each generation of the keys has a root CA, whose private key
// is discarded after it has signed one issuer per role. A file holds the root's certificate, the
// issuer of its role with the private key, and for nodes the gossip key. A process can therefore
// issue certificates for its own role without contacting anyone, and for no other role.
//
// A file has two generations during a rotation; see [Step]. When a cluster moves from certificate
// files to keys, generation 1 is external: it stands for those files and holds no keys itself.
package clusterkey

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	lifetime     = 10 * 365 * 24 * time.Hour
	backdate     = 24 * time.Hour // subtracted from NotBefore, to tolerate clock skew
	gossipKeyLen = 32
	seriesLen    = 16
)

// Role determines what the holder of a key may do.
type Role string

// Values of Role.
const (
	Node     Role = "node"
	Gateway  Role = "gateway"
	Operator Role = "operator"
)

// Roles returns all roles.
func Roles() []Role { return []Role{Node, Gateway, Operator} }

// Key is the content of one key file. It is not modified after it has been created.
type Key struct {
	Cluster string
	Role    Role
	// Series is random, and the same for all roles and generations that descend from one call of
	// New. It distinguishes clusters that have the same name.
	Series [seriesLen]byte
	// Generations holds the one or two trusted generations, oldest first.
	Generations []*Generation
	// Active is the generation with which the holder authenticates and encrypts gossip.
	Active *Generation
}

// Generation holds one role's part of a generation. In an external one, only Number is set.
type Generation struct {
	Number    int
	Root      *x509.Certificate
	Issuer    *x509.Certificate // signed by Root, and names the role
	Signer    crypto.Signer     // the private key of Issuer
	GossipKey []byte            // nil except for nodes
}

// External reports whether g stands for the certificate files that preceded the cluster's keys.
func (g *Generation) External() bool { return g.Root == nil }

// Newest returns the newest generation, which is never external.
func (k *Key) Newest() *Generation { return k.Generations[len(k.Generations)-1] }

// TrustsExternal reports whether the cluster is still moving from certificate files to keys.
func (k *Key) TrustsExternal() bool { return k.Generations[0].External() }

// GossipKeys returns the gossip keys of a node, starting with the one that encrypts. The keys in
// external take the place of an external generation.
func (k *Key) GossipKeys(external [][]byte) [][]byte {
	var active, others [][]byte
	for _, g := range k.Generations {
		keys := [][]byte{g.GossipKey}
		if g.External() {
			keys = external
		}
		if g == k.Active {
			active = keys
		} else {
			others = keys
		}
	}
	return slices.Concat(active, others)
}

// String describes k without revealing a secret.
func (k *Key) String() string {
	trusts := fmt.Sprint(k.Generations[0].Number)
	if len(k.Generations) > 1 {
		trusts += fmt.Sprintf(" and %d", k.Newest().Number)
	}
	return fmt.Sprintf("%s key of cluster %s; uses generation %d, trusts %s", k.Role, k.Cluster, k.Active.Number, trusts)
}

// Scope returns the cluster and the role for which issuer may sign certificates. The role is empty
// if issuer names none.
func Scope(issuer *x509.Certificate) (cluster string, role Role) {
	if len(issuer.URIs) != 1 {
		return "", ""
	}
	return issuer.URIs[0].Host, Role(strings.TrimPrefix(issuer.URIs[0].Path, "/"))
}

// generationName starts the common names of a generation's root and issuers.
const generationName = "ringmod generation %d"

// GenerationOf returns the generation that a certificate claims as its issuer, or 0.
func GenerationOf(leaf *x509.Certificate) (number int) {
	_, _ = fmt.Sscanf(leaf.Issuer.CommonName, generationName, &number)
	return number
}

// validity is the period in which a generation can be used.
type validity struct{ from, to time.Time }

func standardValidity() validity {
	now := time.Now()
	return validity{from: now.Add(-backdate), to: now.Add(lifetime)}
}

// newGeneration creates a root, and returns each role's part of the generation.
func newGeneration(cluster string, number int, valid validity) (map[Role]*Generation, error) {
	name := fmt.Sprintf(generationName, number)
	rootTemplate := caTemplate(name, &url.URL{Scheme: "spiffe", Host: cluster}, valid)
	rootTemplate.MaxPathLen = 1
	root, rootKey, err := NewCertificate(rootTemplate, nil, nil)
	if err != nil {
		return nil, err
	}
	parts := make(map[Role]*Generation)
	for _, role := range Roles() {
		g := &Generation{Number: number, Root: root}
		template := caTemplate(name+" "+string(role)+"s", &url.URL{Scheme: "spiffe", Host: cluster, Path: "/" + string(role)}, valid)
		template.MaxPathLenZero = true
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
		if role == Node { // only nodes accept connections and gossip
			template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
			g.GossipKey = make([]byte, gossipKeyLen)
			_, _ = rand.Read(g.GossipKey) // documented to never fail
		}
		if g.Issuer, g.Signer, err = NewCertificate(template, root, rootKey); err != nil {
			return nil, err
		}
		parts[role] = g
	}
	return parts, nil
}

func caTemplate(name string, uri *url.URL, valid validity) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: name, Organization: []string{uri.Host}},
		URIs:                  []*url.URL{uri},
		NotBefore:             valid.from,
		NotAfter:              valid.to,
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
}

// NewCertificate creates a private key and its certificate, which is self-signed if parent is nil.
func NewCertificate(template, parent *x509.Certificate, parentKey crypto.Signer) (*x509.Certificate, crypto.Signer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if parent == nil {
		parent, parentKey = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), parentKey)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return cert, key, err
}
