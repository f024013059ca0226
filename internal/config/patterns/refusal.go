package patterns

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

// refusal says what to write in place of text, which can match nothing.
func refusal(text string) error {
	text = withoutLogin(text)
	better, name := suggestion(text), nameIn(text)
	path, _ := bare(text)
	host, _, _ := strings.Cut(path, "/")
	switch text = short(text); {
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
	case better == "*"+text: // it began with a dot
		return fmt.Errorf("%q: write %s, and %s as well to include that host", text, better, text[1:])
	case better != "" && name.Version != "":
		return fmt.Errorf("%q: patterns cannot name a version: write %s", text, better)
	case better != "":
		return fmt.Errorf("%q: write %s", text, better)
	}
	reason := check(path)
	if invalid := (*module.InvalidPathError)(nil); errors.As(reason, &invalid) {
		reason = invalid.Err
	}
	return fmt.Errorf("%q cannot match any module path: %w", text, reason)
}

// short returns the part of text that an error repeats. What follows a = may be a token.
func short(text string) string {
	if key, _, ok := strings.Cut(text, "="); ok {
		text = key + "=…"
	}
	if len(text) > 200 {
		text = text[:200] + "…"
	}
	return text
}

// withoutLogin takes off the user of a URL, which may be a token, and any password.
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

// example returns a path that begins with a host in place of one that does not.
func example(path string) string {
	host, rest, _ := strings.Cut(path, "/")
	if p, ok := read(strings.TrimSuffix(host+".example.com/"+rest, "/")); ok {
		return p
	}
	return "git.example.com"
}

// foreign translates regular expressions, the wildcard of the go command and what is left
// of quotes.
var foreign = strings.NewReplacer("...", "*", "…", "*", "[^/]*", "*", "[^/]+", "*", ".*", "*", ".+", "*", `\.`, ".",
	"^", "", "$", "", `"`, "", "'", "", "“", "", "”", "")

// suggestion returns the pattern that text seems to mean; "" if that is not clear.
func suggestion(text string) string {
	plain := strings.Replace(foreign.Replace(text)+"/", "./", "/", 1)
	if strings.HasPrefix(plain, ".") {
		plain = "*" + plain
	}
	if p, ok := readURL(plain); ok && p != none {
		return p
	}
	return nameIn(text).Path
}

// nameIn returns the name of the module that text is, or that a page is about.
func nameIn(text string) modname.Name {
	name, err := modname.Parse(text)
	if e := (*modname.Error)(nil); errors.As(err, &e) && len(e.Instead) > 0 && strings.Contains(text, "://") {
		name, _ = modname.Parse(e.Instead[0])
	}
	return name
}
