package identity

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/ring"
)

const (
	rejectLogBurst        = 10 // lines about refused handshakes at once
	rejectLogInterval     = 10 * time.Second
	rejectLogHostInterval = time.Minute // between two of them about one host
	rejectLogMaxHosts     = 256         // that are remembered
)

// Server returns what a server of a member needs: the client's certificate is
// required and has to be of our cluster.
func (c *Credentials) Server() credentials.TransportCredentials {
	return c.transport(x509.ExtKeyUsageClientAuth, Identity{})
}

// Client returns what a connection to the member id needs, which has to prove that
// it is that member. An empty id stands for any member of the role, for those whose
// address alone is known; the zero role for a node or a gateway.
func (c *Credentials) Client(id string, role ring.Role) credentials.TransportCredentials {
	want := Identity{ID: id}
	if role != 0 {
		want.Role = Role(role.String())
	}
	return c.transport(x509.ExtKeyUsageServerAuth, want)
}

// transport returns one side of a connection whose other end is used for usage.
func (c *Credentials) transport(usage x509.ExtKeyUsage, want Identity) credentials.TransportCredentials {
	if c == nil {
		return insecure.NewCredentials()
	}
	return &transport{c: c, TransportCredentials: credentials.NewTLS(&tls.Config{
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequireAnyClientCert, // VerifyConnection checks it, by the CA of now
		InsecureSkipVerify:     true,                     // of host names, likewise
		SessionTicketsDisabled: true,
		// Records of full size from the start: the first bytes of a zip are as many as the next.
		DynamicRecordSizingDisabled: true,
		GetCertificate:              func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &c.current.Load().cert, nil },
		GetClientCertificate:        func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current.Load().cert, nil },
		VerifyConnection:            func(s tls.ConnectionState) error { return c.verify(s, usage, want) },
	})}
}

// verify returns why the other end is refused.
func (c *Credentials) verify(s tls.ConnectionState, usage x509.ExtKeyUsage, want Identity) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the peer presented no certificate")
	}
	m := c.current.Load()
	id, err := m.identify(s.PeerCertificates, usage)
	if err == nil {
		want.Cluster = m.self.Cluster
		err = id.matches(want)
	}
	if err == nil && usage == x509.ExtKeyUsageServerAuth && id.Role == Operator {
		err = fmt.Errorf("%s cannot be a member", id)
	}
	if err != nil {
		return fmt.Errorf("peer rejected: %w", err)
	}
	return nil
}

// transport is TLS that identifies the other end.
type transport struct {
	credentials.TransportCredentials

	c *Credentials
}

// authInfo is what a call's context carries of the connection.
type authInfo struct {
	credentials.TLSInfo

	id Identity
}

// Caller returns the other end of the connection of a call: the client on a server, the
// server on a client (grpc.Peer). False: the cluster has no certificates.
func Caller(ctx context.Context) (Identity, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Identity{}, false
	}
	info, ok := p.AuthInfo.(authInfo)
	return info.id, ok
}

// ServerHandshake logs why a client was refused: the client learns only that it was.
func (t *transport) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := t.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		t.c.logRejected(raw, err)
		return nil, nil, err
	}
	return withIdentity(conn, info)
}

func (t *transport) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := t.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return withIdentity(conn, info)
}

func (t *transport) Clone() credentials.TransportCredentials {
	return &transport{TransportCredentials: t.TransportCredentials.Clone(), c: t.c}
}

// known adds the identity of the other end, which the handshake has verified.
func withIdentity(conn net.Conn, info credentials.AuthInfo) (net.Conn, credentials.AuthInfo, error) {
	tlsInfo, ok := info.(credentials.TLSInfo)
	if !ok || len(tlsInfo.State.PeerCertificates) == 0 {
		conn.Close()
		return nil, nil, errors.New("the connection has no certificate")
	}
	id, err := Of(tlsInfo.State.PeerCertificates[0])
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, authInfo{tlsInfo, id}, nil
}

// tellRefused logs a handshake that failed, but not a connection that only probed the port.
func (c *Credentials) logRejected(conn net.Conn, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
		return
	}
	remote := conn.RemoteAddr().String()
	dropped, ok := c.rejectLog.take(remote)
	if dropped > 0 {
		c.log.Warn("log lines about rejected connections suppressed", "connections", dropped)
	}
	if ok {
		c.log.Warn("connection rejected", "remote", remote, "err", explainHandshake(err))
	}
}

// blame says what TLS means.
func explainHandshake(err error) error {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return fmt.Errorf("the peer does not use mTLS: %w", err)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" { // an alert of TLS
		return fmt.Errorf("the peer rejected our certificate; see its log for the reason: %w", err)
	}
	return err
}

// limiter lets 10 lines in 10 s pass, and one a minute about each host.
type limiter struct {
	mu          sync.Mutex // guards what follows
	windowStart time.Time
	left        int
	dropped     int
	hosts       map[string]time.Time
}

// take says whether a line about addr may be written, and how many were not before it.
func (l *limiter) take(addr string) (dropped int, ok bool) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.windowStart.IsZero() || time.Since(l.windowStart) >= rejectLogInterval {
		l.windowStart, l.left = time.Now(), rejectLogBurst
		dropped, l.dropped = l.dropped, 0
	}
	if last, known := l.hosts[host]; known && time.Since(last) < rejectLogHostInterval {
		return dropped, false
	}
	if l.left == 0 {
		l.dropped++
		return dropped, false
	}
	if l.hosts == nil || len(l.hosts) >= rejectLogMaxHosts {
		l.hosts = make(map[string]time.Time)
	}
	l.hosts[host] = time.Now()
	l.left--
	return dropped, true
}
