// Package identity authenticates members and operators with mutual TLS and authorizes their calls.
//
// # Names
//
// A process is identified by the single URI in its certificate's subject alternative names:
//
//	spiffe://<cluster>/node/<id>
//	spiffe://<cluster>/gateway/<id>
//	spiffe://<cluster>/operator/<name>
//
// IDs and names have 1 to 64 letters, digits, '.', '_' and '-'. Cluster names have 1 to 63 of
// them, with no empty label between dots. Host names and IP addresses in certificates are
// ignored. A process that is both node and gateway has the role node.
//
// # Credentials
//
// A process either reads its certificate from files, or issues one to itself with a cluster key
// (see package clusterkey) and renews it in memory. While a cluster moves from files to keys, it
// has both, and the key decides which it presents. Automatic keys (see package autokey) work like a
// cluster key, but are never reloaded or reported.
//
// # Verification
//
// Both sides require TLS 1.3 and a certificate that chains to a trusted root, is currently valid,
// permits its use as client or server, and belongs to the same cluster. A certificate from a
// cluster key must have the role of that key. A client also checks that the server is the member
// that it dialed, because anyone with the gossip key can forge addresses. An operator is never a
// server.
//
// # Reloading
//
// The files are reloaded every 5 s. Invalid or mismatched files leave the previous ones in use.
// When its certificate changes, a process drains the connections that it opened with the previous
// one. It closes a connection as soon as the peer's certificate would no longer be accepted.
//
// # Authorization
//
// The table in authorize.go lists the roles that may call each method. Unlisted methods are
// denied. A nil *Credentials disables encryption and authorization.
//
// A member remembers which generations of the cluster key it has retired, and refuses them even after a restart.
package identity

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/ring"
)

// Role determines which methods the holder of a certificate may call.
type Role = clusterkey.Role

// Values of Role.
const (
	Node     = clusterkey.Node
	Gateway  = clusterkey.Gateway
	Operator = clusterkey.Operator // a person using the CLI
)

const (
	scheme        = "spiffe://"
	maxClusterLen = 63
)

// Identity names a member or an operator.
type Identity struct {
	Cluster string
	Role    Role
	ID      string // member ID or operator name
}

// URI returns the SPIFFE URI that represents i in a certificate.
func (i Identity) URI() string { return scheme + i.Cluster + "/" + string(i.Role) + "/" + i.ID }

// String returns the role and ID for messages, such as "node n1".
func (i Identity) String() string { return string(i.Role) + " " + i.ID }

// Check returns an error if the cluster name, role or ID is invalid.
func (i Identity) Check() error {
	if err := checkCluster(i.Cluster); err != nil {
		return err
	}
	switch i.Role {
	case Node, Gateway, Operator:
	default:
		return fmt.Errorf("role %q must be node, gateway or operator", i.Role)
	}
	return ring.CheckName("id of "+string(i.Role), i.ID, 1, ring.MaxIDLen)
}

// checkCluster returns an error unless the cluster name can be the host part of a SPIFFE URI.
func checkCluster(name string) error {
	if err := ring.CheckName("cluster", name, 1, maxClusterLen); err != nil {
		return err
	}
	for part := range strings.SplitSeq(name, ".") {
		if part == "" {
			return fmt.Errorf("cluster %q must not start or end with a dot, or contain consecutive dots", name)
		}
	}
	return nil
}

// Parse is the inverse of Identity.URI. It rejects any other form.
func Parse(uri string) (Identity, error) {
	rest, ok := strings.CutPrefix(uri, scheme)
	parts := strings.Split(rest, "/")
	if !ok || len(parts) != 3 {
		return Identity{}, fmt.Errorf("%.200q is not of the form spiffe://CLUSTER/ROLE/ID", uri)
	}
	i := Identity{parts[0], Role(parts[1]), parts[2]}
	if err := i.Check(); err != nil {
		return Identity{}, fmt.Errorf("%.200q: %w", uri, err)
	}
	return i, nil
}

// Of returns the identity in cert. It does not verify the certificate.
func Of(cert *x509.Certificate) (Identity, error) {
	switch len(cert.URIs) {
	case 0:
		return Identity{}, errors.New("no URI such as spiffe://CLUSTER/node/ID in the subject alternative names")
	case 1:
		return Parse(cert.URIs[0].String())
	}
	return Identity{}, fmt.Errorf("%d URIs in the subject alternative names, want exactly one", len(cert.URIs))
}

// CheckFiles reports whether all three file names are set. It fails if only some of them are.
func CheckFiles(cert, key, ca string) (given bool, err error) {
	if given = cert != ""; given != (key != "") || given != (ca != "") {
		return false, errors.New("--peer-cert, --peer-key and --peer-ca must be set together")
	}
	return given, nil
}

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
