package netrc_test

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/config/netrc"
)

func TestParseAcceptsGoAndCurlSyntax(t *testing.T) {
	t.Parallel()
	a := netrc.Machine{Name: "a.test", Login: "me", Password: "pw"}
	b := netrc.Machine{Name: "b.test", Login: "you", Password: "wp"}
	tests := []struct {
		name, data string
		want       netrc.Machines
	}{
		{"empty", "", nil},
		{"one line", "machine a.test login me password pw", netrc.Machines{a}},
		{"several lines", "machine a.test\n\tlogin me\r\n\tpassword pw\n", netrc.Machines{a}},
		{"password first", "machine a.test password pw login me", netrc.Machines{a}},
		{"account is skipped", "machine a.test account x login me password pw", netrc.Machines{a}},
		{"two", "machine a.test login me password pw machine b.test login you password wp", netrc.Machines{a, b}},
		{"no password", "machine a.test login me\nmachine b.test login you password wp", netrc.Machines{b}},
		{"default ends a line", "machine a.test login me password pw\ndefault login x password y", netrc.Machines{a}},
		{"default does not complete an entry", "machine a.test login me\ndefault\nlogin x password y", nil},
		{"comments", "# machine c.test login no password no\nmachine a.test login me password pw # why", netrc.Machines{a}},
		{"password starting with #", "machine a.test login me password #pw", netrc.Machines{{Name: "a.test", Login: "me", Password: "#pw"}}},
		{"macro", "macdef init\nmachine c.test login no password no\n\nmachine a.test login me password pw", netrc.Machines{a}},
		{"key without a value", "machine a.test login me password", nil},

		{"byte-order mark", "\ufeffmachine a.test login me password pw\r\n", netrc.Machines{a}},
		{"UTF-16", "\xff\xfe" + strings.Join(strings.Split("machine a.test login me password pw\n", ""), "\x00") + "\x00", netrc.Machines{a}},
		{"quotes", `machine "a.test" login "me" password "pw"`, netrc.Machines{a}},
		{"space in quotes", `machine a.test login me password "p w"`, netrc.Machines{{Name: "a.test", Login: "me", Password: "p w"}}},
		{"escapes in quotes", `machine a.test login me password "p\"\\\tw"`, netrc.Machines{{Name: "a.test", Login: "me", Password: "p\"\\\tw"}}},
		{"backslash without quotes", `machine a.test login me password p\tw`, netrc.Machines{{Name: "a.test", Login: "me", Password: `p\tw`}}},
		{"quote that is not closed", `machine a.test login me password "pw`, netrc.Machines{{Name: "a.test", Login: "me", Password: `"pw`}}},
		{"quotes within a word", `machine a.test login me password "p"w"`, netrc.Machines{{Name: "a.test", Login: "me", Password: `"p"w"`}}},
		{"URL", "machine https://a.test/ login me password pw", netrc.Machines{a}},
		{"URL of a module proxy", "machine https://a.test/go/mod login me password pw", netrc.Machines{a}},
		{"host and path", "machine a.test/go login me password pw", netrc.Machines{a}},
		{"URL with a port", "machine https://a.test:8443 login me password pw", netrc.Machines{{Name: "a.test:8443", Login: "me", Password: "pw"}}},
	}
	for _, test := range tests {
		if got := netrc.Parse([]byte(test.data)); !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

func TestLookupByURLPrefersTheEntryWithTheMatchingPort(t *testing.T) {
	t.Parallel()
	machines := netrc.Parse([]byte(`
machine a.test login host password pw
machine a.test:8443 login port password pw
machine b.test:443 login default password pw
machine [::1]:80 login six password pw`))
	for base, want := range map[string]string{
		"https://a.test/go": "host", "https://a.test:1": "host", "https://A.test:8443": "port",
		"https://b.test": "default", "https://b.test:443": "default", "http://b.test": "", "https://b.test:1": "",
		"http://[::1]": "six", "https://c.test": "",
	} {
		u, err := url.Parse(base)
		if err != nil {
			t.Fatal(err)
		}
		if m, ok := machines.For(u); m.Login != want || ok != (want != "") {
			t.Errorf("%s: %q, %v, want %q", base, m.Login, ok, want)
		}
	}
}

// FuzzParse checks that arbitrary input yields only complete entries, and that a quoted login and
// password round-trip.
func FuzzParse(f *testing.F) {
	f.Add([]byte("machine a.test login me password pw\ndefault login x password y"), "me", "p w")
	f.Add([]byte("macdef x\n\nmachine a login # password #"), `"`, `\`)
	f.Add([]byte("\xff\xfem\x00"), "#", "default")
	f.Fuzz(func(t *testing.T, data []byte, login, password string) {
		for _, m := range netrc.Parse(data) {
			if m.Name == "" || m.Login == "" || m.Password == "" || strings.Contains(m.Name, "/") {
				t.Errorf("invalid entry %q", m)
			}
		}
		for _, value := range []string{login, password} {
			if value == "" || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r == '\ufffd' || !strconv.IsPrint(r) }) {
				return
			}
		}
		quote := func(s string) string { return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(s) + `"` }
		text := "machine a.test login " + quote(login) + " password " + quote(password)
		want := netrc.Machines{{Name: "a.test", Login: login, Password: password}}
		if got := netrc.Parse([]byte(text)); !slices.Equal(got, want) {
			t.Errorf("%s: %q", text, got)
		}
	})
}
