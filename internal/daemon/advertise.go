package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/localaddr"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const addressCheckInterval = 2 * time.Second

// ErrAddressChanged ends a Process whose machine has a new address. A new Process advertises that one.
var ErrAddressChanged = errors.New("the advertised address has changed")

// advertised is the state of the address at which other members reach a node.
type advertised struct {
	chosen bool        // by the node, not by a setting
	lost   atomic.Bool // the machine no longer has it
}

// findAdvertiseAddr sets AdvertiseAddr for a node with a cluster key that listens on all addresses.
func (b *base) findAdvertiseAddr(ctx context.Context, log *slog.Logger) error {
	if !b.Node || b.ClusterKeyFile == "" || b.AdvertiseAddr != "" {
		return nil
	}
	grpcAddr, _ := netip.ParseAddrPort(b.Listeners.GRPC.Addr().String())
	specific := slices.DeleteFunc([]netip.Addr{grpcAddr.Addr(), b.Listeners.Gossip.Addr().Addr()}, netip.Addr.IsUnspecified)
	if len(specific) == 1 {
		b.AdvertiseAddr = specific[0].String()
	}
	if len(specific) > 0 {
		return nil
	}
	addr, reason, err := localaddr.System().Find(ctx, b.seedHosts())
	if err != nil {
		err = fmt.Errorf("cannot choose the address at which other members reach this node: %w; set --advertise-addr", err)
		if b.machine.Service != nil {
			return err // systemd does not retry a usage error, but the network may still come up
		}
		return settings.Usagef("%w", err)
	}
	b.AdvertiseAddr, b.advertised.chosen = addr.String(), true
	log.InfoContext(ctx, "advertising this address to other members; --advertise-addr overrides it", "addr", b.AdvertiseAddr, "from", reason)
	return nil
}

func (b *base) seedHosts() []string { return sliceutil.Map(b.Join, settings.Host) }

// watchAddress notices when the machine loses the advertised address. It returns ErrAddressChanged if the
// node can choose another one, because gossip cannot change its address while it runs.
func (b *base) watchAddress(ctx context.Context) error {
	network, addr := localaddr.System(), b.Membership.GossipAddr().Addr()
	if b.machine.Listeners != nil || addr.IsLoopback() || !slices.Contains(network.Addrs(), addr) {
		return nil // the address is simulated, constant or forwarded
	}
	passes := task.Periodic(ctx, "address-check")
	for work.Sleep(ctx, addressCheckInterval) == nil {
		all := network.Addrs()
		lost := len(all) > 0 && !slices.Contains(all, addr)
		switch before := b.advertised.lost.Swap(lost); {
		case lost && !before:
			b.log.WarnContext(ctx, "this machine no longer has the advertised address", "addr", addr.String())
		case lost && b.advertised.chosen:
			if next, _, err := network.Find(ctx, b.seedHosts()); err == nil && next != addr && next.IsGlobalUnicast() {
				return ErrAddressChanged
			}
		}
		passes.Succeeded()
	}
	return nil
}
