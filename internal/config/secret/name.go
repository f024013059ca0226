package secret

import (
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/textfmt"
)

const minRandom = 16 // bytes; no token is shorter

var (
	hexRun  = regexp.MustCompile(`(?i)[0-9a-f]{16,}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	longRun = regexp.MustCompile(`[A-Za-z0-9+]{8,}`)
	// part matches what lies between two changes of letter case, or between letters and digits.
	part = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+|[0-9]+`)
	word = regexp.MustCompile(`[A-Z]?[a-z]{3,}`)
)

// LooksRandom reports whether text probably contains generated characters. It misses some short tokens,
// and matches some generated names, so it must not decide whether a file is valid.
func LooksRandom(text string) bool {
	if len(text) < minRandom {
		return false
	}
	if hexRun.MatchString(text) {
		return true
	}
	var length, inWords, changes int
	for _, run := range longRun.FindAllString(text, -1) {
		length += len(run)
		changes += len(part.FindAllString(run, -1)) - 1
		for _, w := range word.FindAllString(run, -1) {
			if strings.ContainsAny(w, "aeiouyAEIOU") {
				inWords += len(w)
			}
		}
	}
	isMixed := length >= 12 && changes >= 4
	return (isMixed || length >= 24) && 2*inWords <= length
}

// ShownName returns name or, if that may be a token, a substitute that differs for each name.
func ShownName(name string) string {
	if LooksRandom(name) {
		return "hidden" + textfmt.Tag(name)
	}
	return name
}
