package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sys/systemd"
)

// Listeners holds the sockets of a process. They are opened first, so that startup fails early if
// an address is in use. Fields that the process does not need are nil. Unlike gRPC and gossip, the HTTP
// and admin ports listen on any address that is set, even without TLS or tokens.
type Listeners struct {
	HTTP, GRPC, Admin net.Listener
	Gossip            member.Transport
}

func listen(ctx context.Context, o *config.Options, service *systemd.Service, log *slog.Logger) (l *Listeners, err error) {
	l = &Listeners{}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	if o.Gateway {
		l.HTTP, err = service.Listen(o.HTTPAddr, func() (net.Listener, error) { return listenOn(ctx, "http-addr", o.HTTPAddr) })
	}
	if err == nil && o.Node {
		l.GRPC, err = listenOn(ctx, "grpc-addr", o.GRPCAddr)
	}
	if err == nil {
		l.Admin, err = listenOn(ctx, "admin-addr", o.AdminAddr)
	}
	if err != nil || !o.Gossips() {
		return l, err
	}
	err = l.openGossip(o.GossipAddr, log)
	if errors.Is(err, errInUse) && o.GossipPortFallback {
		log.WarnContext(ctx, "gossip address is in use, choosing a free port", "addr", o.GossipAddr)
		err = l.openGossip("127.0.0.1:0", log)
	}
	if errors.Is(err, errInUse) && o.IsGatewayWithoutSeeds() {
		err = fmt.Errorf("%w; a gateway on the same machine as a node can use --view-from instead of gossip", err)
	}
	return l, err
}

func listenOn(ctx context.Context, flag, addr string) (net.Listener, error) {
	if err := checkAddr(flag, addr); err != nil {
		return nil, err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	return l, listenError(flag, addr, err)
}

func (l *Listeners) openGossip(addr string, log *slog.Logger) error {
	const flag = "gossip-addr"
	if err := checkAddr(flag, addr); err != nil {
		return err
	}
	t, err := member.Listen(addr, log)
	if err != nil {
		return listenError(flag, addr, err)
	}
	l.Gossip = t
	return nil
}

func checkAddr(flag, addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if _, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil {
		return settings.Usagef("--%s %q must be host:port, with a port from 0 to 65535", flag, addr)
	}
	return nil
}

var errInUse = errors.New("is in use by another process")

func listenError(flag, addr string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errSysAddrInUse), strings.Contains(err.Error(), errSysAddrInUse.Error()): // memberlist preserves only the error text
		return fmt.Errorf("--%s %s %w; stop it or choose another address (port 0 picks a free port)", flag, addr, errInUse)
	case errors.Is(err, errSysAddrNotAvail):
		return fmt.Errorf("--%s %s is not an address of this machine: use one of its addresses, or :PORT for all", flag, addr)
	case errors.Is(err, errSysAccess) && runtime.GOOS == "windows":
		return fmt.Errorf("--%s %s is a port reserved by Windows: choose one that 'netsh int ipv4 show excludedportrange tcp' does not list", flag, addr)
	case errors.Is(err, errSysAccess):
		return fmt.Errorf("--%s %s is a privileged port: choose one above 1023, or grant the process CAP_NET_BIND_SERVICE", flag, addr)
	default:
		return fmt.Errorf("--%s: %w", flag, err)
	}
}

func (l *Listeners) close() {
	for _, ln := range []net.Listener{l.HTTP, l.GRPC, l.Admin} {
		if ln != nil {
			ln.Close()
		}
	}
	if l.Gossip != nil {
		_ = l.Gossip.Shutdown()
	}
}

// String returns the "ready" line with the listen addresses, for scripts that start the process.
func (l *Listeners) String() string {
	text := "ready"
	if l.HTTP != nil {
		text += " http=" + l.HTTP.Addr().String()
	}
	if l.GRPC != nil {
		text += " grpc=" + l.GRPC.Addr().String()
	}
	if l.Gossip != nil {
		text += " gossip=" + l.Gossip.Addr().String()
	}
	if l.Admin != nil {
		text += " admin=" + l.Admin.Addr().String()
	}
	return text
}

// advertisedAddr returns l's address, with its IP address replaced by advertise if that is set.
func advertisedAddr(l net.Listener, advertise netip.Addr) string {
	addr, err := netip.ParseAddrPort(l.Addr().String())
	if err != nil || !advertise.IsValid() {
		return l.Addr().String()
	}
	return netip.AddrPortFrom(advertise, addr.Port()).String()
}
