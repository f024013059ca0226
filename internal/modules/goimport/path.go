package goimport

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// knownHosts has the hosts for which the go command has rules of its own. Those marked true keep each
// git repository at https://HOST/OWNER/NAME.
var knownHosts = map[string]bool{
	"github.com": true, "bitbucket.org": true,
	"hub.jazz.net": false, "git.apache.org": false, "git.openstack.org": false, "chiselapp.com": false, "launchpad.net": false,
}

var qualifiers = []string{".bzr", ".fossil", ".git", ".hg", ".svn"}

// FromPath returns the tag that a module path implies, or the zero Tag if its host must be asked. The URL
// lacks a scheme if an element of the path names the version control system, as in example.com/m.git. VCS is
// empty for the few hosts that only the go command knows. An error means that no module can have the path.
func FromPath(modulePath string) (Tag, error) {
	elements := strings.Split(modulePath, "/")
	if regular, known := knownHosts[elements[0]]; known {
		root := strings.Join(elements[:min(3, len(elements))], "/")
		switch {
		case !regular:
			return Tag{Prefix: root, URL: root}, nil
		case len(elements) < 3, strings.Contains(modulePath, "~"), slices.Contains(qualifiers, path.Ext(root)):
			return Tag{}, fmt.Errorf("invalid %s import path", elements[0])
		}
		return Tag{Prefix: root, VCS: "git", URL: "https://" + root}, nil
	}
	for i := 1; i < len(elements); i++ {
		if ext := path.Ext(elements[i]); slices.Contains(qualifiers, ext) {
			root := strings.Join(elements[:i+1], "/")
			return Tag{Prefix: root, VCS: ext[1:], URL: strings.TrimSuffix(root, ext)}, nil
		}
	}
	return Tag{}, nil
}

// AllowsGit reports whether a GOVCS value (go.dev/ref/mod#vcs-govcs) lets git fetch the repository with
// the given root. Git is allowed unless a rule says otherwise, and a malformed rule allows nothing.
func AllowsGit(govcs, root string, private bool) bool {
	if strings.TrimSpace(govcs) == "" {
		return true
	}
	for rule := range strings.SplitSeq(govcs, ",") {
		pattern, list, valid := strings.Cut(rule, ":")
		pattern = strings.TrimSpace(pattern)
		matchesKeyword := (pattern == "private" && private) || (pattern == "public" && !private)
		if !valid || matchesKeyword || module.MatchPrefixPatterns(pattern, root) {
			allowed := sliceutil.Map(strings.Split(list, "|"), strings.TrimSpace)
			return slices.Contains(allowed, "git") || slices.Contains(allowed, "all")
		}
	}
	return true
}
