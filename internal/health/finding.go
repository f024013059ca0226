package health

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ringmod/ringmod/internal/plain"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// finding is one case of a reason.
type finding struct {
	who     group                   // what it is about
	region  string                  // it is about the region and not about who
	values  placeholders            // of its sentences
	effect  string                  // in place of the reason's
	cure    string                  // in place of the reason's, unless nothing is left of it
	verdict ringmodv1.HealthVerdict // in place of the reason's
	age     time.Duration           // since it happened
}

// matters reports whether it needs attention now.
func (f finding) needsAttention() bool { return f.verdict != ok }

// withoutModules returns f without the parts that can reveal a module path.
func (f finding) withoutModules() finding {
	f.values = maps.Clone(f.values)
	delete(f.values, "error")
	delete(f.values, "example")
	if f.who.kind == "host" {
		f.who.names = nil
	}
	return f
}

// words are what stands in sentences for {name}: text for all, or a group.
type placeholders map[string]any

// group is things of one kind by their names, which strangers are not told.
type group struct {
	kind        string // "node", "host"
	names       []string
	publicNames bool // strangers may know the names
}

func (g group) text(public bool) string {
	switch n := len(g.names); {
	case n == 0:
		return "some " + cmp.Or(g.kind, "node") + "s"
	case public && !g.publicNames && n == 1:
		return "a " + g.kind
	case public && !g.publicNames:
		return fmt.Sprintf("%d %ss", n, g.kind)
	case n == 1:
		return g.kind + " " + g.names[0]
	default:
		return g.kind + "s " + plain.List(g.names)
	}
}

// forms are the words that depend on how many things a sentence is about.
var forms = map[string][2]string{ //nolint:gochecknoglobals // constant
	"is": {"is", "are"}, "has": {"has", "have"}, "was": {"was", "were"},
	"it": {"it", "they"}, "them": {"it", "them"}, "its": {"its", "their"},
	"serves": {"serves", "serve"},
}

var (
	optional = regexp.MustCompile(`\[[^\]]*\]`)
	braced   = regexp.MustCompile(`\{\w+\}`)
)

// tell writes the sentences of a finding.
func (r reason) render(f finding, public bool) *ringmodv1.HealthReason {
	subject := f.region
	if subject == "" && len(f.who.names) == 1 && (!public || f.who.publicNames) {
		subject = f.who.names[0]
	}
	return &ringmodv1.HealthReason{
		Code: r.code, Verdict: cmp.Or(f.verdict, r.verdict), Subject: subject, Text: f.expand(r.text, public),
		Effect: f.expand(cmp.Or(f.effect, r.effect), public), Cure: cmp.Or(f.expand(f.cure, public), f.expand(r.cure, public)),
	}
}

// fill replaces the words of a sentence, those of others last, so that nothing in them counts.
func (f finding) expand(sentence string, public bool) string {
	sentence = optional.ReplaceAllStringFunc(sentence, func(part string) string {
		for _, w := range braced.FindAllString(part, -1) {
			if public || f.lookup(w, public) == "" {
				return ""
			}
		}
		if public {
			return ""
		}
		return part[1 : len(part)-1]
	})
	return braced.ReplaceAllStringFunc(sentence, func(w string) string { return f.lookup(w, public) })
}

// word returns what stands for "{name}", or for "{Name}" at the beginning of a sentence.
func (f finding) lookup(placeholder string, public bool) string {
	name := strings.ToLower(placeholder[1 : len(placeholder)-1])
	var text string
	switch w := f.values[name].(type) {
	case string:
		text = w
	case group:
		text = w.text(public)
	default:
		text = f.builtin(name, public)
	}
	if first, size := utf8.DecodeRuneInString(text); size > 0 && unicode.IsUpper(rune(placeholder[1])) {
		text = string(unicode.ToUpper(first)) + text[size:]
	}
	return text
}

// form returns the words that every finding has.
func (f finding) builtin(name string, public bool) string {
	switch {
	case name == "who":
		return f.who.text(public)
	case name == "first" && len(f.who.names) > 0:
		return f.who.names[0]
	case len(f.who.names) == 1:
		return forms[name][0]
	default:
		return forms[name][1]
	}
}
