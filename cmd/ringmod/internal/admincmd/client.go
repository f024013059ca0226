// Package admincmd is the client side of the admin commands, such as status, explain, drain, purge, publish
// and backup. It calls a running cluster, prints the results, and decides which of them make a command fail.
// Package node/admin is the server side, and package health finds the problems that status prints.
//
// The safeguards on the operator's machine are here: confirming a purge, checking that all members are ready
// for the next step of a key rotation, and refusing modules that only this machine treats as private. The
// package also defines the backup file, and refuses to replace one that the cluster has yet to restore.
package admincmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Client runs admin commands against a cluster through one of its members.
type Client struct {
	Addr                      string // gRPC host:port of a member, or a comma-separated list
	ClusterKeyFile            string // key from 'ringmod init'
	PeerCert, PeerKey, PeerCA string // mTLS files; without them or a key, see UseAutomaticKeys
	Profile                   string // the profile that supplied any of the above, or ""; named in errors
	Timeout                   time.Duration
	JSON                      bool   // print results as JSON
	Reason                    string // recorded in the list of changes
	CommandID                 uint64 // see identity.Command

	Origins *settings.Origins // of the flags that were not on the command line

	Out    io.Writer // receives results
	ErrOut io.Writer // receives warnings and, if it is a terminal, progress

	automatic *automaticKeys // nil unless UseAutomaticKeys applies
}

// Check validates the client's settings and returns a usage error if one is invalid.
func (c *Client) Check() error {
	if _, err := ParseAddrs(c.Addr, c.ClusterKeyFile != ""); err != nil {
		return err
	}
	if len(c.Reason) > changelog.MaxText {
		return settings.Usagef("--reason is longer than %d bytes", changelog.MaxText)
	}
	if c.Timeout <= 0 {
		return settings.Usagef("--timeout must be positive, got %v", c.Timeout)
	}
	if _, err := identity.CheckFiles(c.PeerCert, c.PeerKey, c.PeerCA); err != nil {
		return settings.Usagef("%w", err)
	}
	return nil
}

// HasCredentials reports whether a cluster key or a certificate is configured.
func (c *Client) HasCredentials() bool { return c.ClusterKeyFile != "" || c.PeerCert != "" }

// Credentials loads the cluster key or mTLS files. If none are set, it returns the automatic keys of
// the member that c has last connected to, or else nil, which selects plaintext.
func (c *Client) Credentials() (*identity.Credentials, error) {
	if c.automatic != nil {
		return c.automatic.Chosen(), nil
	}
	if !c.HasCredentials() {
		return nil, nil // nil credentials are valid
	}
	creds, err := identity.Open(identity.Config{
		Cert: c.PeerCert, Key: c.PeerKey, CA: c.PeerCA, KeyFile: c.ClusterKeyFile,
		DefaultID: func() (string, error) { return operatorName(localUser()), nil },
	})
	switch {
	case err == nil:
		return creds, nil
	case c.ClusterKeyFile != "":
		return nil, c.withProfile(settings.Usagef("--cluster-key-file: %w", err))
	default:
		return nil, c.withProfile(settings.Usagef("--peer-cert, --peer-key, --peer-ca: %w", err))
	}
}

// withProfile adds to err where the settings came from, because the user did not type them.
func (c *Client) withProfile(err error) error {
	if c.Profile == "" {
		return err
	}
	return fmt.Errorf("%w (settings come from %s; --profile off ignores it)", err, c.Profile)
}

// Conn is a gRPC connection to a member at one of the Client's addresses.
type Conn struct {
	*grpc.ClientConn

	client  *Client
	dialErr atomic.Pointer[error] // error of the latest dial, saved because gRPC reports it only as text
	tlsErr  atomic.Pointer[error] // likewise for the latest handshake
}

// recordingCreds saves the result of each handshake.
type recordingCreds struct {
	credentials.TransportCredentials

	result *atomic.Pointer[error]
}

// ClientHandshake implements credentials.TransportCredentials.
func (c recordingCreds) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	c.result.Store(&err)
	return conn, info, err
}

// Dial returns a connection to a member. It does not connect until the first RPC.
func (c *Client) Dial() (*Conn, error) {
	creds, err := c.transportCredentials()
	if err != nil {
		return nil, err
	}
	conn := &Conn{client: c}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		netConn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		conn.dialErr.Store(&err)
		return netConn, err
	}
	transport := grpc.WithTransportCredentials(recordingCreds{creds, &conn.tlsErr})
	name, host := localUser()
	command := grpc.WithPerRPCCredentials(identity.Command{User: name + "@" + host, Reason: c.Reason, ID: c.CommandID})
	conn.ClientConn, err = c.connect(dial, append(wire.DialOptions(new(wire.Pool), wire.Near), transport, command)...)
	return conn, err
}

// Explain converts the error of a call into a one-line message, with a fix where possible.
func (c *Conn) Explain(err error) error {
	err = wire.FromStatus(err, "")
	if cacheErr, ok := errors.AsType[*cacheapi.Error](err); ok {
		return errors.New(cacheErr.Text)
	}
	peerErr, ok := errors.AsType[*wire.PeerError](err)
	if !ok {
		return err
	}
	addr, message := c.client.Addr, Sanitize(status.Convert(peerErr.Err).Message())
	switch dialErr := c.dialErr.Load(); {
	case dialErr != nil && *dialErr != nil:
		return c.client.withProfile(fmt.Errorf("cannot connect to %s: %w; set --addr to the gRPC address of a running node", addr, *dialErr))
	case peerErr.Code == codes.Unavailable:
		return c.client.withProfile(c.explainUnavailable(message))
	case peerErr.Code == codes.PermissionDenied && c.client.ClusterKeyFile != "":
		return fmt.Errorf("%s returned an error: %s; %s has the wrong role for this command, so use operator.key", addr, message, c.client.ClusterKeyFile)
	case peerErr.Code == codes.DeadlineExceeded:
		return c.client.withProfile(fmt.Errorf("no response from %s within %v; check --addr or increase --timeout", addr, c.client.Timeout))
	case peerErr.Code == codes.Unimplemented:
		return fmt.Errorf("%s is not a ringmod member or runs a different version; check --addr", addr)
	default:
		return fmt.Errorf("%s returned an error: %s", addr, message)
	}
}

