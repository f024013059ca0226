package forwarded

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

const proxy = "10.0.0.1:4000"

var trusted = Trusted{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("fe80::/64")}

func TestParseAcceptsOnlyAddressesAndPrefixes(t *testing.T) {
	t.Parallel()
	for item, want := range map[string]string{
		"10.0.0.5": "10.0.0.5/32", "10.0.0.0/8": "10.0.0.0/8", "::1": "::1/128", "::/0": "::/0",
		"::ffff:10.0.0.5": "10.0.0.5/32", "::ffff:10.0.0.0/104": "10.0.0.0/8",
	} {
		if got, err := Parse([]string{item}); err != nil || !slices.Equal(got, Trusted{netip.MustParsePrefix(want)}) {
			t.Errorf("Parse(%q) = %v, %v, want %s", item, got, err, want)
		}
	}
	for _, item := range []string{"", "*", "proxy.example.com", "10.0.0.5:80", "10.0.0.0/33", "10.0.0.5/8", "::ffff:0:0/90", "fe80::1%eth0"} {
		if got, err := Parse([]string{"::1", item}); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", item, got)
		}
	}
}

var requests = []struct {
	name, peer string
	header     []string
	want       string
	more       bool
}{
	{"no header", proxy, nil, "10.0.0.1", false},
	{"untrusted peer", "192.0.2.1:1", []string{"192.0.2.2"}, "192.0.2.1", true},
	{"peer without an address", "pipe", []string{"192.0.2.2"}, "pipe", true},
	{"peer with a zone", "[fe80::1%eth0]:1", []string{"192.0.2.2"}, "192.0.2.2", false},
	{"one proxy", proxy, []string{"192.0.2.2"}, "192.0.2.2", false},
	{"two proxies", proxy, []string{"192.0.2.2,\t10.0.0.2"}, "192.0.2.2", false},
	{"entry from the client", proxy, []string{"10.0.0.3, 192.0.2.2"}, "192.0.2.2", true},
	{"several lines", proxy, []string{"192.0.2.3", "192.0.2.2, 10.0.0.3", "10.0.0.2"}, "192.0.2.2", true},
	{"client in the trusted network", proxy, []string{"10.0.0.3, 10.0.0.2"}, "10.0.0.3", false},
	{"port", proxy, []string{"192.0.2.2:80"}, "192.0.2.2", false},
	{"IPv6", proxy, []string{"2001:DB8:0::1"}, "2001:db8::1", false},
	{"brackets", proxy, []string{"[2001:db8::1], [fe80::2]:80"}, "2001:db8::1", false},
	{"zone", proxy, []string{"2001:db8::1%text"}, "2001:db8::1", false},
	{"mapped", "[::ffff:10.0.0.1]:1", []string{"::ffff:192.0.2.2, ::ffff:10.0.0.2"}, "192.0.2.2", false},
	{"empty entries", proxy, []string{"192.0.2.2, ,", ""}, "192.0.2.2", false},
	{"invalid entry", proxy, []string{"192.0.2.2, unknown, 10.0.0.2"}, "10.0.0.2", true},
	{"too many entries", proxy, []string{"192.0.2.2" + strings.Repeat(",10.0.0.2", maxHops)}, "10.0.0.2", true},
}

func TestClientAddrIsTheRightmostUntrustedAddress(t *testing.T) {
	t.Parallel()
	for _, r := range requests {
		if got, more := trusted.ClientAddr(r.peer, r.header); got != r.want || more != r.more {
			t.Errorf("%s: got %s, %t, want %s, %t", r.name, got, more, r.want, r.more)
		}
	}
}

func FuzzClientAddr(f *testing.F) {
	for _, r := range requests {
		f.Add(strings.Join(r.header, "\n"))
	}
	f.Fuzz(func(t *testing.T, header string) {
		lines := strings.Split(header, "\n")
		got, _ := trusted.ClientAddr(proxy, lines)
		if addr, err := netip.ParseAddr(got); err != nil || addr.Unmap().WithZone("").String() != got {
			t.Errorf("%q is not a canonical address", got)
		}
		if joined, _ := trusted.ClientAddr(proxy, []string{strings.Join(lines, ",")}); joined != got {
			t.Errorf("got %s from one line, and %s from several", joined, got)
		}
		const client = "192.0.2.1"
		direct, _ := trusted.ClientAddr(client+":1", lines)
		proxied, _ := trusted.ClientAddr(proxy, append(lines, client))
		if direct != client || proxied != client {
			t.Errorf("the client's header changed its address: %s directly, %s through a proxy", direct, proxied)
		}
	})
}
