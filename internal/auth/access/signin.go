package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/policy"
)

const (
	defaultGrace = 24 * time.Hour
	// maxExtension limits grace= and read-only-lifetime=.
	maxExtension = 72 * time.Hour
)

// signIn is the line of a token file that names the clients through which people sign in. It grants nothing.
type signIn struct {
	cli, web     oidc.Client
	confidential bool // the line has a secret that gateways do not publish
	groupsClaim  string

	grace            time.Duration // how long an expired sign-in token reads while the provider is down
	gracePrivate     bool
	readOnlyLifetime time.Duration

	// These derive from the other lines.
	selection string // see table.selection
	published string // see table.publishedPatterns
}

// isSignIn tells such a line from a grant with the same name, whose third field has patterns.
func isSignIn(fields []string) bool {
	return len(fields) > 1 && fields[0] == "sign-in" && isTrust(fields[:2]) && (len(fields) == 2 || strings.Contains(fields[2], "="))
}

func isSecretField(name string) bool { return name == "web-secret" || name == "public-secret" }

func parseSignIn(fields []string) (*signIn, error) {
	issuer, err := parseIssuer(fields[1])
	if err != nil {
		return nil, err
	}
	s := &signIn{cli: oidc.Client{Issuer: issuer}, web: oidc.Client{Issuer: issuer}}
	var grace, graceModules, lifetime string
	settings := map[string]*string{
		"client": &s.cli.ID, "public-secret": &s.cli.Secret, "redirect": &s.cli.Redirect, "scope": &s.cli.Scopes,
		"web-client": &s.web.ID, "web-secret": &s.web.Secret, "omit-scope": &s.cli.OmitScopes, "groups-claim": &s.groupsClaim,
		"grace": &grace, "grace-modules": &graceModules, "read-only-lifetime": &lifetime,
	}
	for i, field := range fields[2:] {
		name, value, _ := strings.Cut(field, "=")
		switch value = textfile.Unquote(value); {
		case settings[name] == nil:
			return nil, fmt.Errorf("field %d is unknown: sign-in accepts %s=", i+3, strings.Join(slices.Sorted(maps.Keys(settings)), "=, "))
		case *settings[name] != "" || value == "":
			return nil, fmt.Errorf("%s= must have exactly one value", name)
		}
		*settings[name] = value
	}
	if s.cli.ID == "" {
		return nil, errors.New("sign-in requires client= with the ID of a public client at the provider")
	}
	if err := cmp.Or(s.setLifetimes(grace, graceModules, lifetime), checkOmitted(s.cli.OmitScopes)); err != nil {
		return nil, err
	}
	s.groupsClaim = cmp.Or(s.groupsClaim, "groups")
	s.confidential = s.web.Secret != ""
	s.web.Scopes, s.web.OmitScopes = s.cli.Scopes, s.cli.OmitScopes
	if s.web.ID == "" {
		s.web.ID, s.web.Secret = s.cli.ID, cmp.Or(s.web.Secret, s.cli.Secret)
	}
	_, err = oidc.ParseRedirect(s.cli.Redirect)
	return s, err
}

func checkOmitted(list string) error {
	for scope := range strings.SplitSeq(list, ",") {
		if !slices.Contains([]string{"", "email", "profile", "groups", "offline_access"}, scope) {
			return errors.New("omit-scope= accepts email, profile, groups and offline_access, separated by commas")
		}
	}
	return nil
}

func (s *signIn) setLifetimes(grace, graceModules, readOnly string) (err error) {
	if !slices.Contains([]string{"", "public", "all"}, graceModules) {
		return errors.New("grace-modules= must be public or all")
	}
	s.gracePrivate = graceModules == "all"
	if s.grace, err = parseExtension("grace", grace, defaultGrace); err != nil {
		return err
	}
	s.readOnlyLifetime, err = parseExtension("read-only-lifetime", readOnly, 0)
	return err
}

func parseExtension(field, text string, unset time.Duration) (time.Duration, error) {
	switch text {
	case "":
		return unset, nil
	case "off":
		return 0, nil
	}
	d, err := policy.ParseAge(text)
	if err != nil || d > maxExtension {
		return 0, fmt.Errorf("%s= must be off or a duration of at most %.0fh, such as 30m or 8h", field, maxExtension.Hours())
	}
	return d, nil
}

// isClientOf reports whether a token comes from a sign-in through one of the clients. s may be nil.
func (s *signIn) isClientOf(token *oidc.Token) bool {
	return s != nil && token.Issuer == s.cli.Issuer && (token.IsFor(s.cli.ID) || token.IsFor(s.web.ID))
}

func (t *table) addSignIn(fields []string) (confidential bool, err error) {
	if t.signIn != nil {
		return false, errors.New("duplicate sign-in: people sign in at one provider")
	}
	if t.signIn, err = parseSignIn(fields); err != nil {
		return false, err
	}
	return t.signIn.confidential, nil
}

// checkSignIn fails if people could sign in, but never get access.
func (t *table) checkSignIn() error {
	if t.signIn != nil && len(t.people) == 0 {
		return fmt.Errorf("no line grants access to the people who sign in: add one such as 'developers oidc:%s * group=NAME'", t.signIn.cli.Issuer)
	}
	return nil
}

// SignInClients returns the clients of 'ringmod login' and of the web UI, if people can sign in. l may be nil.
func (l *List) SignInClients(ctx context.Context) (cli, web oidc.Client, ok bool) {
	if l != nil {
		if s := l.current(ctx).signIn; s != nil {
			return s.cli, s.web, true
		}
	}
	return cli, web, false
}

// Discover returns the provider of a client, which shares the signing keys that l keeps.
func (l *List) Discover(ctx context.Context, c oidc.Client) (*oidc.Provider, error) {
	return l.verifier.Discover(ctx, c)
}
