// Package forwarded finds the address of a client behind trusted reverse proxies, and recognizes the clients on this machine.
package forwarded

import (
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// maxHops limits the X-Forwarded-For entries that are read for one request.
const maxHops = 16

// mappedBits is the length of the prefix of IPv4-mapped IPv6 addresses.
const mappedBits = 96

// Trusted lists the networks of trusted proxies.
type Trusted []netip.Prefix

// Parse parses IP addresses and CIDR prefixes.
func Parse(items []string) (Trusted, error) {
	var trusted Trusted
	for _, item := range items {
		prefix, err := netip.ParsePrefix(item)
		if addr, addrErr := netip.ParseAddr(item); addrErr == nil && addr.Zone() == "" {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("%q is not an IP address or CIDR prefix, such as 10.0.0.5 or 10.0.0.0/24", item)
		}
		if prefix != prefix.Masked() {
			return nil, fmt.Errorf("%q is ambiguous: use %s for one proxy, or %s for its network", item, prefix.Addr(), prefix.Masked())
		}
		if prefix.Addr().Is4In6() {
			prefix = netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()-mappedBits)
		}
		trusted = append(trusted, prefix)
	}
	return trusted, nil
}

// ClientAddr returns a client's address, without a port. It starts at peer, the remote address of the
// connection, and follows the X-Forwarded-For lines from the right while the address is trusted. An
// invalid entry ends the search at the proxy that sent it. more reports whether unused entries remain.
func (t Trusted) ClientAddr(peer string, forwardedFor []string) (client string, more bool) {
	if host, _, err := net.SplitHostPort(peer); err == nil {
		peer = host
	}
	if len(t) == 0 || len(forwardedFor) == 0 {
		return peer, len(forwardedFor) > 0
	}
	addr := parseAddr(peer)
	if !t.contains(addr) {
		return peer, true
	}
	hops := 0
	for entry := range backward(forwardedFor) {
		if hops == maxHops || !t.contains(addr) {
			return addr.String(), true
		}
		hops++
		if entry == "" { // allowed by RFC 9110, section 5.6.1
			continue
		}
		next := parseAddr(entry)
		if !next.IsValid() {
			return addr.String(), true
		}
		addr = next
	}
	return addr.String(), false
}

func (t Trusted) contains(addr netip.Addr) bool {
	return slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// backward yields the comma-separated entries of a header, last first.
func backward(lines []string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, line := range slices.Backward(lines) {
			for end := len(line); end >= 0; {
				comma := strings.LastIndexByte(line[:end], ',')
				if !yield(strings.TrimSpace(line[comma+1 : end])) {
					return
				}
				end = comma
			}
		}
	}
}

// parseAddr parses an address with an optional port, or returns the zero Addr. It drops the zone, which can be any text.
func parseAddr(s string) netip.Addr {
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		s = s[1 : len(s)-1]
	}
	addr, err := netip.ParseAddr(s)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(s)
		addr = withPort.Addr()
	}
	return addr.Unmap().WithZone("")
}