// explainUnavailable explains why a connection that was accepted could not be used.
func (c *Conn) explainUnavailable(message string) error {
	addr, keyFile := c.client.Addr, c.client.ClusterKeyFile
	if tlsErr := c.tlsErr.Load(); tlsErr != nil && *tlsErr != nil {
		message = Sanitize((*tlsErr).Error())
		if errors.Is(*tlsErr, identity.ErrNoAutomaticKey) {
			return c.client.automatic.explainRefusal(addr)
		}
		if errors.Is(*tlsErr, identity.ErrRejected) { // the message has the fix
			return fmt.Errorf("cannot connect to %s: %s", addr, message)
		}
	}
	switch {
	case !c.client.HasCredentials():
		return fmt.Errorf("%s closed the connection; set --addr to the gRPC address of a running node, and --cluster-key-file, "+
			"or --peer-cert, --peer-key and --peer-ca, if the cluster uses mTLS", addr)
	case keyFile != "":
		return fmt.Errorf("cannot connect to %s with the key %s: %s; check that --addr is the gRPC address of a node that uses keys, "+
			"that this key is current and that the clock is right", addr, keyFile, message)
	default:
		return fmt.Errorf("cannot connect to %s: %s; check that --addr is the gRPC address of a running node, and that it trusts --peer-cert", addr, message)
	}
}

// method is a method expression of AdminServiceClient, such as AdminServiceClient.Status.
type method[Req, Resp any] func(ringmodv1.AdminServiceClient, context.Context, Req, ...grpc.CallOption) (Resp, error)

func invoke[Req, Resp any](ctx context.Context, c *Client, call method[Req, Resp], req Req) (Resp, error) {
	return Call(ctx, c, func(ctx context.Context, conn *Conn) (Resp, error) {
		return call(ringmodv1.NewAdminServiceClient(conn), ctx, req)
	})
}

// Call runs send on a new connection within c.Timeout, and explains its error.
func Call[Resp any](ctx context.Context, c *Client, send func(context.Context, *Conn) (Resp, error)) (resp Resp, err error) {
	conn, err := c.Dial()
	if err != nil {
		return resp, err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	resp, err = send(ctx, conn)
	if _, rest, ok := strings.Cut(c.Addr, ","); ok && status.Code(err) == codes.Unimplemented { // a later one may have been upgraded
		others := *c
		others.Addr = rest
		return Call(ctx, &others, send)
	}
	if err != nil {
		err = conn.Explain(err)
	}
	return resp, err
}

var errIdleTimeout = errors.New("progress timeout")

// watch passes each streamed message to the show function. It fails if none arrives for c.Timeout.
func watch[Req, R any](ctx context.Context, c *Client, call method[Req, grpc.ServerStreamingClient[R]], req Req, show func(*R) error) error {
	return watchStream(ctx, c, func(ctx context.Context, conn *Conn) (grpc.ServerStreamingClient[R], error) {
		return call(ringmodv1.NewAdminServiceClient(conn), ctx, req)
	}, show)
}

// watchStream is like watch for a stream of any service.
func watchStream[R any](ctx context.Context, c *Client, open func(context.Context, *Conn) (grpc.ServerStreamingClient[R], error), show func(*R) error) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(c.Timeout, func() { cancel(errIdleTimeout) })
	defer idle.Stop()
	stream, err := open(ctx, conn)
	for err == nil {
		var r *R
		if r, err = stream.Recv(); err != nil {
			break
		}
		idle.Reset(c.Timeout)
		if err := show(r); err != nil {
			return err
		}
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(context.Cause(ctx), errIdleTimeout):
		return fmt.Errorf("no response from %s within %v; increase --timeout", c.Addr, c.Timeout)
	default:
		return conn.Explain(err)
	}
}

// marshal encodes m as JSON. The white space is unstable, because protojson varies it on purpose.
func marshal(m proto.Message) ([]byte, error) {
	data, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	return escapeControls(data), err
}

// escapeControls escapes the characters that JSON allows in strings but terminals interpret, such as
// C1 controls and bidirectional overrides.
func escapeControls(data []byte) []byte {
	escaped := make([]byte, 0, len(data))
	for _, r := range string(data) {
		if r < '\x7f' || unicode.IsGraphic(r) {
			escaped = utf8.AppendRune(escaped, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}

func printJSONLine(out io.Writer, m proto.Message) error {
	line, err := marshal(m)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s\n", line)
	}
	return err
}

// Print writes m to c.Out as JSON if c.JSON is set, and otherwise calls show.
func (c *Client) Print(m proto.Message, show func()) error {
	if !c.JSON {
		show()
		return nil
	}
	compact, err := marshal(m)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := json.Indent(&b, compact, "", "  "); err != nil {
		return err
	}
	b.WriteByte('\n')
	_, err = c.Out.Write(b.Bytes())
	return err
}
