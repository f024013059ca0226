package identity

import (
	"cmp"
	"context"
	"net"
	"strconv"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// The gRPC metadata keys of a Command.
const (
	userMetadata    = "ringmod-user-bin"
	reasonMetadata  = "ringmod-reason-bin"
	commandMetadata = "ringmod-command"
	relayedMetadata = "ringmod-relayed"
)

// Command is what an admin command claims about itself. As credentials.PerRPCCredentials, it accompanies each call.
type Command struct {
	User   string // USER@HOST
	Reason string
	ID     uint64 // the same in all calls of one command; may be 0
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (c Command) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{userMetadata: c.User, reasonMetadata: c.Reason, commandMetadata: strconv.FormatUint(c.ID, 10)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (Command) RequireTransportSecurity() bool { return false }

func incoming(ctx context.Context, key string) string {
	return cmp.Or(metadata.ValueFromIncomingContext(ctx, key)...)
}

// CommandOf returns the Command of an incoming call. Only the admin commands send one.
func CommandOf(ctx context.Context) Command {
	id, _ := strconv.ParseUint(incoming(ctx, commandMetadata), 10, 64)
	return Command{User: incoming(ctx, userMetadata), Reason: incoming(ctx, reasonMetadata), ID: id}
}

// IsRelayed reports whether an incoming call comes from a node that used PassOn.
func IsRelayed(ctx context.Context) bool {
	caller, authenticated := Caller(ctx)
	return incoming(ctx, relayedMetadata) != "" && (!authenticated || caller.Role == Node)
}

// ActorOf returns who is behind an incoming call. Only a CA's certificate verifies that, because whoever has a
// cluster key chooses the name in the certificates that it issues.
func ActorOf(ctx context.Context) *ringmodv1.Actor {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, authenticated := p.AuthInfo.(authInfo)
	if operator := OperatorOf(ctx); operator != "" && info.id.Role == Node {
		return Named(operator)
	}
	address, _, _ := net.SplitHostPort(p.Addr.String())
	if authenticated && clusterkey.GenerationOf(info.State.PeerCertificates[0]) == 0 {
		name := info.id.String()
		if info.id.Role == Operator {
			name = info.id.ID
		}
		return &ringmodv1.Actor{Name: name, Id: info.id.URI(), Verified: true, Address: address}
	}
	name := textfmt.Name(cmp.Or(CommandOf(ctx).User, cmp.Or(info.id.ID, "unknown")+"@"+address))
	return &ringmodv1.Actor{Name: name, Id: "user:" + name, Address: address}
}

// Named returns the actor for a result of OperatorOf whose origin is no longer known, or nil for "".
func Named(operator string) *ringmodv1.Actor {
	if operator == "" {
		return nil
	}
	return &ringmodv1.Actor{Name: operator}
}
