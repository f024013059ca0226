package main

import (
	"net/url"
	"os"
	"regexp"
	"strings"
)

// escapeProxyVariables percent-encodes the credentials of forward proxies. Otherwise a part of a
// password can be read as the host, which is then looked up and shown in errors.
func escapeProxyVariables() {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		if value := os.Getenv(name); value != "" {
			_ = os.Setenv(name, escapeCredentials(value)) // the name and value are valid
		}
	}
}

func escapeCredentials(proxy string) string {
	scheme := regexp.MustCompile(`^(?i:https?|socks\w+)://`).FindString(proxy)
	at := strings.LastIndexByte(proxy, '@')
	if at < 0 {
		return proxy
	}
	credentials := proxy[len(scheme):at]
	if _, err := url.Parse("http://" + credentials + "@host"); err == nil && !strings.ContainsAny(credentials, "/?#") {
		return proxy
	}
	user, password, _ := strings.Cut(credentials, ":")
	return scheme + url.UserPassword(user, password).String() + proxy[at:]
}
