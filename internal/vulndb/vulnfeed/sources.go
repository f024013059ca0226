package vulnfeed

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Sources is a parsed --vulndb list. The zero value is the default list.
type Sources struct {
	off  bool
	list []source
}

type sourceKind int

const (
	urlSource sourceKind = iota + 1
	moduleSource
	fileSource
	defaultSource
)

type source struct {
	kind sourceKind
	name string // without credentials
	url  *url.URL
}

var (
	official = source{kind: urlSource, name: "https://vuln.go.dev", url: &url.URL{Scheme: "https", Host: "vuln.go.dev"}}
	module   = source{kind: moduleSource, name: modulePath}
)

// Off reports whether the database is disabled.
func (s Sources) Off() bool { return s.off }

// Parse parses a comma-separated list of sources, or "off".
//
// URLs, "module" and "default" are main databases: each is a fallback for those before it. Every
// file:// directory or zip is merged into the main database. In a list of files only, the first is the
// main database. An empty list means "default".
func Parse(list string) (Sources, error) {
	if strings.EqualFold(strings.TrimSpace(list), "off") {
		return Sources{off: true}, nil
	}
	var s Sources
	for i, text := range strings.Split(list, ",") {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		src, err := parseSource(text)
		if err != nil {
			return Sources{}, fmt.Errorf("source %d: %w", i+1, err) // the text may contain a password
		}
		if src.kind != fileSource || !slices.ContainsFunc(s.list, func(o source) bool { return o.name == src.name }) {
			s.list = append(s.list, src)
		}
	}
	return s, nil
}

func parseSource(text string) (source, error) {
	switch strings.ToLower(text) {
	case "module":
		return module, nil
	case "default":
		return source{kind: defaultSource}, nil
	case "off":
		return source{}, errors.New(`"off" cannot be combined with other sources`)
	}
	u, err := url.Parse(sysfile.URL(text))
	switch {
	case err != nil || !slices.Contains([]string{"http", "https", "file"}, u.Scheme):
		return source{}, errors.New("expected https://HOST, file:///DIRECTORY, module, default or off")
	case strings.Contains(u.Path, "://") || strings.Contains(u.Path, "|"):
		return source{}, errors.New("separate sources with commas")
	case u.RawQuery != "" || u.Fragment != "":
		return source{}, errors.New("the URL must not have a query or fragment")
	case u.Scheme == "file":
		if u.Host != "" || u.User != nil || !path.IsAbs(u.Path) {
			return source{}, errors.New("a file URL needs an absolute path, as in file:///srv/osv")
		}
		return source{kind: fileSource, name: "file://" + path.Clean(u.Path), url: u}, nil
	case u.Hostname() == "":
		return source{}, errors.New("the URL has no host")
	case strings.Contains(u.Path, "@"):
		return source{}, errors.New(`the URL has "@" after the host: percent-encode the password`)
	case u.User != nil && u.Scheme == "http" && !isLoopback(u.Hostname()):
		return source{}, errors.New("credentials would be sent unencrypted: use https")
	}
	// Some repository managers put a token in the path.
	suffix := strings.TrimRight(u.Path, "/")
	if suffix != "" && suffix != "/-/vulndb" {
		suffix = "/..."
	}
	return source{kind: urlSource, name: u.Scheme + "://" + u.Host + suffix, url: u}, nil
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && ip.Unmap().IsLoopback()
}

// resolve expands "default" and separates the main databases from the files.
func (s Sources) resolve(upstream string) (remote, files []source) {
	list := s.list
	if len(list) == 0 && !s.off {
		list = []source{{kind: defaultSource}}
	}
	for _, src := range list {
		switch {
		case src.kind == fileSource:
			files = append(files, src)
		case src.kind != defaultSource:
			remote = append(remote, src)
		case usesPublicMirror(upstream):
			remote = append(remote, official, module)
		default:
			remote = append(remote, module)
		}
	}
	return remote, files
}

// usesPublicMirror reports whether a GOPROXY list starts with a proxy of the Go project.
func usesPublicMirror(upstream string) bool {
	first, _, _ := strings.Cut(strings.TrimLeft(strings.ReplaceAll(upstream, "|", ","), ", "), ",")
	if first = strings.TrimSpace(first); !strings.Contains(first, "://") {
		first = "https://" + first
	}
	u, err := url.Parse(first)
	return err == nil && strings.HasSuffix(strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")), ".golang.org")
}
