package settings

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/internal/config/duration"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// Lenient makes string, bool, int, float64 and duration flags accept quotes, surrounding white
// space and common spellings such as "yes", "1 min" or "7d". Other flag types are not affected.
func Lenient(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if normalize := normalizers[f.Value.Type()]; normalize != nil {
			f.Value = &lenientValue{f.Value, normalize}
		}
	})
}

type lenientValue struct {
	pflag.Value

	normalize func(text string) (string, error)
}

func (v *lenientValue) Set(raw string) error {
	text := Clean(raw)
	if text == "" && v.Type() != "string" {
		return errEmpty
	}
	text, err := v.normalize(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

// normalizers convert a cleaned value to pflag's syntax. The key is the flag type.
var normalizers = map[string]func(string) (string, error){
	"string":   normalizeString,
	"bool":     normalizeBool,
	"int":      normalizeInt,
	"float64":  normalizeFloat,
	"duration": normalizeDuration,
}

// Clean removes the surrounding white space and pair of quotes that env files often leave.
func Clean(text string) string { return trim(textfile.Unquote(trim(text))) }

// trim removes leading and trailing white space and invisible characters, such as byte-order marks.
func trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

var errOneValue = errors.New("must be a single value")

func normalizeString(text string) (string, error) {
	if strings.ContainsFunc(text, unicode.IsControl) {
		return "", errOneValue
	}
	return text, nil
}

func normalizeBool(text string) (string, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "y", "t", "1":
		return "true", nil
	case "false", "no", "off", "n", "f", "0":
		return "false", nil
	default:
		return "", errors.New("must be true or false")
	}
}

func normalizeInt(text string) (string, error) {
	if text, err := normalizeFloat(text); err != nil {
		return text, err
	}
	if _, err := strconv.Atoi(text); err != nil {
		return "", errors.New("must be an integer")
	}
	return text, nil
}

func normalizeFloat(text string) (string, error) {
	if _, err := strconv.ParseFloat(text, 64); err != nil {
		return "", errors.New("must be a number")
	}
	return text, nil
}

// normalizeDuration is duration.Parse for a flag, whose unit may be M for minutes, or omitted for seconds.
func normalizeDuration(text string) (string, error) {
	text = strings.ToLower(strings.ReplaceAll(text, " ", ""))
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		text += "s"
	}
	d, err := duration.Parse(text)
	if err != nil && !errors.Is(err, duration.ErrTooLong) {
		err = errors.New("must be a duration such as 60s, 1h30m or 7d")
	}
	return d.String(), err
}

type stringValue struct {
	to    *string
	kind  string
	parse func(raw string) (string, error)
}

func (t *stringValue) String() string {
	if t.to == nil {
		return ""
	}
	return *t.to
}

func (t *stringValue) Type() string { return t.kind }

func (t *stringValue) Set(raw string) error {
	clean, err := t.parse(raw)
	if err == nil {
		*t.to = clean
	}
	return err
}

// Text returns a flag value for free-form text, which is stored verbatim.
func Text(to *string) pflag.Value {
	return &stringValue{to, "text", func(raw string) (string, error) { return raw, nil }}
}

// Lines returns a flag value for a comma-separated string. Newlines in the input become commas.
func Lines(to *string) pflag.Value {
	return &stringValue{to, "lines", func(raw string) (string, error) { return strings.Join(split(raw, isLineEnd), ","), nil }}
}

// Path returns a flag value for a file name. A leading "~/" expands to the home directory.
func Path(to *string) pflag.Value { return &stringValue{to, "path", parsePath} }

// Switch returns a boolean flag value that is written as on or off.
func Switch(to *bool) pflag.Value { return (*toggle)(to) }

type toggle bool

func (t *toggle) String() string {
	if t != nil && bool(*t) {
		return "on"
	}
	return "off"
}

func (t *toggle) Type() string { return "switch" }

func (t *toggle) Set(raw string) error {
	text, err := normalizeBool(Clean(raw))
	if err != nil {
		return errors.New("must be on or off")
	}
	*t = text == "true"
	return nil
}

// shellExpansion matches $VAR, %VAR% and ~USER, which only a shell expands.
var shellExpansion = regexp.MustCompile(`\$\{?[A-Za-z_]|%[A-Za-z_]+%|^~[^/\\]`)

// parsePath applies Clean and expands a leading ~. A path that exists exactly as written is left
// unchanged, because data may already be stored there.
func parsePath(raw string) (string, error) {
	if _, err := os.Lstat(raw); err == nil && raw != "" {
		return raw, nil
	}
	text, err := normalizeString(Clean(raw))
	if err != nil {
		return "", err
	}
	if shellExpansion.MatchString(text) {
		return "", errors.New("shell variables and ~USER are not expanded: use the full path")
	}
	if rest, ok := strings.CutPrefix(text, "~"); ok {
		home, err := os.UserHomeDir()
		return filepath.Join(home, strings.TrimLeft(rest, `/\`)), err
	}
	return text, nil
}

// Files expands a leading ~ and glob patterns in file arguments, because the Windows shells do not.
// A pattern without matches is kept.
func Files(args []string) []string {
	var names []string
	for _, arg := range args {
		if strings.HasPrefix(arg, "~") {
			if name, err := parsePath(arg); err == nil {
				arg = name
			}
		}
		found := []string{arg}
		if strings.ContainsAny(arg, "*?") {
			if matches, err := filepath.Glob(arg); err == nil && len(matches) > 0 {
				found = matches
			}
		}
		names = append(names, found...)
	}
	return names
}

func isLineEnd(r rune) bool { return r == '\n' || r == '\r' }

// list is a repeatable flag value. Each occurrence may contain several items.
type list struct {
	to      *[]string
	isSep   func(r rune) bool
	changed bool
}

// Words is like Items, but white space also separates items.
func Words(to *[]string) pflag.Value {
	return &list{to: to, isSep: func(r rune) bool { return isItemSeparator(r) || unicode.IsSpace(r) }}
}

// Items returns a repeatable flag value with items separated by commas, semicolons or newlines.
func Items(to *[]string) pflag.Value { return &list{to: to, isSep: isItemSeparator} }

func isItemSeparator(r rune) bool { return r == ',' || r == ';' || isLineEnd(r) }

func (l *list) String() string {
	if l.to == nil || len(*l.to) == 0 {
		return ""
	}
	return "[" + strings.Join(*l.to, ",") + "]"
}

func (l *list) Type() string { return "list" }

// Set adds values. The first call replaces the default.
func (l *list) Set(raw string) error {
	more := split(raw, l.isSep)
	if len(more) == 0 {
		return errEmpty
	}
	if !l.changed {
		*l.to, l.changed = nil, true
	}
	*l.to = append(*l.to, more...)
	return nil
}

func split(text string, isSep func(r rune) bool) []string {
	items := strings.FieldsFunc(Clean(text), isSep)
	for i, item := range items {
		items[i] = Clean(item)
	}
	return slices.DeleteFunc(items, func(item string) bool { return item == "" })
}
