package licensescan

import (
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/google/licensecheck"
)

// restrictions maps normalized phrases to a part of the identifiers that account for them, or to "".
// Otherwise one sentence, such as "other files are under the AGPL", could pass next to a long permissive text.
var restrictions = map[string]string{
	"affero": "AGPL", "agpl": "AGPL", "gpl": "GPL", "general public license": "GPL", "sspl": "SSPL", "server side public": "SSPL",
	"business source": "BUSL", "elastic license": "Elastic", "functional source": "FSL", "commons clause": "CommonsClause",
	"commercial": "-NC", "enterprise license": "", "may not use": "", "may not sell": "", "may not offer": "", "must not be used": "",
	"not be sold": "", "use only": "", "purposes only": "", "evaluation only": "", "is prohibited": "", "is restricted to": "",
}

// templates returns the normalized patterns of licensecheck, by identifier.
var templates = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, l := range licensecheck.BuiltinLicenses() {
		all[l.ID] += normalize([]byte(l.LRE))
	}
	return all
})

// addsRestriction reports whether text has a restriction that neither the matches nor the licenses
// in ids account for. A match can contain one too: it includes up to 50 words from a preceding
// copyright line, and whatever fills the placeholders of its pattern.
func addsRestriction(text []byte, matches []licensecheck.Match, ids []string) bool {
	var phrases []string
	for phrase, part := range restrictions {
		if part == "" || !slices.ContainsFunc(ids, func(id string) bool { return strings.Contains(id, part) }) {
			phrases = append(phrases, phrase)
		}
	}
	adds := func(part []byte, template string) bool {
		words := normalize(part)
		return slices.ContainsFunc(phrases, func(phrase string) bool { return addsPhrase(words, phrase, template) })
	}
	end := 0
	for _, m := range matches {
		if adds(text[end:max(end, m.Start)], "") || !m.IsURL && adds(text[m.Start:m.End], templates()[m.ID]) {
			return true
		}
		end = max(end, m.End)
	}
	return adds(text[end:], "")
}

// addsPhrase reports whether phrase occurs in text at a place that template lacks. Only one side of
// the place must agree, because a template has alternative wordings.
func addsPhrase(text, phrase, template string) bool {
	const context = 10 // bytes
	for end := 0; ; {
		i := strings.Index(text[end:], phrase)
		if i < 0 {
			return false
		}
		start := end + i
		end = start + len(phrase)
		before := start >= context && strings.Contains(template, text[start-context:end])
		after := end+context <= len(text) && strings.Contains(template, text[start:end+context])
		if !before && !after {
			return true
		}
	}
}

// normalize returns the words of text in lower case, separated by single spaces.
func normalize(text []byte) string {
	return strings.Join(strings.FieldsFunc(strings.ToLower(string(text)), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }), " ")
}
