package access

import (
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// provider describes the tokens of one kind of issuer. Most kinds can be self-hosted, so an
// issuer's URL does not select a provider. Instead, a claim that a token lacks matches nothing.
type provider struct {
	name string
	// owners are the claims that identify a customer, and that no customer can choose freely. A
	// value that ends in * identifies one only if it matches the claim's regexp, which requires a
	// full owner name and a separator. If the regexp is nil, the value must be exact.
	owners map[string]*regexp.Regexp
	// example is a condition that accepts all the jobs of one customer.
	example string
	// readers lists the claims that name a client, best first. The claims of one element are joined
	// with slashes. Unlike "sub", they are the same for all commits, branches and users.
	readers [][]string
}

var belowOwner = regexp.MustCompile(`^[^/]+/`)

var providers = []provider{{
	name: "GitHub",
	owners: map[string]*regexp.Regexp{
		"repository_owner_id": nil, "repository_owner": nil, "repository_id": nil, "repository": belowOwner,
		// Newer repositories have subjects such as repo:acme@12/app@34. A condition without the IDs
		// must not match those, because they may belong to a later owner of the name.
		"sub": regexp.MustCompile(`^(repo:[^/:]+/|repository_owner(_id)?:[^:]+:)`),
	},
	example: "claim.repository_owner_id=ID",
	readers: [][]string{{"repository"}},
}, {
	name: "GitLab",
	owners: map[string]*regexp.Regexp{
		"namespace_id": nil, "namespace_path": belowOwner, "project_id": nil, "project_path": belowOwner,
		"sub": regexp.MustCompile(`^project_path:[^/:]+/`),
	},
	example: "claim.project_path=GROUP/*", // namespace_id excludes subgroups
	readers: [][]string{{"project_path"}},
}, {
	name: "CircleCI",
	owners: map[string]*regexp.Regexp{
		"oidc.circleci.com/org-id": nil, "oidc.circleci.com/project-id": nil,
		"sub": regexp.MustCompile(`^org/[^/]+/`),
	},
	example: "claim.oidc.circleci.com/org-id=ID",
	readers: [][]string{{"oidc.circleci.com/vcs-origin"}, {"oidc.circleci.com/project-id"}},
}, {
	name: "Buildkite",
	owners: map[string]*regexp.Regexp{
		"organization_id": nil, "organization_slug": nil, "pipeline_id": nil,
		"sub": regexp.MustCompile(`^organization:[^:]+:`),
	},
	example: "claim.organization_id=ID",
	readers: [][]string{{"organization_slug", "pipeline_slug"}},
}, {
	name:    "Kubernetes",
	owners:  map[string]*regexp.Regexp{"sub": regexp.MustCompile(`^system:serviceaccount:[^:]+:`)},
	example: "claim.sub=system:serviceaccount:NAMESPACE:*",
}}

// identifiesOwner reports whether claim is an owner claim, and whether value matches only one customer.
func identifiesOwner(claim, value string) (isOwnerClaim, ok bool) {
	for _, p := range providers {
		if prefix, known := p.owners[claim]; known {
			isOwnerClaim = true
			exact := !strings.HasSuffix(value, "*")
			namesOwner := prefix != nil && prefix.MatchString(value)
			ok = ok || exact || namesOwner
		}
	}
	return isOwnerClaim, ok
}

func ownerExamples() string {
	examples := sliceutil.Map(providers, func(p provider) string { return p.example + " (" + p.name + ")" })
	return strings.Join(examples, ", ")
}

// readerName returns the name of the repository or pipeline that a token belongs to, or else its subject.
func readerName(token *oidc.Token) string {
	for _, p := range providers {
		for _, claims := range p.readers {
			if name, ok := joinClaims(token, claims...); ok {
				return name
			}
		}
	}
	name, _ := joinClaims(token, "sub")
	return name
}

func joinClaims(token *oidc.Token, claims ...string) (_ string, ok bool) {
	parts := make([]string, len(claims))
	for i, claim := range claims {
		values := token.Values(claim)
		if len(values) == 0 {
			return "", false
		}
		parts[i] = values[0]
	}
	return strings.Join(parts, "/"), true
}
