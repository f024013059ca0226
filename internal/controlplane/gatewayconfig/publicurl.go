package gatewayconfig

import (
	"errors"
	"net/url"
	"path"
	"strings"
)

// ParsePublicURL parses the URL at which clients reach a gateway behind an ingress or reverse
// proxy. The scheme defaults to https.
func ParsePublicURL(text string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "" || !IsPlainHost(u.Host) || (u.Scheme != "https" && u.Scheme != "http"):
		return nil, errors.New("must be a URL such as https://tools.example.com/go")
	case u.User != nil:
		return nil, errors.New("must not contain a user name or password")
	case u.RawQuery != "" || u.Fragment != "":
		return nil, errors.New("must not contain a query (?) or fragment (#)")
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimSuffix(path.Clean("/"+u.Path), "/")}, nil
}

// IsPlainHost reports whether a host and port are not empty, and are safe to print in a page or a command.
func IsPlainHost(host string) bool {
	return host != "" && strings.Trim(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:[]") == ""
}
