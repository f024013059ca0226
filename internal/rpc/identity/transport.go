package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/internal/rpc/goaway"
	"github.com/ringmod/ringmod/ring"
)

const rejectLogBurst = 10 // maximum log lines about rejected handshakes in 10 s; each host gets one per minute

// ErrRejected is wrapped by the error of a handshake in which this process refused the peer's certificate.
var ErrRejected = errors.New("peer rejected")

// Server returns server credentials that require a client certificate from the same cluster.
func (c *Credentials) Server() credentials.TransportCredentials {
	return c.transport(x509.ExtKeyUsageClientAuth, Identity{})
}

// Client returns credentials that accept only the member with the given ID and role as the server.
// An empty id matches any ID, and a zero role matches both nodes and gateways.
func (c *Credentials) Client(id string, role ring.Role) credentials.TransportCredentials {
	want := Identity{ID: id}
	if role != 0 {
		want.Role = Role(role.String())
	}
	return c.transport(x509.ExtKeyUsageServerAuth, want)
}

// transport returns TLS credentials that accept a peer only if its identity matches want and its
// certificate permits the given key usage. If c is nil, the credentials are insecure.
func (c *Credentials) transport(usage x509.ExtKeyUsage, want Identity) credentials.TransportCredentials {
	if c == nil {
		return insecure.NewCredentials()
	}
	verify := func(s tls.ConnectionState) error { return c.verify(s, usage, want) }
	during, after := verify, func(tls.ConnectionState) error { return nil }
	if usage == x509.ExtKeyUsageServerAuth && c.ClusterKey() != nil && c.Self().Role != Operator {
		// A member whose key or clock looks wrong completes the handshake before ClientHandshake refuses
		// the server, so that the server can name it. No data is sent in between.
		during, after = func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) > 0 && c.looksOutdatedBy(s.PeerCertificates[0]) {
				return nil
			}
			return verify(s)
		}, verify
	}
	return &transport{c: c, usage: usage, want: want, verifyDuring: during, verifyAfter: after, TransportCredentials: newTLS(c.ownCertificate, during)}
}

func (c *Credentials) ownCertificate() *tls.Certificate { return &c.current.Load().cert }

// newTLS returns credentials that present own. On a client, verify runs before own is called.
func newTLS(own func() *tls.Certificate, verify func(tls.ConnectionState) error) credentials.TransportCredentials {
	return credentials.NewTLS(&tls.Config{
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequireAnyClientCert, // VerifyConnection checks the certificate against the current CAs
		InsecureSkipVerify:     true,                     // VerifyConnection checks the identity instead of a host name
		SessionTicketsDisabled: true,
		// Use full-size records from the start: zips need throughput, not a fast first byte.
		DynamicRecordSizingDisabled: true,
		GetCertificate:              func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own(), nil },
		GetClientCertificate:        func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own(), nil },
		VerifyConnection:            verify,
	})
}

func (c *Credentials) verify(s tls.ConnectionState, usage x509.ExtKeyUsage, want Identity) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the peer presented no certificate")
	}
	m := c.current.Load()
	id, _, err := m.trust.verify(s.PeerCertificates, usage)
	if err == nil {
		want.Cluster = m.self.Cluster
		err = id.matches(want)
	} else {
		err = &untrustedError{err, s.PeerCertificates[0]}
	}
	if err == nil && usage == x509.ExtKeyUsageServerAuth && id.Role == Operator {
		err = fmt.Errorf("%s cannot be a member", id)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return nil
}

// transport wraps TLS credentials to attach the peer's identity to each connection.
type transport struct {
	credentials.TransportCredentials

	c            *Credentials
	want         Identity                        // an empty ID or role matches any
	verifyDuring func(tls.ConnectionState) error // must pass before a client presents its certificate
	verifyAfter  func(tls.ConnectionState) error // must pass before an outgoing connection is used
	usage        x509.ExtKeyUsage                // what the peer's certificate must permit
}

// authInfo makes the peer's identity available through a call's context.
type authInfo struct {
	credentials.TLSInfo

	id Identity
}

// Caller returns the identity of the client of an incoming call. It reports false if the connection
// does not use mTLS.
func Caller(ctx context.Context) (Identity, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Identity{}, false
	}
	info, ok := p.AuthInfo.(authInfo)
	return info.id, ok
}

