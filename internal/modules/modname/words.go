package modname

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// around are the words before a name in commands, in a go.mod, and in what the go command
// prints.
var leadingWords = map[string]bool{
	"$": true, "go": true, "get": true, "install": true, "run": true, "mod": true, "download": true, "list": true,
	"git": true, "clone": true, "require": true, "module": true, "import": true, "go:": true, "downloading": true, "-": true, "*": true, "GET": true,
}

// besides are flags, and variables that are set for a command.
var flagOrVariable = regexp.MustCompile(`^(-|[A-Z_]+=)`)

// ParseAll reads the arguments of a command: names, also as "MODULE VERSION", and commands or
// lines of a go.mod or go.sum that hold some. An argument without a name is an error.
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
		if nameErr, ok := errors.AsType[*Error](err); ok && len(nameErr.Suggestions) == 0 { // the words around it may be the trouble
			nameErr.Text = argContaining(args, text)
		}
		if err != nil {
			return nil, err
		}
	}
	return names, nil
}

// whole returns the argument that a text comes from.
func argContaining(args []string, text string) string {
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.Contains(arg, text) }); i >= 0 {
		return args[i]
	}
	return text
}

// worded returns the words of a line that are names or versions.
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

// join appends words to texts, a version to the module before it.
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
