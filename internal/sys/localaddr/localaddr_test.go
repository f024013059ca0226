package localaddr

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
)

func parseAll(text string) (all []netip.Addr) {
	for field := range strings.FieldsSeq(text) {
		all = append(all, netip.MustParseAddr(field))
	}
	return all
}

// fakeNetwork has the given addresses, and routes of the form PREFIX=SOURCE, most specific first.
func fakeNetwork(addrs, routes string) Network {
	hosts := map[string]string{"self": "127.0.1.1", "private": "10.0.0.9", "both": "2001:db8:1::9 10.0.0.9", "far": "198.51.100.9"}
	return Network{
		Lookup: func(_ context.Context, host string) ([]netip.Addr, error) {
			if hosts[host] == "" {
				return nil, errors.New("no such host")
			}
			return parseAll(hosts[host]), nil
		},
		Source: func(_ context.Context, to netip.Addr) (netip.Addr, bool) {
			for route := range strings.FieldsSeq("127.0.0.0/8=127.0.0.1 " + routes) {
				if prefix, source, _ := strings.Cut(route, "="); netip.MustParsePrefix(prefix).Contains(to) {
					return netip.MustParseAddr(source), true
				}
			}
			return netip.Addr{}, false
		},
		Addrs: func() []netip.Addr { return parseAll("127.0.0.1 ::1 fe80::1 " + addrs) },
	}
}

func TestFindChoosesTheAddressThatSeedsCanReach(t *testing.T) {
	t.Parallel()
	const (
		many   = "172.17.0.1 192.0.2.1 10.0.0.1 2001:db8:1::1"
		routes = "10.0.0.0/8=10.0.0.1 0.0.0.0/0=192.0.2.1 ::/0=2001:db8:1::1"
	)
	for _, test := range []struct {
		name, addrs, routes, seeds, want string
		err                              error
	}{
		{"private network beside a public one", many, routes, "private far", "10.0.0.1", nil},
		{"own name resolves to loopback", many, routes, "self private", "10.0.0.1", nil},
		{"first seed does not resolve", many, routes, "unknown private", "10.0.0.1", nil},
		{"seed with both kinds of address", many, routes, "both", "10.0.0.1", nil},
		{"only seed is this machine", many, routes, "self", "192.0.2.1", nil},
		{"no seeds", many, routes, "", "192.0.2.1", nil},
		{"IPv6 only", "2001:db8:1::1", "::/0=2001:db8:1::1", "both", "2001:db8:1::1", nil},
		{"no default route", "10.0.0.1 169.254.0.1", "10.0.0.0/8=10.0.0.1", "far", "10.0.0.1", nil},
		{"several addresses without a route", many, "", "far", "", ErrAmbiguous},
		{"network is not up yet", "", "", "self unknown", "", ErrNoAddress},
		{"one machine without a network", "", "", "self", "127.0.0.1", nil},
	} {
		got, _, err := fakeNetwork(test.addrs, test.routes).Find(t.Context(), strings.Fields(test.seeds))
		if !errors.Is(err, test.err) || err == nil && got.String() != test.want {
			t.Errorf("%s: got %v, %v; want %s, %v", test.name, got, err, test.want, test.err)
		}
	}
}
