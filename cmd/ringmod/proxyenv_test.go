package main

import (
	"net/url"
	"testing"
)

func FuzzProxyPasswordIsNeverReadAsTheHost(f *testing.F) {
	for _, password := range []string{"a@tulip#7", "1/x", "a?b", "100%", "a b", "a%40b", "x://y"} {
		f.Add(password)
	}
	f.Fuzz(func(t *testing.T, password string) {
		u, err := url.Parse(escapeCredentials("http://bob:" + password + "@proxy.test:3128"))
		if err != nil || u.Host != "proxy.test:3128" {
			t.Fatalf("got %v, %v", u, err)
		}
		decoded, _ := url.PathUnescape(password)
		if got, _ := u.User.Password(); got != password && got != decoded {
			t.Errorf("the password is %q", got)
		}
	})
}
