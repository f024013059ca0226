package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

// SharedKeysAdvice is the fix for members that have different automatic keys, or of which only some have any.
const SharedKeysAdvice = "members of different accounts, or beside release 0.9.0, all need --insecure or keys from 'ringmod init'"

// Errors of a Negotiator's handshake.
var (
	ErrNoAutomaticKey = errors.New("the server has automatic keys that this process lacks")
	errNeedsKey       = errors.New("the server requires a cluster key or a certificate")
)

// OpenAutomatic returns credentials that issue their certificates for id with one of the automatic keys. log may be nil.
func OpenAutomatic(key *clusterkey.Key, id string, log *slog.Logger) (*Credentials, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	m := &material{self: Identity{key.Cluster, key.Role, id}, trust: &trust{key: key}, key: key}
	m.trust.add(key.Active.Root)
	if err := m.issue(DefaultLifetime); err != nil {
		return nil, err
	}
	c := &Credentials{cfg: Config{Lifetime: DefaultLifetime, Logger: log}, log: log, files: &reload.Files{}, automatic: true}
	c.current.Store(m)
	return c, nil
}

// Negotiator is the transport credentials of a command that has no configured keys. On a loopback address, it
// uses the automatic keys that match the server's certificate. It uses plaintext on other addresses, and if
// the server does not speak TLS. Members must not use it: whoever took a node's port would be trusted.
type Negotiator struct {
	credentials.TransportCredentials // plaintext

	candidates []*Credentials
	dial       func(ctx context.Context, network, addr string) (net.Conn, error)
	chosen     atomic.Pointer[Credentials]
}

// NewNegotiator returns a Negotiator for results of OpenAutomatic. It calls dial to replace a connection
// on which TLS has failed.
func NewNegotiator(candidates []*Credentials, dial func(ctx context.Context, network, addr string) (net.Conn, error)) *Negotiator {
	return &Negotiator{TransportCredentials: insecure.NewCredentials(), candidates: candidates, dial: dial}
}

// Chosen returns the credentials of the latest connection, or nil if that was plaintext.
func (n *Negotiator) Chosen() *Credentials { return n.chosen.Load() }

// Clone implements credentials.TransportCredentials.
func (n *Negotiator) Clone() credentials.TransportCredentials { return n }

// ClientHandshake implements credentials.TransportCredentials.
func (n *Negotiator) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if remote, ok := raw.RemoteAddr().(*net.TCPAddr); ok && remote.IP.IsLoopback() {
		conn, info, err := n.tryTLS(ctx, authority, raw)
		if !errors.Is(err, errNoTLS) {
			return conn, info, err
		}
		if raw, err = n.dial(ctx, "tcp", remote.String()); err != nil {
			return nil, nil, err
		}
	}
	n.chosen.Store(nil)
	return n.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

var errNoTLS = errors.New("the server does not use TLS")

// tryTLS closes raw if it fails. A plaintext gRPC server makes it fail immediately, because it sends its settings first.
func (n *Negotiator) tryTLS(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	var chosen *Credentials
	sawCertificate := false
	verify := func(s tls.ConnectionState) (err error) {
		sawCertificate = true
		if chosen, err = n.choose(s); err != nil {
			raw.Close() // without an alert, which the server would report as a member that is locked out
		}
		return err
	}
	conn, info, err := newTLS(func() *tls.Certificate { return &chosen.fresh().cert }, verify).ClientHandshake(ctx, authority, raw)
	if err == nil {
		n.chosen.Store(chosen)
		return conn, info, nil
	}
	raw.Close()
	if !sawCertificate && ctx.Err() == nil {
		err = errNoTLS
	}
	return nil, nil, err
}

func (n *Negotiator) choose(s tls.ConnectionState) (*Credentials, error) {
	i := slices.IndexFunc(n.candidates, func(c *Credentials) bool { return c.verify(s, x509.ExtKeyUsageServerAuth, Identity{}) == nil })
	if i >= 0 {
		return n.candidates[i], nil
	}
	if id, _ := Of(s.PeerCertificates[0]); id.Cluster == clusterkey.AutomaticCluster {
		return nil, ErrNoAutomaticKey
	}
	return nil, errNeedsKey
}
