package settingsadmin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxChanges = 200 // lines per file

// describe lists the lines that differ between two revisions, without secrets.
func describe(before, after *ringmodv1.SettingsRevision) []string {
	changes := slices.Concat(
		compare("tokens", before.GetTokens(), after.GetTokens(), access.Redact),
		compare("rules", before.GetRules(), after.GetRules(), strings.Clone),
		compare("gateways", revisions.URLs.Of(before), revisions.URLs.Of(after), strings.Clone),
	)
	if before.GetTokens() != "" && after.GetTokens() == "" {
		changes = append(changes, "tokens: removed, so public modules need no token, and only local clients get private ones")
	}
	return changes
}

func compare(name, before, after string, redact func(string) string) (changes []string) {
	add := func(sign string, lines []string) {
		for _, line := range lines[:min(len(lines), maxChanges)] {
			changes = append(changes, fmt.Sprintf("%s %s %.*s", name, sign, maxText, strings.TrimRight(redact(line), "\n")))
		}
		if len(lines) > maxChanges {
			changes = append(changes, fmt.Sprintf("%s %s and %d more lines", name, sign, len(lines)-maxChanges))
		}
	}
	add("-", subtract(before, after))
	add("+", subtract(after, before))
	if len(changes) == 0 && before != after {
		return []string{name + ": only the order or spacing of lines changes"}
	}
	return changes
}

// subtract returns the lines of a that remain after removing one for each line of b.
func subtract(a, b string) (rest []string) {
	counts := make(map[string]int)
	for line := range strings.SplitSeq(b, "\n") {
		counts[line]++
	}
	for line := range strings.SplitSeq(a, "\n") {
		if counts[line]--; counts[line] < 0 && line != "" {
			rest = append(rest, line)
		}
	}
	return rest
}
