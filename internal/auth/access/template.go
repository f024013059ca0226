package access

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/patterns"
)

// placeholder matches a claim's name in a module pattern, as in github.com/{repository}.
var placeholder = regexp.MustCompile(`\{[A-Za-z0-9_]+\}`)

// wholeElement matches a placeholder that is a whole path element after the host. Only those are
// allowed, because otherwise different claim values could expand to the same path.
var wholeElement = regexp.MustCompile(`/` + placeholder.String() + `(\.git)?(/|,|$)`)

func parseSet(text string) (patterns.Set, error) {
	include, exclude, err := patterns.ParseRule(text)
	return patterns.Set{Include: include, Exclude: exclude}, err
}

// parseTemplate is like parseSet, but allows placeholders and leaves them in the result.
func parseTemplate(text string) (patterns.Set, error) {
	var pairs []string
	valid := placeholder.ReplaceAllStringFunc(text, func(name string) string {
		element := "claim-" + strconv.Itoa(len(pairs)) + "-value"
		pairs = append(pairs, element, name)
		return element
	})
	set, err := parseSet(valid)
	if len(pairs) == 0 {
		return set, err
	}
	restore := strings.NewReplacer(pairs...)
	if err != nil {
		return set, errors.New(restore.Replace(err.Error()))
	}
	set.Include = restore.Replace(set.Include)
	rest := set.Include
	for wholeElement.MatchString(rest) {
		rest = wholeElement.ReplaceAllString(rest, "/x$2")
	}
	if restore.Replace(set.Exclude) != set.Exclude || strings.ContainsAny(rest, `{[\`) {
		return set, errors.New("a {claim} must be a whole path element after the host, as in github.com/{repository}; it cannot be in an exclusion, or in a list with [ or \\")
	}
	return set, nil
}

// expand replaces placeholders with a token's claims. It omits a pattern if the claim is missing or
// is not a literal path, so a claim can never add a wildcard or another pattern.
func expand(set patterns.Set, token *oidc.Token) patterns.Set {
	if !placeholder.MatchString(set.Include) {
		return set
	}
	var include []string
	for pattern := range strings.SplitSeq(set.Include, ",") {
		literal := true
		pattern = placeholder.ReplaceAllStringFunc(pattern, func(name string) string {
			values := token.Values(strings.Trim(name, "{}"))
			if len(values) != 1 || module.CheckPath("example.com/"+values[0]+"/x") != nil {
				literal = false
				return ""
			}
			return values[0]
		})
		if literal {
			include = append(include, pattern)
		}
	}
	set.Include = strings.Join(include, ",")
	return set
}
