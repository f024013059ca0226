package member

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"
)

const resolveTimeout = 5 * time.Second

// Resolver resolves host names. *net.Resolver implements it.
type Resolver interface {
	// LookupNetIP returns the addresses of host; network is "ip".
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// seeds is a list of addresses that are resolved on every use. It is not safe for concurrent use.
type seeds struct {
	log      *slog.Logger
	resolver Resolver
	all      []seed
}

type seed struct {
	host string
	port uint16

	// The result of the last lookup.
	addrs []netip.AddrPort
	err   error
}

func (s seed) String() string { return net.JoinHostPort(s.host, strconv.Itoa(int(s.port))) }

func newSeeds(names []string, resolver Resolver, log *slog.Logger) (*seeds, error) {
	s := &seeds{log: log, resolver: resolver}
	if resolver == nil {
		s.resolver = net.DefaultResolver
	}
	for _, name := range names {
		host, port, err := net.SplitHostPort(name)
		n, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil || host == "" || n == 0 {
			return nil, fmt.Errorf("seed %q is not host:port", name)
		}
		s.all = append(s.all, seed{host: host, port: uint16(n)})
	}
	return s, nil
}

// resolve returns the addresses of all seeds. It logs when a lookup starts or stops failing.
func (s *seeds) resolve(ctx context.Context) (all []netip.AddrPort) {
	for i := range s.all {
		sd := &s.all[i]
		addrs, err := s.lookup(ctx, sd.host)
		if ctx.Err() != nil {
			return all
		}
		switch {
		case err != nil && sd.err == nil:
			s.log.WarnContext(ctx, "failed to resolve seed, retrying", "seed", sd.host,
				"err", err.Error()+": if the machine is gone permanently, delete it from --join and --view-from")
		case err == nil && sd.err != nil:
			s.log.InfoContext(ctx, "seed resolves again", "seed", sd.host)
		}
		sd.addrs, sd.err = nil, err
		for _, a := range addrs {
			sd.addrs = append(sd.addrs, netip.AddrPortFrom(a.Unmap(), sd.port))
		}
		all = append(all, sd.addrs...)
	}
	return all
}

func (s *seeds) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	addrs, err := s.resolver.LookupNetIP(ctx, "ip", host)
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("%s has no address", host)
	}
	return addrs, err
}
