package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/localaddr"
)

// ErrAddressChanged ends a Process that should advertise another address. A new Process advertises that one.
var ErrAddressChanged = localaddr.ErrChanged

// findAdvertiseAddr sets AdvertiseAddr to an IP address if it is an interface or subnet, and for a
// node with a cluster key that listens on all addresses.
func (b *base) findAdvertiseAddr(ctx context.Context, log *slog.Logger) error {
	if scope, ok := localaddr.ParseScope(b.AdvertiseAddr); ok && b.Gossips() {
		return b.advertiseIn(ctx, scope, log)
	}
	if !b.Node || b.ClusterKeyFile == "" || b.AdvertiseAddr != "" {
		return nil
	}
	specific := b.specificListenAddrs()
	if len(specific) == 1 {
		b.AdvertiseAddr = specific[0].String()
	}
	if len(specific) > 0 {
		return nil
	}
	return b.chooseAddress(ctx, localaddr.Scope{}, log)
}

// specificListenAddrs returns the addresses of the gossip and gRPC listeners, except those that listen on all.
func (b *base) specificListenAddrs() []netip.Addr {
	addrs := []netip.Addr{b.Listeners.Gossip.Addr().Addr()}
	if b.Node {
		grpcAddr, _ := netip.ParseAddrPort(b.Listeners.GRPC.Addr().String())
		addrs = append(addrs, grpcAddr.Addr())
	}
	return slices.DeleteFunc(addrs, netip.Addr.IsUnspecified)
}

// advertiseIn chooses an address in scope on which the member listens.
func (b *base) advertiseIn(ctx context.Context, scope localaddr.Scope, log *slog.Logger) error {
	specific := slices.Compact(b.specificListenAddrs())
	if len(specific) == 0 {
		return b.chooseAddress(ctx, scope, log)
	}
	if len(specific) > 1 || !slices.Contains(localaddr.System().AddrsIn(scope), specific[0]) {
		return settings.Usagef("--advertise-addr names %s, but the member listens only on %v; "+
			"set --gossip-addr and a node's --grpc-addr to one of its addresses, or to :PORT", scope, specific)
	}
	b.AdvertiseAddr = specific[0].String()
	return nil
}

func (b *base) chooseAddress(ctx context.Context, scope localaddr.Scope, log *slog.Logger) error {
	choice, err := localaddr.System().Find(ctx, scope, b.seedHosts())
	if err != nil {
		err = fmt.Errorf("cannot choose the address at which other members reach this node: %w; set --advertise-addr to an IP address, interface or subnet", err)
		if b.machine.Service != nil {
			return err // systemd does not retry a usage error, but the network may still come up
		}
		return settings.Usagef("%w", err)
	}
	b.AdvertiseAddr, b.advertised.Scope, b.advertised.Chosen = choice.Addr.String(), scope, choice
	log.InfoContext(ctx, "advertising this address to other members; --advertise-addr overrides it", "addr", b.AdvertiseAddr, "from", choice.Reason)
	return nil
}

// findClientURL is like URL, but for clients on other machines.
func (b *base) findClientURL(ctx context.Context) string {
	return b.urlAt(func() string {
		if addr := b.AdvertiseIP(); addr.IsGlobalUnicast() {
			return addr.String()
		}
		if choice, err := localaddr.System().Find(ctx, localaddr.Scope{}, nil); err == nil && !choice.Addr.IsLoopback() {
			return choice.Addr.String()
		}
		return b.Host()
	})
}

func (b *base) seedHosts() []string { return sliceutil.Map(b.Join, settings.Host) }

func (b *base) watchAddress(ctx context.Context) error {
	if b.machine.Listeners != nil {
		return nil // the address is simulated
	}
	return b.advertised.Watch(ctx, localaddr.System(), b.Membership.GossipAddr().Addr(), b.seedHosts(), b.log)
}
