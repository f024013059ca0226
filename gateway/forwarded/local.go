package forwarded

import (
	"net/http"
	"strings"
)

// IsLocal reports whether r shows no sign of coming from another machine. A loopback peer alone does not show that:
// a reverse proxy on this machine is one too, and so is a browser that a web page has sent here by DNS rebinding.
// A proxy normally adds a header or, like nginx by default, uses HTTP/1.0. The page's requests have its host name.
func IsLocal(r *http.Request) bool {
	if !r.ProtoAtLeast(1, 1) || !parseAddr(r.RemoteAddr).IsLoopback() || !isLoopbackHost(r.Host) {
		return false
	}
	for name := range r.Header {
		if isForwardingHeader(name) {
			return false
		}
	}
	return true
}

func isLoopbackHost(host string) bool {
	name, _, _ := strings.Cut(host, ":")
	return strings.EqualFold(strings.TrimSuffix(name, "."), "localhost") || parseAddr(host).IsLoopback()
}

// isForwardingHeader reports whether proxies add the header with the given canonical name.
func isForwardingHeader(name string) bool {
	switch name {
	case "Via", "X-Real-Ip", "Cf-Connecting-Ip", "Cdn-Loop":
		return true
	}
	return strings.Contains(name, "Forwarded") || strings.HasSuffix(name, "Client-Ip") ||
		strings.HasPrefix(name, "X-Original-") || strings.HasPrefix(name, "X-Envoy-")
}
