package identity

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/ring"
)

func TestHandshakeRequiresAValidCertificateAndExpectedIdentity(t *testing.T) {
	t.Parallel()
	ours, other, staging := newCA(t, "ringmod"), newCA(t, "ringmod"), newCA(t, "staging")
	both := slices.Concat(ours.bundle(t), other.bundle(t), staging.bundle(t))
	trusting := func(p pair) *Credentials { return open(t, files(t, p, both)) }
	node := func(ca *CA) *Credentials { return trusting(ca.issue(t, "spiffe://ringmod/node/n1")) }
	expired := func() pair { // simulates a certificate that expired after the process started
		return ours.forge(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }, "spiffe://ringmod/node/n1")
	}
	// unchecked returns credentials that use p without validating it, since Open would reject it.
	unchecked := func(p pair) *Credentials {
		c := node(ours)
		cert, err := pemfile.Pair("cert.pem", p.cert, "key.pem", p.key)
		if err != nil {
			t.Fatal(err)
		}
		m := *c.current.Load()
		m.cert = cert
		c.current.Store(&m)
		return c
	}
	strict := func(uri string) *Credentials { return ours.member(t, uri) }
	// Only the server's log has the reason. gRPC's message depends on which of its reads or writes fails first.
	const refused = "Unavailable"
	const n1, n2 = "spiffe://ringmod/node/n1", "spiffe://ringmod/node/n2"
	for _, tt := range []struct {
		name           string
		server, client *Credentials
		id             string
		role           ring.Role
		wantErr        string // substring of the client's error; empty for success
		wantLog        string // substring of the server's log
	}{
		{name: "node to node", server: strict(n1), client: strict(n2), id: "n1", role: ring.Node},
		{name: "node to itself", server: strict(n1), client: strict(n1), id: "n1", role: ring.Node},
		{name: "gateway to node", server: strict(n1), client: strict("spiffe://ringmod/gateway/g1"), id: "n1", role: ring.Node},
		{name: "node to gateway", server: strict("spiffe://ringmod/gateway/g1"), client: strict(n1), id: "g1", role: ring.Gateway},
		{name: "operator to any member", server: strict(n1), client: strict("spiffe://ringmod/operator/me")},
		{name: "gateway to any node", server: strict(n1), client: strict("spiffe://ringmod/gateway/g1"), role: ring.Node},
		{
			name: "another member", server: strict(n1), client: strict(n2), id: "n3", role: ring.Node,
			wantErr: "issued to node n1, not node n3",
		},
		{
			name: "another member with a longer id", server: strict("spiffe://ringmod/node/n11"), client: strict(n2), id: "n1", role: ring.Node,
			wantErr: "issued to node n11, not node n1",
		},
		{
			name: "node certificate used as gateway", server: strict(n1), client: strict(n2), id: "n1", role: ring.Gateway,
			wantErr: "issued to node n1, not gateway n1",
		},
		{
			name: "gateway certificate used as node", server: strict("spiffe://ringmod/gateway/n1"), client: strict(n2), id: "n1", role: ring.Node,
			wantErr: "issued to gateway n1, not node n1",
		},
		{
			name: "gateway where any node will do", server: strict("spiffe://ringmod/gateway/g1"), client: strict(n2), role: ring.Node,
			wantErr: "issued to gateway g1, not a node",
		},
		{
			name: "operator certificate used by a server", server: strict("spiffe://ringmod/operator/me"), client: strict(n2),
			wantErr: "operator me cannot be a member",
		},
		{
			name: "server of another CA", server: node(other), client: strict(n2), id: "n1", role: ring.Node,
			wantErr: "node n1 is not signed by a CA",
		},
		{
			name: "client of another CA", server: strict(n1), client: node(other), id: "n1", role: ring.Node,
			wantErr: refused, wantLog: "node n1 is not signed by a CA",
		},
		{
			name: "server of another cluster of the same CA", client: node(ours), id: "n1", role: ring.Node,
			server:  trusting(ours.issue(t, "spiffe://staging/node/n1")),
			wantErr: `node n1 belongs to cluster staging, not ringmod`,
		},
		{
			name: "client of another cluster of the same CA", server: node(ours), id: "n1", role: ring.Node,
			client: func() *Credentials {
				c := trusting(ours.issue(t, "spiffe://staging/gateway/g1"))
				m := *c.current.Load()
				m.self.Cluster = "ringmod"
				c.current.Store(&m)
				return c
			}(),
			wantErr: refused, wantLog: `gateway g1 belongs to cluster staging, not ringmod`,
		},
		{
			name: "expired server", server: unchecked(expired()), client: strict(n2), id: "n1", role: ring.Node,
			wantErr: "certificate of node n1 expired",
		},
		{
			name: "expired client", server: strict(n1), client: unchecked(expired()), id: "n1", role: ring.Node,
			wantErr: refused, wantLog: "certificate of node n1 expired",
		},
		{
			name: "client without an identity", server: strict(n1), client: unchecked(ours.forge(t, nil)), id: "n1", role: ring.Node,
			wantErr: refused, wantLog: "no URI",
		},
		{
			name: "client certificate with server usage only", server: strict(n1), id: "n1", role: ring.Node,
			client:  unchecked(ours.forge(t, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] }, n2)),
			wantErr: refused, wantLog: "extended key usages",
		},
		{
			name: "server certificate with client usage only", client: strict(n2), id: "n1", role: ring.Node,
			server:  unchecked(ours.forge(t, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] }, n1)),
			wantErr: "extended key usages",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			logs := &logBuffer{}
			tt.server.log = logs.logger()
			_, l := serve(t, tt.server)
			err := call(t.Context(), dial(t, l, tt.client.Client(tt.id, tt.role)))
			if tt.wantErr == "" {
				if err != nil || logs.String() != "" {
					t.Errorf("got %v, and the server logged %s", err, logs)
				}
				return
			}
			if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %v, want Unavailable with %q", err, tt.wantErr)
			}
			if tt.wantLog != "" && !logs.waitFor(tt.wantLog) {
				t.Errorf("server logged %s, want %q", logs, tt.wantLog)
			}
		})
	}
}

