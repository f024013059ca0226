// Package settings fills a command's flags from the command line, RINGMOD_* variables and a YAML
// file, in that order of precedence.
//
// All three sources use the same syntax: surrounding white space and one pair of quotes are removed,
// an empty variable or key counts as unset, and lists are separated by commas or white space or
// written as YAML lists. Errors name the source of the invalid value.
package settings

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/config/yamlfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Origins records the source of each setting that did not come from the command line.
type Origins struct {
	// Unknown lists the RINGMOD_* variables that no command recognizes, with any suggestions.
	Unknown []string
	// Ignored lists the keys of the file that only other commands use.
	Ignored []string
	// EmptyFile is the name of the file, if none of its keys has a value.
	EmptyFile string

	sources map[string]string // by flag name
}

// Complete sets the flags that the command line left unset. In order of precedence, it uses environ
// (NAME=value), the file named by --config, and variables such as RINGMOD_DEFAULT_HTTP_ADDR. It
// ignores settings for the flags listed in others, which belong to other commands.
func Complete(flags *pflag.FlagSet, others []string, environ []string) (*Origins, error) {
	o := &Origins{sources: make(map[string]string)}
	if err := o.fromEnvironment(flags, others, environ, prefix); err != nil {
		return o, err
	}
	if config := flags.Lookup("config"); config != nil {
		if file := cmp.Or(config.Value.String(), defaultFile(environ)); file != "" {
			if err := o.fromFile(flags, others, file); err != nil {
				return o, fmt.Errorf("configuration file %s: %w", file, err)
			}
		}
	}
	return o, o.fromEnvironment(flags, others, environ, defaultPrefix)
}

// FromProfile sets the flags listed in use, if they are still unset, from a YAML file. Keys listed
// in ignore have no effect, and any other key is an error.
func (o *Origins) FromProfile(flags *pflag.FlagSet, use, ignore []string, file string) error {
	subset := pflag.NewFlagSet("", pflag.ContinueOnError)
	for _, name := range use {
		subset.AddFlag(flags.Lookup(name))
	}
	if err := o.fromFile(subset, ignore, file); err != nil {
		return fmt.Errorf("profile %s: %w", file, err)
	}
	return nil
}

// Source names the variable or the line of a file that set a flag, or returns "".
func (o *Origins) Source(flag string) string { return o.sources[flag] }

// IsDefault reports whether a flag got its value from a variable such as RINGMOD_DEFAULT_HTTP_ADDR.
func (o *Origins) IsDefault(flag string) bool {
	return o.sources[flag] == variableName(defaultPrefix, flag)
}

// set assigns a non-empty value to f and records its source.
func (o *Origins) set(f *pflag.Flag, text, source string) error {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		if err := list.Replace(strings.Split(text, ",")); err != nil {
			return err
		}
	} else if err := f.Value.Set(text); err != nil {
		if t := f.Value.Type(); t == "string" || t == "path" { // do not echo the value, which may be a misplaced secret
			return err
		}
		return fmt.Errorf("%q: %w", text, err)
	}
	f.Changed = true
	o.sources[f.Name] = source
	return nil
}

var flagNames = regexp.MustCompile(`--[a-z][a-z0-9-]*`)

// Explain adds a note to err for each flag that err mentions. The note names the variable or
// configuration file line that set the flag. Flags set on the command line get no note.
func (o *Origins) Explain(err error) error {
	if err == nil || o == nil {
		return err
	}
	var notes []string
	for _, name := range sliceutil.Unique(flagNames.FindAllString(err.Error(), -1)) {
		if source := o.sources[name[2:]]; source != "" {
			notes = append(notes, name+" comes from "+source)
		}
	}
	if len(notes) == 0 {
		return err
	}
	return fmt.Errorf("%w (%s)", err, strings.Join(notes, ", "))
}

var errEmpty = errors.New("empty value: omit it to use the default")

// UsageError reports an invalid flag, environment variable or configuration file.
type UsageError struct{ err error }

func (e *UsageError) Error() string { return e.err.Error() }
func (e *UsageError) Unwrap() error { return e.err }

// Usagef formats an error like fmt.Errorf and wraps it in a *UsageError.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

func (o *Origins) fromFile(flags *pflag.FlagSet, others []string, file string) error {
	data, err := textfile.Config.ReadFile(file)
	if err != nil {
		return err
	}
	keys, err := yamlfile.Keys(data)
	if err != nil {
		return err
	}
	o.EmptyFile = file
	for i := 0; i+1 < len(keys); i += 2 {
		if text, _ := scalar(keys[i+1]); Clean(text) != "" {
			o.EmptyFile = ""
		}
		if err := o.fromKey(flags, others, keys[i], keys[i+1], file); err != nil {
			return fmt.Errorf("line %d: %w", keys[i].Line, err)
		}
	}
	return nil
}

func (o *Origins) fromKey(flags *pflag.FlagSet, others []string, key, content *yaml.Node, file string) error {
	f := flags.Lookup(key.Value)
	if f == nil || f.Name == "config" || f.Name == "help" {
		if f == nil && slices.Contains(others, key.Value) {
			o.Ignored = append(o.Ignored, key.Value)
			return nil
		}
		return unknownKey(append(Names(flags), others...), key.Value)
	}
	text, err := scalar(content)
	if err != nil {
		return fmt.Errorf("%s: %w", key.Value, err)
	}
	if f.Changed || Clean(text) == "" {
		return nil
	}
	if err := o.set(f, text, fmt.Sprintf("%s, line %d", file, key.Line)); err != nil {
		return fmt.Errorf("%s: %w", key.Value, err)
	}
	return nil
}

func unknownKey(names []string, key string) error {
	names = slices.DeleteFunc(names, func(name string) bool { return name == "config" })
	if flag := Near(strings.TrimPrefix(strings.ToUpper(key), prefix), names); flag != "" {
		return fmt.Errorf("unknown key %q%s", key, DidYouMean(flag))
	}
	return fmt.Errorf("unknown key %q; keys are flag names without the leading dashes", key)
}

// scalar returns the text of a YAML value. List items are joined with newlines.
func scalar(node *yaml.Node) (string, error) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	switch {
	case node.Tag == "!!null":
		return "", nil
	case node.Kind == yaml.ScalarNode:
		return node.Value, nil
	case node.Kind != yaml.SequenceNode:
		return "", errors.New("must be a value or a list of values")
	}
	items := make([]string, len(node.Content))
	for i, item := range node.Content {
		if item.Kind != yaml.ScalarNode {
			return "", errors.New("a list must contain only plain values")
		}
		if item.Tag != "!!null" {
			items[i] = item.Value
		}
	}
	return strings.Join(items, "\n"), nil
}
