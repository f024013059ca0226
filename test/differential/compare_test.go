package differential

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/semver"
)

// listRule reports whether a version list is acceptable, given that of GOPROXY=direct.
type listRule func(modulePath string, got, want []string) bool

func sameList(_ string, got, want []string) bool { return slices.Equal(got, want) }

// availableList is the rule without upstream: the list is a subset of direct's that has every
// downloaded version. It may also name downloaded +incompatible versions.
func availableList(downloaded []string) listRule {
	return func(modulePath string, got, want []string) bool {
		has := func(v string) bool { return slices.Contains(downloaded, modulePath+"@"+v) }
		missing := slices.ContainsFunc(want, func(v string) bool { return has(v) && !slices.Contains(got, v) })
		extra := slices.ContainsFunc(got, func(v string) bool {
			return !slices.Contains(want, v) && !(has(v) && semver.Build(v) != "")
		})
		return !missing && !extra
	}
}

// compare reports each seed for which the outcomes of c differ from those of direct.
func (c *client) compare(mode string, direct *client, lists listRule) {
	c.t.Helper()
	var differences []string
	for step, output := range c.failed {
		for message := range strings.SplitSeq(output, "\ngo: ") {
			differences = append(differences, fmt.Sprintf("go %s\n  direct:  succeeds\n  ringmod: %s", step, strings.TrimSpace(message)))
		}
	}
	keys := maps.Clone(direct.outcomes)
	maps.Copy(keys, c.outcomes)
	for k := range keys {
		if _, failed := c.failed[k.step]; failed || slices.Contains(c.skip, k.step) {
			continue
		}
		got, want := c.outcomes[k], direct.outcomes[k]
		if lists(k.module, got.Versions, want.Versions) {
			got.Versions = want.Versions
		}
		if got.String() != want.String() {
			differences = append(differences, difference(k, c.outcomes[k], want))
		}
	}
	report(c.t, c.repos, mode, differences)
}

func difference(k key, got, want outcome) string {
	return fmt.Sprintf("go %s: %s\n  direct:  %v\n  ringmod: %v", k.step, k.module, want, got)
}

// report fails the test and groups the differences by the seeds that they mention.
func report(t *testing.T, repos []*repository, mode string, differences []string) {
	t.Helper()
	slices.Sort(differences)
	unattributed := slices.Clone(differences)
	for _, r := range repos {
		mentions := regexp.MustCompile(fmt.Sprintf(`/seed%d\b`, r.seed)).MatchString
		own := slices.DeleteFunc(slices.Clone(differences), func(d string) bool { return !mentions(d) })
		if len(own) > 0 {
			t.Errorf("seed %d, %s (repeat with -first %[1]d -seeds 1):\n%[3]v%s", r.seed, mode, r, strings.Join(own, "\n"))
		}
		unattributed = slices.DeleteFunc(unattributed, mentions)
	}
	if len(unattributed) > 0 {
		t.Errorf("%s:\n%s", mode, strings.Join(unattributed, "\n"))
	}
}