func TestPeerWithoutACertificateIsRejected(t *testing.T) {
	t.Parallel()
	ca := newCA(t, "ringmod")
	logs := &logBuffer{}
	server := ca.member(t, "spiffe://ringmod/node/n1")
	server.log = logs.logger()
	_, l := serve(t, server)
	for name, creds := range map[string]credentials.TransportCredentials{
		"plain":                     insecure.NewCredentials(),
		"TLS without a certificate": credentials.NewTLS(nil),
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := call(ctx, dial(t, l, creds)); status.Code(err) != codes.Unavailable {
			t.Errorf("%s: got %v, want Unavailable", name, err)
		}
	}
	if !logs.waitFor("connection rejected") || logs.count("connection rejected") != 1 {
		t.Errorf("want exactly one line about rejected connections from one host:\n%s", logs)
	}
	// A client with certificates must also reject a server without them.
	_, open := serve(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := call(ctx, dial(t, open, server.Client("n1", ring.Node))); err == nil {
		t.Error("a call to a server without a certificate succeeded")
	}
}

func TestNilCredentialsAllowUnauthenticatedCalls(t *testing.T) {
	t.Parallel()
	var none *Credentials
	_, l := serve(t, none)
	conn := dial(t, l, none.Client("n1", ring.Node))
	if err := call(t.Context(), conn); err != nil {
		t.Error(err)
	}
	if id, ok := Caller(t.Context()); ok || none.Self() != (Identity{}) || none.Reload() != nil {
		t.Errorf("got identity %v without certificates", id)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := none.Run(ctx); err != nil {
		t.Error(err)
	}
}

func TestClientCanReadTheServersIdentity(t *testing.T) {
	t.Parallel()
	ca := newCA(t, "ringmod")
	_, l := serve(t, ca.member(t, "spiffe://ringmod/node/n1"))
	conn := dial(t, l, ca.member(t, "spiffe://ringmod/gateway/g1").Client("", 0))
	var p peer.Peer
	err := conn.Invoke(t.Context(), "/grpc.health.v1.Health/Check", &empty{}, &empty{}, grpc.Peer(&p))
	if err != nil {
		t.Fatal(err)
	}
	id, ok := Caller(peer.NewContext(t.Context(), &p))
	if want := (Identity{"ringmod", Node, "n1"}); id != want || !ok {
		t.Errorf("got %v, %v; want %v", id, ok, want)
	}
}

// The CA and both certificates are replaced while new connections are made continuously. A
// connection opened before the rotation must keep working too.
func TestNoConnectionFailsDuringCARotationUnderLoad(t *testing.T) {
	t.Parallel()
	before, after := newCA(t, "ringmod"), newCA(t, "ringmod")
	const n1, g1 = "spiffe://ringmod/node/n1", "spiffe://ringmod/gateway/g1"
	cfgs := []Config{
		files(t, before.issue(t, n1), before.bundle(t)),
		files(t, before.issue(t, g1), before.bundle(t)),
	}
	server, client := open(t, cfgs[0]), open(t, cfgs[1])
	_, l := serve(t, server)
	existing := dial(t, l, client.Client("n1", ring.Node))
	if err := call(t.Context(), existing); err != nil {
		t.Fatal(err)
	}

	var load sync.WaitGroup
	var calls atomic.Int64
	stop := make(chan struct{})
	for range 4 {
		load.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				conn := dial(t, l, client.Client("n1", ring.Node))
				if err := call(t.Context(), conn); err != nil {
					t.Error(err)
				}
				conn.Close()
				calls.Add(1)
			}
		})
	}
	both := slices.Concat(before.bundle(t), after.bundle(t))
	old := []pair{before.issue(t, n1), before.issue(t, g1)}
	fresh := []pair{after.issue(t, n1), after.issue(t, g1)}
	for _, step := range []struct {
		pairs []pair
		ca    []byte
	}{{old, both}, {fresh, both}, {fresh, after.bundle(t)}} {
		for i, c := range []*Credentials{server, client} {
			until := calls.Load() + 20
			for calls.Load() < until && !t.Failed() {
				time.Sleep(time.Millisecond)
			}
			write(t, cfgs[i], step.pairs[i], step.ca)
			if err := c.Reload(); err != nil {
				t.Error(err)
			}
		}
	}
	close(stop)
	load.Wait()
	if err := call(t.Context(), existing); err != nil {
		t.Errorf("connection opened before the rotation: %v", err)
	}
	late := before.member(t, g1).Client("n1", ring.Node)
	if err := call(t.Context(), dial(t, l, late)); status.Code(err) != codes.Unavailable {
		t.Errorf("certificate from the old CA: got %v, want Unavailable", err)
	}
	t.Logf("%d connections", calls.Load())
}

type remoteConn struct {
	net.Conn

	remote netip.AddrPort
}

func (c remoteConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func TestLogLinesAboutRejectedConnectionsAreRateLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		c := &Credentials{log: slog.New(slog.NewTextHandler(&out, nil))}
		logged := func(addr func(i int) string) int {
			out.Reset()
			for i := range 1000 {
				c.logRejected(remoteConn{remote: netip.MustParseAddrPort(addr(i))}, ErrRejected)
			}
			return strings.Count(out.String(), " remote=")
		}
		one := func(i int) string { return fmt.Sprintf("10.0.0.1:%d", i) }
		many := func(i int) string { return fmt.Sprintf("10.0.%d.%d:1", 1+i/256, i%256) }
		if got := logged(one); got != 1 {
			t.Errorf("%d lines about one host", got)
		}
		if got := logged(many); got != rejectLogBurst-1 {
			t.Errorf("%d lines about many hosts", got)
		}
		time.Sleep(time.Minute)
		if got := logged(one); got != 1 || !strings.Contains(out.String(), fmt.Sprint(" connections=", 1000-(rejectLogBurst-1))) {
			t.Errorf("a minute later:\n%s", &out)
		}
	})
}
