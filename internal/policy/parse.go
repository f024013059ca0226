package policy

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/config/yamlfile"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// MaxFile is the size limit of a rules file in bytes.
const MaxFile = 1 << 20

const (
	defaultGrace = 7 * day
	maxPattern   = 500 // bytes
)

var (
	fileKeys      = []string{"rules", "exceptions"}
	ruleKeys      = []string{"modules", "versions", "deny", "allow", "min-age", "vulnerable", "grace", "licenses", "dry-run"}
	exceptionKeys = []string{"modules", "versions", "advisories", "reason", "expires"}

	booleans   = map[string]bool{"true": true, "yes": true, "on": true, "false": false, "no": false, "off": false}
	advisoryID = regexp.MustCompile(`^[A-Za-z][\w.]*-[\w.:-]+$`)
)

// Error is a mistake in a rules file, other than invalid YAML.
type Error struct {
	Line int
	Err  error // the cause and the fix
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

func (e *Error) Unwrap() error { return e.Err }

func quote(text string) string { return strconv.Quote(textfmt.Line(text, 80)) }

// Parse parses a rules file. Errors give the line, the cause and the fix.
func Parse(data []byte) (*Rules, error) {
	if len(data) > MaxFile {
		return nil, fmt.Errorf("the file is larger than %s: combine rules by listing several modules in each", textfmt.Size(MaxFile))
	}
	pairs, err := yamlfile.Keys(data)
	if errors.Is(err, yamlfile.ErrList) {
		return nil, fmt.Errorf(`%w: add the line "rules:" above it`, err)
	}
	if err != nil {
		return nil, err
	}
	var p parser
	file := p.fields(pairs, fileKeys)
	if file["rules"] == nil {
		// An editor may truncate the file before it writes, so an empty file must not mean "no rules".
		p.fail(1, `the file has no rules: add a "rules:" list, or write "rules: []" for none`)
	}
	r := &Rules{}
	for _, n := range p.entries(file["rules"], "rules") {
		r.rules = append(r.rules, p.rule(n))
	}
	r.count = len(r.rules)
	for _, n := range p.entries(file["exceptions"], "exceptions") {
		r.rules = append(r.rules, p.exception(n))
	}
	if p.err != nil {
		return nil, p.err
	}
	hash, budget := sha256.New(), checkBudget
	for i, each := range r.rules {
		if err := r.index.checkReachable(each, &budget); err != nil {
			return nil, &Error{each.line, err}
		}
		r.index.add(each, i)
		each.writeDigest(hash)
	}
	r.bounds = rankVersions(r.rules)
	r.digest = hex.EncodeToString(hash.Sum(nil)[:8])
	return r, nil
}

// parser keeps the first error. After an error, its methods return zero values.
type parser struct {
	err  error
	size int // of the values read so far, with YAML aliases expanded
}

func (p *parser) fail(line int, format string, args ...any) {
	if p.err == nil {
		p.err = &Error{line, fmt.Errorf(format, args...)}
	}
}

// resolve follows a YAML alias. It returns nil for nil and after an error.
func (p *parser) resolve(n *yaml.Node) *yaml.Node {
	if n == nil {
		return nil
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.Tag, "!!") {
		p.fail(n.Line, `YAML reserves ! at the start of a value: quote the value, as in "!example.com/lib"`)
	}
	if p.size += len(n.Value) + 1; p.size > 2*MaxFile {
		p.fail(n.Line, "YAML aliases expand to more than %s: use fewer aliases", textfmt.Size(2*MaxFile))
	}
	if p.err != nil {
		return nil
	}
	return n
}

// fields returns the values of a mapping by lowercase key.
func (p *parser) fields(pairs []*yaml.Node, known []string) map[string]*yaml.Node {
	values := map[string]*yaml.Node{}
	for pair := range slices.Chunk(pairs, 2) {
		line, key := pair[0].Line, strings.ToLower(textfmt.Line(pair[0].Value, 80))
		switch {
		case p.err != nil:
			return nil
		case key == "<<":
			p.fail(line, "YAML merge keys (<<) are not supported: repeat the keys")
		case values[key] != nil:
			p.fail(line, "%s is already set in line %d: remove one, or start a new entry with a dash", key, values[key].Line)
		case slices.Contains(known, key):
			values[key] = pair[1]
		case settings.Near(key, known) != "":
			p.fail(line, "unknown key %s%s", quote(key), settings.DidYouMean(settings.Near(key, known)))
		default:
			p.fail(line, "unknown key %s: check its indentation; the keys here are %s", quote(key), strings.Join(known, ", "))
		}
	}
	return values
}

// entries returns the mappings in a list.
func (p *parser) entries(n *yaml.Node, key string) (entries []*yaml.Node) {
	if n = p.resolve(n); n == nil || key == "exceptions" && n.Tag == "!!null" {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		p.fail(n.Line, `%s must be a list: start each entry with "- modules:", or write "%s: []" for none`, key, key)
	}
	for _, item := range n.Content {
		if item = p.resolve(item); item == nil {
			return nil
		}
		if item.Kind != yaml.MappingNode {
			p.fail(item.Line, `expected keys and values: start each entry with "- modules: PATTERN"`)
			return nil
		}
		entries = append(entries, item)
	}
	return entries
}

// text returns a single value that is not empty.
func (p *parser) text(n *yaml.Node, key string) string {
	if n = p.resolve(n); n == nil {
		return ""
	}
	text := strings.TrimSpace(textfile.Unquote(strings.TrimSpace(n.Value)))
	if strings.HasPrefix(text, "‘") && strings.HasSuffix(text, "’") {
		text = strings.Trim(text, "‘’")
	}
	switch {
	case n.Kind != yaml.ScalarNode:
		p.fail(n.Line, "%s must be a single value: quote text that has brackets or a colon", key)
	case n.Tag == "!!null" || text == "":
		p.fail(n.Line, "%s has no value: add one or remove the key", key)
	}
	return text
}

// each calls parse for a single value or for each value of a list.
func (p *parser) each(n *yaml.Node, key string, parse func(text string) error) {
	if n = p.resolve(n); n == nil {
		return
	}
	items := []*yaml.Node{n}
	if n.Kind == yaml.SequenceNode && len(n.Content) > 0 {
		items = n.Content
	} else if n.Kind == yaml.SequenceNode {
		p.fail(n.Line, "%s is an empty list, which matches nothing: add a value", key)
	}
	for _, item := range items {
		p.one(item, key, parse)
	}
}

// one calls parse for a single value, if the key is present.
func (p *parser) one(n *yaml.Node, key string, parse func(text string) error) {
	if text := p.text(n, key); n != nil && p.err == nil {
		if err := parse(text); err != nil {
			p.fail(n.Line, "%s: %w", key, err)
		}
	}
}

func words(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// selector parses the keys that rules and exceptions share.
func (p *parser) selector(n *yaml.Node, f map[string]*yaml.Node) *rule {
	r := &rule{line: n.Line}
	p.each(f["modules"], "modules", r.addPatterns)
	if len(r.include) == 0 {
		p.fail(n.Line, `the entry selects no modules: add a pattern to modules, or "*" for all modules`)
	}
	if f["versions"] == nil || p.err != nil {
		return r
	}
	if r.goVersions = slices.Contains(r.include, toolchainModule); r.goVersions && len(r.include) > 1 {
		p.fail(n.Line, "the versions of %s are Go releases: give it a separate entry", toolchainModule)
	}
	var all []interval
	var texts []string
	p.each(f["versions"], "versions", func(text string) error {
		s, err := parseRange(text, r.goVersions)
		all, texts = append(all, s...), append(texts, text)
		return err
	})
	r.versions, r.versionsText = newVersionSet(all...), textfmt.Line(strings.Join(texts, " || "), 60)
	if slices.Equal(r.versions, allVersions) {
		if len(texts) > 1 {
			p.fail(f["versions"].Line, `versions: the list matches every version, because its items are alternatives: write a range as one value, such as ">=v1.2.0 <v1.4.0"`)
		}
		r.versions = nil
	}
	return r
}

func (r *rule) addPatterns(list string) error {
	for _, word := range words(list) {
		text, exclude := strings.CutPrefix(textfile.Unquote(word), "!")
		if len(text) > maxPattern {
			return fmt.Errorf("%s is longer than %d bytes: separate patterns with commas", quote(text), maxPattern)
		}
		if versionForm.MatchString(text) && strings.HasPrefix(text, "v") { // it would pass as a host name
			return fmt.Errorf("%s is a version, not a module: move it to versions", quote(text))
		}
		spellings, err := patterns.ParseStrict(text)
		switch {
		case err != nil:
			return err
		case exclude:
			r.exclude = append(r.exclude, spellings...)
		default:
			r.include = append(r.include, spellings...)
		}
	}
	return nil
}

func (r *rule) setReason(text string) error {
	r.reason = textfmt.Line(text, 1000)
	if _, ok := booleans[strings.ToLower(text)]; ok || r.reason == "" {
		return fmt.Errorf("%s is not a reason: write the text that developers will see, or remove the key", quote(text))
	}
	return nil
}

func (p *parser) rule(n *yaml.Node) *rule {
	f := p.fields(n.Content, ruleKeys)
	r := p.selector(n, f)
	p.one(f["deny"], "deny", func(text string) error {
		r.effects[access] = restrict
		return r.setReason(text)
	})
	p.one(f["allow"], "allow", func(text string) error {
		r.effects[access] = permit
		switch {
		case f["deny"] != nil:
			return errors.New("the rule also has deny: remove one of them")
		case !booleans[strings.ToLower(text)]:
			return errors.New(`the only value is true: to refuse modules, write "deny: REASON"`)
		}
		return nil
	})
	p.one(f["min-age"], "min-age", func(text string) (err error) {
		r.effects[minAge] = permit
		if r.minAge, err = ParseAge(text); r.minAge > 0 {
			r.effects[minAge] = restrict
		}
		return err
	})
	p.one(f["vulnerable"], "vulnerable", func(text string) error {
		switch strings.ToLower(text) {
		case "deny":
			r.effects[vulnerable], r.grace = restrict, defaultGrace
		case "allow":
			r.effects[vulnerable] = permit
		default:
			return fmt.Errorf("unknown value %s: write deny or allow", quote(text))
		}
		return nil
	})
	p.one(f["grace"], "grace", func(text string) (err error) {
		if r.effects[vulnerable] != restrict {
			return errors.New(`it applies only with "vulnerable: deny" in the same rule: add that, or remove grace`)
		}
		r.grace, err = ParseAge(text)
		return err
	})
	p.each(f["licenses"], "licenses", r.addLicenses)
	p.one(f["dry-run"], "dry-run", func(text string) error {
		var ok bool
		if r.dryRun, ok = booleans[strings.ToLower(text)]; !ok {
			return fmt.Errorf("unknown value %s: write true or false", quote(text))
		}
		return nil
	})
	if r.effects == [numProperties]effect{} {
		p.fail(n.Line, "the rule has no effect: add deny, allow, min-age, vulnerable or licenses")
	}
	return r
}

func (p *parser) exception(n *yaml.Node) *rule {
	f := p.fields(n.Content, exceptionKeys)
	r := p.selector(n, f)
	r.exception = true
	p.one(f["reason"], "reason", r.setReason)
	p.one(f["expires"], "expires", func(text string) (err error) {
		if date, err := time.Parse(time.DateOnly, text); err == nil {
			r.expires = date.Add(day)
			return nil
		}
		if r.expires, err = time.Parse(time.RFC3339, text); err != nil {
			return fmt.Errorf("%s is not a date: write YYYY-MM-DD, or a time such as 2030-01-31T12:00:00Z", quote(text))
		}
		return nil
	})
	p.each(f["advisories"], "advisories", func(text string) error {
		ids := words(strings.ToUpper(text))
		if len(ids) == 0 || slices.ContainsFunc(ids, func(id string) bool { return !advisoryID.MatchString(id) }) {
			return fmt.Errorf("%s is not an advisory ID: write one such as GO-2024-2687 or CVE-2023-45288", quote(text))
		}
		r.advisories = append(r.advisories, ids...)
		return nil
	})
	if f["reason"] == nil || f["expires"] == nil {
		p.fail(n.Line, `an exception needs a reason and an expiry date: add "reason: TEXT" and "expires: YYYY-MM-DD"`)
	}
	return r
}
