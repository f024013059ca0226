package modname

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// leadingWords may precede a name in a command, a go.mod file or the go command's output.
var leadingWords = map[string]bool{
	"$": true, "go": true, "get": true, "install": true, "run": true, "mod": true, "download": true, "list": true,
	"git": true, "clone": true, "require": true, "module": true, "import": true, "go:": true, "downloading": true, "-": true, "*": true, "GET": true,
}

var flagOrVariable = regexp.MustCompile(`^(-|[A-Z_]+=)`)

// ParseAll parses command-line arguments. Besides names, it accepts "MODULE VERSION" pairs, pasted
// commands, and lines from go.mod or go.sum. A blank argument or no name at all is an error.
func ParseAll(args []string) ([]Name, error) {
	var texts []string
	for _, arg := range args {
		words := strings.Fields(unwrap(arg))
		if len(words) == 0 {
			return nil, &Error{Text: arg, Reason: "an argument is empty; check for an unset shell variable"}
		}
		texts = appendWords(texts, trimWords(words))
	}
	if len(texts) == 0 {
		return nil, &Error{Text: strings.Join(args, " "), Reason: "no module specified"}
	}
	names := make([]Name, len(texts))
	for i, text := range texts {
		var err error
		names[i], err = Parse(text)
		if nameErr, ok := errors.AsType[*Error](err); ok && len(nameErr.Suggestions) == 0 { // quote the whole argument, since other words in it may be the cause
			nameErr.Text = argContaining(args, text)
		}
		if err != nil {
			return nil, err
		}
	}
	return names, nil
}

func argContaining(args []string, text string) string {
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.Contains(arg, text) }); i >= 0 {
		return args[i]
	}
	return text
}

// trimWords removes leading command words and flags, and a trailing comment or go.sum hash.
func trimWords(words []string) []string {
	for len(words) > 0 && (leadingWords[words[0]] || len(words) > 1 && flagOrVariable.MatchString(words[0])) {
		words = words[1:]
	}
	for i, word := range words {
		if i > 0 && (strings.HasPrefix(word, "//") || strings.HasPrefix(word, "h1:")) {
			return words[:i]
		}
	}
	return words
}

// appendWords appends words to texts, attaching each version to the module before it.
func appendWords(texts, words []string) []string {
	for _, word := range words {
		last := len(texts) - 1
		version := strings.TrimPrefix(strings.TrimSuffix(unwrap(word), "/go.mod"), "@")
		if last >= 0 && (versionLike.MatchString(version) || version == "latest") {
			if n, err := Parse(texts[last]); err != nil || n == (Name{Path: n.Path}) {
				texts[last] = strings.TrimSuffix(unwrap(texts[last]), "@") + "@" + version
				continue
			}
		}
		texts = append(texts, word)
	}
	return texts
}
