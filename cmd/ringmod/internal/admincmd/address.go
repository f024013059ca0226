package admincmd

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/ringmod/ringmod/internal/config/settings"
)

// Addrs splits c.Addr, which Check must have accepted, into its host:port addresses.
func (c *Client) Addrs() []string {
	addrs, _ := ParseAddrs(c.Addr, c.ClusterKeyFile != "")
	return addrs
}

// ParseAddrs splits the value of --addr into host:port addresses. With a cluster key, ports are optional.
func ParseAddrs(list string, hasKey bool) ([]string, error) {
	addrs := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
	if hasKey {
		addrs = settings.WithPort(addrs, settings.GRPCPort)
	}
	for _, addr := range addrs {
		if _, port, err := net.SplitHostPort(addr); err != nil || strings.HasPrefix(port, "//") {
			if !hasKey && !strings.Contains(addr, ":") {
				return nil, settings.Usagef("--addr %q must be host:port, because no cluster key is set: add the port, or set --cluster-key-file to operator.key", addr)
			}
			return nil, settings.Usagef("--addr %q must be host:port", addr)
		}
	}
	if len(addrs) == 0 {
		return nil, settings.Usagef("--addr %q must be host:port", list)
	}
	return addrs, nil
}

// connect returns a lazy connection to the first member that responds. gRPC gives each address a
// head start of 250 ms before it also tries the next.
func (c *Client) connect(dial func(context.Context, string) (net.Conn, error), options ...grpc.DialOption) (*grpc.ClientConn, error) {
	members := manual.NewBuilderWithScheme("members")
	var state resolver.State
	for _, addr := range c.Addrs() {
		state.Endpoints = append(state.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: addr}}})
	}
	members.InitialState(state)
	return grpc.NewClient("members:///"+c.Addrs()[0], append(options, grpc.WithResolvers(members), grpc.WithContextDialer(dial))...)
}
