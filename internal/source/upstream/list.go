package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

type entryKind uint8

const (
	proxyEntry entryKind = iota + 1 // http or https
	fileEntry
	directEntry
	offEntry
	sumdbEntry // a checksum database contacted directly; never part of a GOPROXY list
)

// entry is one element of a GOPROXY list.
type entry struct {
	kind    entryKind
	base    *url.URL // set for proxyEntry and fileEntry
	source  *source  // set for proxyEntry and sumdbEntry
	onError bool     // followed by "|": any error falls through to the next entry
	name    string   // for display; contains no credentials

	id    string // its place in the flags
	route egress.Source
	rest  []entry // during the fetch of a zip, its module's list from this entry on; see body.failOver
}

// sourceName returns the Response.Source of e's files.
func (e entry) sourceName() string {
	if e.source != nil {
		return e.source.host.Name()
	}
	return e.name
}

// isPublic reports whether e is a proxy run by the Go project.
func (e entry) isPublic() bool {
	return e.kind == proxyEntry && isGoProject(e.base)
}

func isGoProject(u *url.URL) bool {
	return strings.HasSuffix(strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")), ".golang.org")
}

// parseList parses a GOPROXY list, which may be empty. Compare cmd/go's modfetch/proxy.go.
func parseList(list string) ([]entry, error) {
	items := goenv.Split(list)
	if len(items) == 0 && list != "" {
		return nil, fmt.Errorf("upstream list contains no entries: specify a proxy such as https://mirror.example.com, or \"off\"")
	}
	var entries []entry
	for i, item := range items {
		e, err := parseEntry(item.Text)
		if err != nil {
			return nil, fmt.Errorf("upstream entry %d (%s): %w", i+1, redact(item.Text), err)
		}
		e.onError = item.Sep == "|"
		entries = append(entries, e)
		if e.kind == directEntry || e.kind == offEntry {
			break
		}
	}
	return entries, nil
}

// badSeparator matches entries separated by whitespace or a semicolon. Another entry must follow
// the separator, because URL paths may contain semicolons and directory names may contain spaces.
var badSeparator = regexp.MustCompile(`[\s;](\w+://|(?i:direct|off)$)`)

var errBadSeparator = errors.New("multiple entries must be separated by , or |")

func parseEntry(text string) (entry, error) {
	switch word := strings.ToLower(text); word {
	case "off":
		return entry{kind: offEntry, name: word}, nil
	case "direct":
		return entry{kind: directEntry, name: word}, nil
	}
	if badSeparator.MatchString(text) {
		return entry{}, errBadSeparator
	}
	base, err := url.Parse(goenv.WithScheme(sysfile.URL(text)))
	if err != nil {
		return entry{}, fmt.Errorf("not a valid URL") // the parser's error may quote a password
	}
	e := entry{base: base, name: redact(base.String())}
	switch base.Scheme {
	case "http", "https":
		e.kind = proxyEntry
		return e, checkProxyURL(base)
	case "file":
		e.kind = fileEntry
		if *base != (url.URL{Scheme: base.Scheme, Path: base.Path, RawPath: base.RawPath}) {
			return entry{}, fmt.Errorf("a file URL must contain only a path, as in file:///dir")
		}
		e.name = "file://" + base.Path
		return e, nil
	case "":
		return entry{}, fmt.Errorf("missing scheme: use https://HOST or file:///dir")
	default:
		return entry{}, fmt.Errorf("scheme must be https, http or file")
	}
}

func checkProxyURL(base *url.URL) error {
	if base.Hostname() == "" {
		return fmt.Errorf("missing host")
	}
	if strings.ContainsAny(base.Path, " \t") {
		return errBadSeparator
	}
	if base.User != nil && !maySendCredentials(base) {
		return fmt.Errorf("credentials would be sent unencrypted: use https")
	}
	return nil
}

// maySendCredentials reports whether credentials sent to u are safe from eavesdropping.
func maySendCredentials(u *url.URL) bool {
	return u.Scheme == "https" || isLoopback(u.Hostname())
}

func isLoopback(hostname string) bool {
	hostname = strings.ToLower(strings.TrimSuffix(hostname, "."))
	if hostname == "localhost" || strings.HasSuffix(hostname, ".localhost") {
		return true
	}
	ip, err := netip.ParseAddr(hostname)
	return err == nil && ip.Unmap().IsLoopback()
}

// redact reduces an entry, which need not be a valid URL, to its scheme and host.
func redact(text string) string {
	scheme := ""
	if name, rest, ok := strings.Cut(text, "://"); ok && !strings.Contains(name, "@") {
		scheme, text = name+"://", rest
	}
	rest := text[strings.LastIndexByte(text, '@')+1:]
	if i := strings.IndexAny(rest, "/?#"); i >= 0 && rest[i:] != "/" {
		rest = rest[:i] + "/…"
	}
	return scheme + strings.TrimSuffix(rest, "/")
}

// DropSelf removes from a GOPROXY list the entries that point to one of the addresses in self, on
// which this process listens. It returns the remaining entries with their separators, and the
// dropped entries in redacted form. In self, 0.0.0.0 or :: stands for all addresses of this
// machine.
//
// It resolves an entry's host name only if the entry's port matches one in self. Loops through
// another proxy are detected by the Via header instead.
func DropSelf(list string, self []netip.AddrPort) (kept string, dropped []string) {
	ownName, _ := os.Hostname()
	var ownIPs []netip.Addr
	addrs, _ := net.InterfaceAddrs() // on error, only loopback addresses are recognized
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			ownIPs = append(ownIPs, prefix.Addr().Unmap())
		}
	}
	return dropSelf(list, machine{ownName, ownIPs, lookupHost}, self)
}

