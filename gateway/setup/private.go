package setup

import (
	"path"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/viewer"
)

// VisiblePatterns narrows a list of private patterns to the modules that v may read, so that the
// result does not reveal other modules.
func VisiblePatterns(private string, v viewer.Viewer) string {
	var visible []string
	for pattern := range strings.SplitSeq(private, ",") {
		if pattern == "" || pattern == "none" {
			continue
		}
		for _, set := range v.Read {
			for include := range strings.SplitSeq(set.Include, ",") {
				both, ok := intersect(pattern, include)
				// An exclusion cannot be matched against a character class, so assume that it applies.
				if ok && (set.Exclude == "" || set.Match(both) && !strings.ContainsAny(both, `[\`)) && !slices.Contains(visible, both) {
					visible = append(visible, both)
				}
			}
		}
	}
	return strings.Join(visible, ",")
}

// intersect returns a pattern for the modules that match both a and b. It reports false unless, in
// each path element, one pattern covers the other.
func intersect(a, b string) (string, bool) {
	long, short := strings.Split(a, "/"), strings.Split(b, "/")
	if len(long) < len(short) {
		long, short = short, long
	}
	for i, element := range short {
		switch {
		case covers(element, long[i]):
		case covers(long[i], element):
			long[i] = element
		default:
			return "", false
		}
	}
	return strings.Join(long, "/"), true
}

func covers(pattern, element string) bool {
	ok, _ := path.Match(pattern, element)
	return ok || pattern == element
}
