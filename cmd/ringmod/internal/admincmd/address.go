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

// Addrs splits c.Addr into its host:port addresses.
func (c *Client) Addrs() []string {
	return strings.FieldsFunc(c.Addr, func(r rune) bool { return r == ',' || r == ' ' })
}

func (c *Client) checkAddrs() error {
	addrs := c.Addrs()
	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return settings.Usagef("--addr %q must be host:port", addr)
		}
	}
	if len(addrs) == 0 {
		return settings.Usagef("--addr %q must be host:port", c.Addr)
	}
	return nil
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
