package upstream

import (
	"net/url"
	"strings"
)

// SameRepository reports whether two URLs have the same host and path, apart from a ".git" suffix.
// Ports count only if the schemes are equal, because each protocol has its own.
func SameRepository(a, b string) bool {
	x, errX := url.Parse(a)
	y, errY := url.Parse(b)
	if errX != nil || errY != nil || x.Host == "" || y.Host == "" {
		return a == b
	}
	samePath := repositoryPath(x) == repositoryPath(y) && x.RawQuery == y.RawQuery
	samePort := x.Scheme != y.Scheme || portOf(x) == portOf(y)
	return strings.EqualFold(x.Hostname(), y.Hostname()) && samePath && samePort
}

func repositoryPath(u *url.URL) string {
	return strings.TrimSuffix(strings.TrimSuffix(u.Path, "/"), ".git")
}

// portOf returns "" for the default port of the scheme.
func portOf(u *url.URL) string {
	switch u.Scheme + ":" + u.Port() {
	case "http:80", "https:443", "ssh:22":
		return ""
	}
	return u.Port()
}
