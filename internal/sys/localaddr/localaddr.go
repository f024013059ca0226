// Package localaddr finds the IP address at which other members can reach this machine.
package localaddr

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

const lookupTimeout = 5 * time.Second // for all seeds together

// Errors returned by Find.
var (
	ErrNoAddress = errors.New("this machine has no network address")
	ErrAmbiguous = errors.New("this machine has several addresses, and no route to a seed")
)

// Network gives access to the machine's network configuration.
type Network struct {
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Source returns the local address of the route to an address, and false if there is no route.
	Source func(ctx context.Context, to netip.Addr) (netip.Addr, bool)
	// Addrs returns the addresses of the interfaces that are up.
	Addrs func() []netip.Addr
}

// Find returns the address to advertise, and the reason for choosing it. In order of preference, it
// is that of the route to a seed, that of the default route, or the only one. IPv4 is preferred, so
// that machines with both kinds of address choose alike.
//
// Seeds that resolve to loopback addresses say nothing about the network, because many systems map
// their own host name to one. The result is a loopback address only if the machine has no other,
// and no seed can be on another machine.
func (n Network) Find(ctx context.Context, seedHosts []string) (addr netip.Addr, reason string, err error) {
	lookup, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	remote := false
	for _, host := range seedHosts {
		ips, err := n.Lookup(lookup, host)
		ips = slices.DeleteFunc(ips, netip.Addr.IsLoopback)
		remote = remote || err != nil || len(ips) > 0
		slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
		for _, ip := range ips {
			if source, ok := n.Source(ctx, ip); ok {
				return source, "route to " + host, nil
			}
		}
	}
	// No packet is sent to these documentation addresses. Only a default route covers them.
	for _, outside := range []netip.Addr{netip.MustParseAddr("203.0.113.1"), netip.MustParseAddr("2001:db8::1")} {
		if source, ok := n.Source(ctx, outside); ok && source.IsGlobalUnicast() {
			return source, "default route", nil
		}
		own := slices.DeleteFunc(n.Addrs(), func(a netip.Addr) bool { return !a.IsGlobalUnicast() || a.Is4() != outside.Is4() })
		if len(own) > 1 {
			return netip.Addr{}, "", fmt.Errorf("%w: %v", ErrAmbiguous, own)
		}
		if len(own) == 1 {
			return own[0], "only address", nil
		}
	}
	if remote {
		return netip.Addr{}, "", ErrNoAddress
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1}), "no network", nil
}

// System returns the Network of this machine.
func System() Network { return Network{Lookup: lookup, Source: source, Addrs: addrs} }

func lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	return ips, err
}

// source connects a UDP socket, which selects a route without sending anything.
func source(ctx context.Context, to netip.Addr) (netip.Addr, bool) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", netip.AddrPortFrom(to, 9).String())
	if err != nil {
		return netip.Addr{}, false
	}
	defer conn.Close()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr().Unmap(), err == nil && !local.Addr().IsUnspecified()
}

func addrs() (all []netip.Addr) {
	interfaces, _ := net.Interfaces() // on error, Find reports that there is no address
	for _, iface := range interfaces {
		found, _ := iface.Addrs()
		for _, a := range found {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && iface.Flags&net.FlagUp != 0 {
				all = append(all, prefix.Addr())
			}
		}
	}
	return all
}
