package presence

import (
	"cmp"
	"net"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// GatewayAddress returns where clients reach a gateway, or "" if g is nil. It is a URL if the gateway reports one, or else host:port.
func GatewayAddress(g *ringmodv1.GatewayReport) string {
	return cmp.Or(g.GetUrl(), HostAddress(g.GetHost(), g.GetAddress()))
}

// HostAddress returns a listen address with the machine's host name in place of a wildcard.
func HostAddress(host, listen string) string {
	if ip, port, _ := net.SplitHostPort(listen); host != "" && net.ParseIP(ip).IsUnspecified() {
		return net.JoinHostPort(host, port)
	}
	return listen
}
