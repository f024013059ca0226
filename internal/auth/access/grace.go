package access

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
)

// applyGrace returns what remains of the identity of an expired sign-in token. The result must not be cached.
func (l *List) applyGrace(ctx context.Context, s *signIn, id identity, expiry time.Time) (identity, error) {
	expired := "the sign-in token expired at " + expiry.UTC().Format(time.RFC3339)
	if time.Since(expiry) >= s.grace || !l.verifier.IsDown(ctx, s.cli.Issuer) {
		return nil, fmt.Errorf("%s: %s", expired, oidc.LoginAdvice)
	}
	id.makeReadOnly(fmt.Errorf("%s, and the identity provider is down: until it recovers, publishing requires a static token", expired))
	if s.gracePrivate {
		return id, nil
	}
	var private string
	if l.cfg.Private != nil {
		var err error
		if private, err = l.cfg.Private(ctx); err != nil {
			return nil, retryable(fmt.Errorf("%w: %w", oidc.ErrUnavailable, err))
		}
	}
	for i := range id { // as exclusions, they also reach the nodes that filter listings
		lists := slices.DeleteFunc([]string{id[i].read.Exclude, private, s.published}, func(list string) bool { return list == "" })
		id[i].read.Exclude = strings.Join(lists, ",")
	}
	id[0].readLimit = fmt.Errorf("%s, and the identity provider is down: until it recovers, the token reads only the public modules that it could read before", expired)
	return id, nil
}

// publishedPatterns returns the publish= patterns, whose modules may be the company's own without matching --private.
// It omits patterns such as * and github.com/{repository}, which do not tell those from public modules.
func (t *table) publishedPatterns() string {
	found := make(map[string]bool)
	add := func(r rule) {
		for pattern := range strings.SplitSeq(r.publish.Include, ",") {
			prefix, _, isTemplate := strings.Cut(pattern, "/{")
			anyOwner := isTemplate && !strings.Contains(prefix, "/")
			if strings.Trim(prefix, "*./") != "" && !anyOwner {
				found[prefix] = true
			}
		}
	}
	for _, id := range t.readers {
		add(id[0])
	}
	for _, line := range t.trusts {
		add(line.rule)
	}
	return strings.Join(slices.Sorted(maps.Keys(found)), ",")
}