type machine struct {
	name   string
	ips    []netip.Addr
	lookup func(host string) []netip.Addr // if nil, names are not resolved
}

func lookupHost(host string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return ips
}

func dropSelf(list string, m machine, self []netip.AddrPort) (kept string, dropped []string) {
	var items []goenv.Entry
	for _, item := range goenv.Split(list) {
		if m.pointsTo(item.Text, self) {
			dropped = append(dropped, redact(goenv.WithScheme(item.Text)))
			continue
		}
		items = append(items, item)
	}
	if len(dropped) == 0 {
		return list, nil
	}
	return goenv.Join(items), dropped
}

// pointsTo reports whether text, a GOPROXY entry, is the URL of one of the listeners in self.
func (m machine) pointsTo(text string, self []netip.AddrPort) bool {
	u, err := url.Parse(goenv.WithScheme(text))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") {
		return false
	}
	port := u.Port()
	port = cmp.Or(port, map[string]string{"http": "80", "https": "443"}[u.Scheme])
	return slices.ContainsFunc(self, func(addr netip.AddrPort) bool {
		return fmt.Sprint(addr.Port()) == strings.TrimLeft(port, "0") && m.reaches(u.Hostname(), addr.Addr().Unmap())
	})
}

// reaches reports whether a connection to hostname arrives at a listener on ip.
func (m machine) reaches(hostname string, ip netip.Addr) bool {
	hostname = strings.ToLower(strings.TrimSuffix(hostname, "."))
	local := ip.IsLoopback() || ip.IsUnspecified()
	to, err := netip.ParseAddr(hostname)
	if err != nil {
		short, _, _ := strings.Cut(strings.ToLower(m.name), ".")
		own := m.name != "" && (hostname == strings.ToLower(m.name) || hostname == short)
		if own || (local && isLoopback(hostname)) {
			return true
		}
		return m.lookup != nil && slices.ContainsFunc(m.lookup(hostname), func(to netip.Addr) bool { return m.reaches(to.String(), ip) })
	}
	to = to.Unmap()
	switch {
	case to.IsUnspecified():
		return local
	case ip.IsUnspecified():
		return to.IsLoopback() || slices.Contains(m.ips, to)
	default:
		return to == ip
	}
}
