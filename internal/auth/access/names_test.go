package access_test

import (
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

func TestTwoPeopleNeverShareAName(t *testing.T) {
	t.Parallel()
	l, issuer, _ := startList(t, signInLine+peopleLine+"group=go publish=*\n")
	long, seen := strings.Repeat("a", 300), map[string]bool{}
	for i, person := range []oidctest.Claims{
		{"preferred_username": "Иван"},
		{"preferred_username": "Олег"},
		{"preferred_username": "Олег"},
		{"preferred_username": long + "1"},
		{"preferred_username": long + "2"},
		{"email": long + "@a.test"},
		{"email": long + "@b.test"},
		{"email": "kim@a.test"},
		{"preferred_username": "kim@a.test"},
		{"email": "o'neil@a.test"},
		{"email": "o_neil@a.test"},
	} {
		maps.Copy(person, oidctest.Claims{"aud": "cli", "sub": strconv.Itoa(i), "groups": []string{"go"}, "email_verified": true})
		v := l.MayPublish(t.Context(), basic(issuer.Token(person)), "a.test/m")
		if seen[v.Name] || len(v.Name) > 150 || v.Publisher != "oidc:https://issuer.test "+strconv.Itoa(i) {
			t.Errorf("person %d: got %+v", i, v)
		}
		seen[v.Name] = true
	}
}

func TestOneNameAtTwoIssuersIsTwoReaders(t *testing.T) {
	t.Parallel()
	const rest = " * audience=" + oidctest.Audience + " claim.repository_owner_id=42\n"
	file := write(t, "ci oidc:https://a.test"+rest+"ci oidc:https://b.test"+rest, 0o644)
	nameAt := func(url string) string {
		issuer := oidctest.New(t, url)
		l, err := access.New(access.Config{File: file, OIDC: oidc.Config{Transport: issuer}})
		if err != nil {
			t.Fatal(err)
		}
		return l.Judge(t.Context(), basic(issuer.Token(nil)), "a.test/m").Name
	}
	if a, b := nameAt("https://a.test"), nameAt("https://b.test"); a == b || !strings.HasPrefix(a, "ci:acme/app#") {
		t.Errorf("got %q and %q", a, b)
	}
}
