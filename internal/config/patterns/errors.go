package patterns

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

func invalidPatternError(text string) error {
	text = withoutLogin(text)
	suggested, name := suggestion(text), moduleName(text)
	path, _ := stripURL(text)
	host, _, _ := strings.Cut(path, "/")
	switch text = abbreviate(text); {
	case text == "all":
		return fmt.Errorf("%q: write * for all modules", text)
	case text == "off":
		return fmt.Errorf("%q: write %s for no module", text, none)
	case strings.HasPrefix(text, "!"):
		return fmt.Errorf("%q: this list does not support exclusions", text)
	case strings.Contains(text, "|"):
		return fmt.Errorf("%q: separate patterns with commas, not |", text)
	case !strings.ContainsAny(host, ".*?["):
		return fmt.Errorf("%q: a module path must start with a host, such as %s", text, example(path))
	case suggested == "*"+text: // text starts with a dot
		return fmt.Errorf("%q: write %s, and %s as well to include that host", text, suggested, text[1:])
	case suggested != "" && name.Version != "":
		return fmt.Errorf("%q: patterns cannot name a version: write %s", text, suggested)
	case suggested != "":
		return fmt.Errorf("%q: write %s", text, suggested)
	}
	reason := check(path)
	if invalid := (*module.InvalidPathError)(nil); errors.As(reason, &invalid) {
		reason = invalid.Err
	}
	return fmt.Errorf("%q cannot match any module path: %w", text, reason)
}

// abbreviate shortens text for an error. It drops everything after "=", as a token may follow.
func abbreviate(text string) string {
	if key, _, ok := strings.Cut(text, "="); ok {
		text = key + "=…"
	}
	if len(text) > 200 {
		text = text[:200] + "…"
	}
	return text
}

// withoutLogin removes the user name and password from a URL. Either may be a secret token.
func withoutLogin(text string) string {
	scheme, rest, ok := strings.Cut(text, "://")
	if !ok {
		scheme, rest = "", text
	}
	at := strings.LastIndex(rest, "@")
	if at < 0 || !strings.Contains(rest[:at], ":") && (!ok || strings.Contains(rest[:at], "/")) {
		return text
	}
	return strings.TrimPrefix(scheme+"://", "://") + rest[at+1:]
}

// example returns an example pattern with a valid host for a path that lacks one.
func example(path string) string {
	host, rest, _ := strings.Cut(path, "/")
	if p, ok := normalize(strings.TrimSuffix(host+".example.com/"+rest, "/")); ok {
		return p
	}
	return "git.example.com"
}

// globReplacer converts regular expression syntax and "..." to globs, and removes stray quotes.
var globReplacer = strings.NewReplacer("...", "*", "…", "*", "[^/]*", "*", "[^/]+", "*", ".*", "*", ".+", "*", `\.`, ".",
	"^", "", "$", "", `"`, "", "'", "", "“", "", "”", "")

// suggestion returns the pattern that was probably intended, or "" if there is no obvious one.
func suggestion(text string) string {
	glob := strings.Replace(globReplacer.Replace(text)+"/", "./", "/", 1)
	if strings.HasPrefix(glob, ".") {
		glob = "*" + glob
	}
	if p, ok := normalizeURL(glob); ok && p != none {
		return p
	}
	return moduleName(text).Path
}

// moduleName returns the module that text names or links to, or the zero Name.
func moduleName(text string) modname.Name {
	name, err := modname.Parse(text)
	if e := (*modname.Error)(nil); errors.As(err, &e) && len(e.Suggestions) > 0 && strings.Contains(text, "://") {
		name, _ = modname.Parse(e.Suggestions[0])
	}
	return name
}
