package settings

import (
	"net"
	"net/netip"
	"strings"
)

// The default ports for cluster traffic.
const (
	GRPCPort   = "8082"
	GossipPort = "8083"
)

// WithPort returns addrs with port added to each host name or IP address that has none. Other
// elements are unchanged, even if they are malformed.
func WithPort(addrs []string, port string) (completed []string) {
	for _, addr := range addrs {
		if ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")); err == nil {
			addr = net.JoinHostPort(ip.String(), port)
		} else if addr != "" && !strings.ContainsAny(addr, ":/[]") {
			addr += ":" + port
		}
		completed = append(completed, addr)
	}
	return completed
}

// Host returns addr without its port, if it has one.
func Host(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}