// ServerHandshake runs the TLS handshake. It logs why a handshake fails, because TLS does not give
// the client the reason.
func (t *transport) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	own := t.c.fresh()
	conn, info, err := t.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		t.c.logRejected(raw, err)
		t.c.noteFailure(raw.RemoteAddr(), nil, false, err)
		return nil, nil, err
	}
	return t.accept(&connection{Conn: goaway.Server(conn), raw: raw, own: own.cert.Leaf}, info)
}

func (t *transport) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	own := t.c.fresh()
	var strangerErr error
	conn, info, err := newTLS(t.c.ownCertificate, func(s tls.ConnectionState) error {
		if !t.isStranger(s) {
			return t.verifyDuring(s)
		}
		raw.Close() // before TLS sends an alert, for which the stranger would report this process as locked out
		strangerErr = cmp.Or(t.c.verify(s, t.usage, t.want), ErrRejected)
		return strangerErr
	}).ClientHandshake(ctx, authority, raw)
	if strangerErr != nil {
		return nil, nil, strangerErr
	}
	if err == nil {
		tlsInfo, _ := info.(credentials.TLSInfo)
		if err = t.verifyAfter(tlsInfo.State); err != nil {
			raw.Close()
		}
	}
	if err != nil {
		t.c.noteFailure(raw.RemoteAddr(), nil, true, err)
		return nil, nil, err
	}
	return t.accept(&connection{Conn: goaway.Client(conn), raw: raw, own: own.cert.Leaf}, info)
}

// isStranger reports whether a server does not even claim to be the member that was dialed, as when
// another process has taken a failed node's address. That says nothing about the key of either side.
func (t *transport) isStranger(s tls.ConnectionState) bool {
	if t.want.ID == "" || len(s.PeerCertificates) == 0 {
		return false
	}
	claimed, err := Of(s.PeerCertificates[0])
	return err == nil && claimed.matches(Identity{Cluster: t.c.Self().Cluster, ID: t.want.ID}) != nil
}

func (t *transport) Clone() credentials.TransportCredentials {
	clone := *t
	clone.TransportCredentials = t.TransportCredentials.Clone()
	return &clone
}

// accept starts to track conn, and adds the peer's identity, which the handshake has verified, to info.
func (t *transport) accept(conn *connection, info credentials.AuthInfo) (net.Conn, credentials.AuthInfo, error) {
	tlsInfo, ok := info.(credentials.TLSInfo)
	if !ok || len(tlsInfo.State.PeerCertificates) == 0 {
		conn.raw.Close()
		return nil, nil, errors.New("the connection has no certificate")
	}
	id, err := Of(tlsInfo.State.PeerCertificates[0])
	if err != nil {
		conn.raw.Close()
		return nil, nil, err
	}
	conn.peer, conn.usage = tlsInfo.State.PeerCertificates, t.usage
	conn.onFirstRead = func(err error) { // with TLS 1.3, a client learns only then whether it was accepted
		if err == nil {
			t.c.rejections.remove(id)
		} else {
			t.c.noteFailure(conn.raw.RemoteAddr(), conn.peer[0], t.usage == x509.ExtKeyUsageServerAuth, err)
		}
	}
	t.c.conns.add(conn)
	return conn, authInfo{tlsInfo, id}, nil
}

// logRejected logs a failed handshake, subject to a rate limit. It ignores connections that were
// simply closed, as by a port scan or TCP health check.
func (c *Credentials) logRejected(conn net.Conn, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
		return
	}
	remote := conn.RemoteAddr().String()
	host, _, _ := net.SplitHostPort(remote)
	dropped, ok := c.rejectLog.Allow(host, rejectLogBurst, time.Minute)
	if dropped > 0 {
		c.log.Warn("log lines about rejected connections suppressed", "connections", dropped)
	}
	if !ok {
		return
	}
	if err = explainHandshake(err); c.automatic {
		err = fmt.Errorf("%w; %s", err, SharedKeysAdvice)
	}
	c.log.Warn("connection rejected", "remote", remote, "err", err)
}

// explainHandshake adds the likely cause to common TLS errors.
func explainHandshake(err error) error {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return fmt.Errorf("the peer does not use mTLS: %w", err)
	}
	if isAlert(err) {
		return fmt.Errorf("the peer rejected our certificate; see its log for the reason: %w", err)
	}
	return err
}
