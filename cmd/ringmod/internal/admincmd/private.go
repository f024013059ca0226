package admincmd

import (
	"context"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/egress"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// PrivateGuard returns an error if a command must not make the cluster fetch or store a module. The
// error is privacy.ErrOnlyOnClient, unless the cluster's settings are unavailable.
type PrivateGuard func(path string) error

// PrivateGuard returns the guard for the go command's settings on this machine. It refuses a module
// that is private here, unless the node has it in --private or is offline. It is safe for concurrent use.
func (c *Client) PrivateGuard(ctx context.Context) PrivateGuard {
	env, _ := goenv.Current(ctx)
	local := env.Private()
	remote := sync.OnceValues(func() (privacy.Patterns, error) { return c.nodePatterns(ctx) })
	offline := sync.OnceValue(func() bool { return c.isOffline(ctx) })
	return func(path string) error {
		if path == "" || !local.Match(path) {
			return nil
		}
		if patterns, err := remote(); err != nil || patterns.Match(path) || offline() {
			return err
		}
		return privacy.ErrOnlyOnClient
	}
}

// nodePatterns returns the --private setting of the node at c.Addr.
func (c *Client) nodePatterns(ctx context.Context) (privacy.Patterns, error) {
	msg, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.WatchViewResponse, error) {
		return wire.GetView(ctx, conn)
	})
	return privacy.Patterns(msg.GetPrivate()), err
}

func (c *Client) isOffline(ctx context.Context) bool {
	offline, _ := Call(ctx, c, func(ctx context.Context, conn *Conn) (bool, error) {
		return egress.IsOffline(ctx, func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			return wire.Get(ctx, conn, req, wire.Options{})
		}), nil
	})
	return offline
}
