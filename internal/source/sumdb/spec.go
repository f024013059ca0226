package sumdb

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"github.com/ringmod/ringmod/internal/target"
)

// Special GOSUMDB values. The key and alias match cmd/go/internal/modfetch/key.go and sumdb.go.
const (
	publicName  = "sum.golang.org"
	publicKey   = "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"
	chinaAlias  = "sum.golang.google.cn"
	disabledAll = "off"
)

// Spec identifies a checksum database and how to reach it. The zero Spec means no database.
type Spec struct {
	Name string // host, or host/path
	Key  string // verifier key in the format of golang.org/x/mod/sumdb/note
	// URL is the explicitly configured address. If nil, the address is https://Name.
	URL *url.URL
	// Direct is true if URL is set. As in cmd/go, upstream proxies are then bypassed.
	Direct bool
}

// Off reports whether s names no database.
func (s Spec) Off() bool { return s.Name == "" }

// ParseSpec parses a GOSUMDB value (see cmd/go/internal/modfetch/sumdb.go): either "off", or a
// well-known database name or a verifier key, optionally followed by a space and a URL. Errors
// never include the URL, which may contain a password.
func ParseSpec(s string) (Spec, error) {
	if strings.EqualFold(s, disabledAll) {
		return Spec{}, nil
	}
	if strings.EqualFold(s, chinaAlias) {
		s = publicName + " https://" + chinaAlias
	}
	fields := strings.Fields(s)
	if len(fields) == 0 || len(fields) > 2 {
		return Spec{}, fmt.Errorf("checksum database: expected \"NAME [URL]\", \"NAME+HASH+KEY [URL]\" or \"off\"; got %d fields", len(fields))
	}
	spec, err := parseKey(fields[0])
	if err != nil || len(fields) == 1 {
		return spec, err
	}
	spec.Direct = true
	spec.URL, err = url.Parse(fields[1])
	if err != nil {
		return Spec{}, fmt.Errorf("checksum database %s: invalid URL", spec.Name)
	}
	isHTTP := spec.URL.Scheme == "http" || spec.URL.Scheme == "https"
	if !isHTTP || spec.URL.Host == "" {
		return Spec{}, fmt.Errorf("checksum database %s: URL must start with https://HOST or http://HOST", spec.Name)
	}
	return spec, nil
}

func parseKey(key string) (Spec, error) {
	if strings.EqualFold(key, publicName) {
		key = publicKey
	}
	verifier, err := note.NewVerifier(key)
	if err != nil {
		name, _, _ := strings.Cut(key, "://") // the rest may contain a password
		return Spec{}, fmt.Errorf("unknown checksum database %q: specify its key as NAME+HASH+KEY", name)
	}
	name := verifier.Name()
	if err := checkName(name); err != nil {
		return Spec{}, fmt.Errorf("checksum database %q: %w", name, err)
	}
	return Spec{Name: name, Key: key}, nil
}

// checkName accepts host[/path] as cmd/go does, provided that the name is unambiguous within a
// target. For example, it must not contain "/lookup/".
func checkName(name string) error {
	errName := errors.New("the name must be HOST or HOST/PATH")
	u, err := url.Parse("https://" + name)
	if err != nil || u.Host == "" || u.RawPath != "" || *u != (url.URL{Scheme: "https", Host: u.Host, Path: u.Path}) {
		return errName
	}
	for _, rest := range []string{"supported", "latest", "lookup/a.b/c@v1.0.0", "tile/8/0/000"} {
		t, err := target.ForSumdb(name, rest)
		if err != nil || t.DB != name || t.Rest != rest {
			return errName
		}
	}
	return nil
}
