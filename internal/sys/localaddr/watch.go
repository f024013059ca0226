package localaddr

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const checkInterval = 2 * time.Second

// ErrChanged means that the machine has lost its address and has another.
var ErrChanged = errors.New("the advertised address has changed")

// Advertised is the state of the address at which other members reach a node.
type Advertised struct {
	Chosen bool // by Find, not by a setting
	lost   atomic.Bool
}

// Lost reports whether the machine no longer has the address.
func (a *Advertised) Lost() bool { return a.lost.Load() }

// Watch notices when the machine loses addr. It returns ErrChanged if the node can choose another
// address, because gossip cannot change its address while it runs.
func (a *Advertised) Watch(ctx context.Context, network Network, addr netip.Addr, seedHosts []string, log *slog.Logger) error {
	if addr.IsLoopback() || !slices.Contains(network.Addrs(), addr) {
		return nil // the address is constant or forwarded
	}
	passes := task.Periodic(ctx, "address-check")
	for work.Sleep(ctx, checkInterval) == nil {
		all := network.Addrs()
		lost := len(all) > 0 && !slices.Contains(all, addr)
		switch before := a.lost.Swap(lost); {
		case lost && !before:
			log.WarnContext(ctx, "this machine no longer has the advertised address", "addr", addr.String())
		case lost && a.Chosen:
			if next, _, err := network.Find(ctx, seedHosts); err == nil && next != addr && next.IsGlobalUnicast() {
				return ErrChanged
			}
		}
		passes.Succeeded()
	}
	return nil
}
