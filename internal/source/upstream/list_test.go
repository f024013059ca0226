package upstream

import (
	"net/netip"
	"os"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestDropSelfRemovesEntriesThatPointToThisProcess(t *testing.T) {
	t.Parallel()
	m := machine{name: "Box.corp.test", ips: []netip.Addr{netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("2001:db8::7")}}
	tests := []struct {
		list, self string
		kept       string
		dropped    string
	}{
		{"https://proxy.test,direct", "127.0.0.1:8080", "https://proxy.test,direct", ""},
		{"http://127.0.0.1:8080,https://proxy.test|direct", "127.0.0.1:8080", "https://proxy.test|direct", "http://127.0.0.1:8080"},
		{"http://localhost:8080", "127.0.0.1:8080", "", "http://localhost:8080"},
		{"http://localhost:8080", "[::1]:8080", "", "http://localhost:8080"},
		{"http://a.localhost:8080/x|off", "[::]:8080", "off", "http://a.localhost:8080/…"},
		{"http://127.0.0.1:8081,direct", "127.0.0.1:8080", "http://127.0.0.1:8081,direct", ""},
		{"http://127.0.0.2:8080", "127.0.0.1:8080", "http://127.0.0.2:8080", ""},
		{"http://127.0.0.2:8080", "0.0.0.0:8080", "", "http://127.0.0.2:8080"},
		{"http://0.0.0.0:8080", "127.0.0.1:8080", "", "http://0.0.0.0:8080"},
		{"http://[::ffff:127.0.0.1]:8080", "127.0.0.1:8080", "", "http://[::ffff:127.0.0.1]:8080"},
		{"http://192.0.2.7:8080", "0.0.0.0:8080", "", "http://192.0.2.7:8080"},
		{"http://[2001:db8::7]:8080", "[::]:8080", "", "http://[2001:db8::7]:8080"},
		{"http://192.0.2.8:8080", "0.0.0.0:8080", "http://192.0.2.8:8080", ""},
		{"http://192.0.2.7:8080", "127.0.0.1:8080", "http://192.0.2.7:8080", ""},
		{"http://192.0.2.7:8080", "192.0.2.7:8080", "", "http://192.0.2.7:8080"},
		{"http://localhost:8080", "192.0.2.7:8080", "http://localhost:8080", ""},
		{"http://BOX.corp.test:8080|http://box:8080,http://box.other.test:8080", "192.0.2.7:8080", "http://box.other.test:8080", "http://BOX.corp.test:8080 http://box:8080"},
		{"http://localhost,https://localhost", "127.0.0.1:80", "https://localhost", "http://localhost"},
		{"localhost.:443", "127.0.0.1:443", "", "https://localhost.:443"},
		{"https://a.test,http://me:secret@localhost:8080|https://b.test", "127.0.0.1:8080", "https://a.test,https://b.test", "http://localhost:8080"},
		{"https://a.test|http://localhost:8080,https://b.test", "127.0.0.1:8080", "https://a.test|https://b.test", "http://localhost:8080"},
		{"https://a.test|http://localhost:8080", "127.0.0.1:8080", "https://a.test", "http://localhost:8080"},
		{"file:///srv,off", "127.0.0.1:8080", "file:///srv,off", ""},
	}
	for _, test := range tests {
		kept, dropped := dropSelf(test.list, m, []netip.AddrPort{netip.MustParseAddrPort(test.self)})
		if got := strings.Join(dropped, " "); kept != test.kept || got != test.dropped {
			t.Errorf("%s, listening on %s: kept %q, dropped %q, want %q, %q", test.list, test.self, kept, got, test.kept, test.dropped)
		}
	}
	if name, err := os.Hostname(); err == nil {
		list := "http://" + name + ":8080,http://127.0.0.1:8080,direct"
		if kept, _ := DropSelf(list, []netip.AddrPort{netip.MustParseAddrPort("[::]:8080")}); kept != "direct" {
			t.Errorf("DropSelf(%q) = %q, want direct", list, kept)
		}
	}
}

// FuzzList checks that parsing a GOPROXY list never panics or reveals a password, and that a valid
// list is still valid after DropSelf.
func FuzzList(f *testing.F) {
	f.Add("https://me:PASSWORD@host.test/x|direct")
	f.Add("me:PASSWORD@host.test,off,file:///x")
	f.Add("http://localhost:8080|,https://[::1]:8080")
	f.Fuzz(func(t *testing.T, list string) {
		entries, err := parseList(list)
		if err == nil {
			for _, e := range entries {
				if e.base != nil && e.base.User != nil && strings.Contains(e.name, "@") {
					t.Errorf("%q shows as %q", list, e.name)
				}
			}
		} else if strings.Contains(list, "PASSWORD@") && strings.Contains(err.Error(), "PASSWORD@") {
			t.Errorf("%q: %v", list, err)
		}
		kept, _ := dropSelf(list, machine{name: "box"}, []netip.AddrPort{netip.MustParseAddrPort("[::]:8080")})
		if err == nil && kept != "" {
			if _, err := parseList(kept); err != nil {
				t.Errorf("%q becomes %q: %v", list, kept, err)
			}
		}
	})
}

func FuzzOneLine(f *testing.F) {
	f.Add("not found: x\nmore")
	f.Add(strings.Repeat("é", 300))
	f.Add("\x1b[2J\xff\u202e\r\n")
	f.Fuzz(func(t *testing.T, s string) {
		got := oneLine(s)
		if len(got) > maxText || !utf8.ValidString(got) || strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("oneLine(%q) = %q", s, got)
		}
	})
}

func TestParseContentRangeAcceptsOnlyValidByteRanges(t *testing.T) {
	t.Parallel()
	tests := []struct {
		value        string
		start, total int64
		ok           bool
	}{
		{"bytes 5-9/10", 5, 10, true},
		{"bytes 0-0/*", 0, -1, true},
		{"bytes 5-9/9", 0, 0, false},
		{"bytes 9-5/10", 0, 0, false},
		{"bytes */10", 0, 0, false},
		{"items 5-9/10", 0, 0, false},
		{"bytes 5-9", 0, 0, false},
		{"bytes -5-9/10", 0, 0, false},
		{"", 0, 0, false},
	}
	for _, test := range tests {
		start, total, ok := parseContentRange(test.value)
		if ok != test.ok || ok && (start != test.start || total != test.total) {
			t.Errorf("%q: %d, %d, %v, want %d, %d, %v", test.value, start, total, ok, test.start, test.total, test.ok)
		}
	}
}
