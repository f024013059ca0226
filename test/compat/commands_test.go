package compat

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// arguments holds the arguments that these tests pass to each command.
var arguments = map[string][]string{
	"settings": {"apply", "--gateways", "https://go.example.com"},
	"backup":   {os.DevNull},
	"restore":  {os.DevNull},
	"audit":    {}, "drain": {"n2"}, "explain": {"example.com/a@v1.0.0"}, "export": {"--output", os.DevNull, "example.com/a@v1.0.0"},
	"forget": {"n3", "--force"}, "import": {os.DevNull}, "purge": {"example.com/b@v1.0.0"}, "refresh": {"example.com/a"}, "scrub": {}, "status": {},
	"publish": {os.DevNull, published + "@v1.0.0"}, "warm": {"example.com/a@v1.0.0"},
	"list": {}, "replicas": {}, "rules": {"check", "example.com/a@v1.0.0"}, "uses": {"example.com/a"}, "vuln": {},
	"rotate": {os.DevNull}, "changes": {}, "token": {"list"},
	"check": {"serve"}, // reads variables only for a server
}

// option is a flag as described in a command's help.
type option struct {
	short        string
	takesValue   bool
	defaultValue string
}

var (
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  +\S`)
	optionLine  = regexp.MustCompile(`(?m)^ +(?:-(\w), )? *--([a-z][a-z0-9-]*)(?: (\S.*?))?   +\S.*$`)
	wrappedLine = regexp.MustCompile(`\n {10,}`)
	defaultText = regexp.MustCompile(`\(default (\S.*)\)$`)
)

func commandsOf(help string) (commands []string) {
	_, list, _ := strings.Cut(help, " Commands:\n")
	list, _, _ = strings.Cut(list, "\nFlags:\n")
	for _, line := range commandLine.FindAllStringSubmatch(list, -1) {
		commands = append(commands, line[1])
	}
	return commands
}

func optionsOf(help string) map[string]option {
	options := map[string]option{}
	_, list, _ := strings.Cut(help, "\nFlags:\n")
	list = wrappedLine.ReplaceAllString(list, " ")
	for _, line := range optionLine.FindAllStringSubmatch(list, -1) {
		o := option{short: line[1], takesValue: line[3] != ""}
		if match := defaultText.FindStringSubmatch(line[0]); match != nil {
			o.defaultValue = strings.Trim(match[1], `"[]`)
		}
		if line[3] == "modes" { // "1" is not a fetch mode, and the help has this default only in prose
			o.defaultValue = "shared"
		}
		if line[2] != "help" {
			options[line[2]] = o
		}
	}
	return options
}

// helpOf returns the flags of each of a binary's commands, by command and flag name.
func helpOf(t *testing.T, program string) map[string]map[string]option {
	t.Helper()
	_, text, _ := harness.RunProgram(t, program, nil, "--help")
	all := map[string]map[string]option{}
	for _, command := range commandsOf(text) {
		_, text, _ := harness.RunProgram(t, program, nil, command, "--help")
		all[command] = optionsOf(text)
	}
	return all
}

// Every command, flag and shorthand of the latest release must still exist. Each flag that takes a
// value must accept its old default, or "1" if it had none.
func TestReleasedCommandsAndFlagsAreStillAccepted(t *testing.T) {
	t.Parallel()
	program := released(t)
	help := helpOf(t, program)
	wantAll(t, "commands and flags", namesIn(helpOf(t, harness.Binary(t))), namesIn(help))
	for command, options := range help {
		args := []string{command}
		for name, o := range options {
			args = append(args, "--"+name+o.sample("="))
		}
		for _, program := range []string{program, harness.Binary(t)} {
			if status, _, text := harness.RunProgram(t, program, nil, append(args, "--help")...); status != 0 {
				t.Errorf("%s rejects the flags of the release: %s", program, text)
			}
		}
	}
}

func namesIn(help map[string]map[string]option) names {
	all := names{}
	for command, options := range help {
		all[command] = true
		for name, o := range options {
			all[command+" --"+name] = true
			if o.short != "" {
				all[command+" -"+o.short+" for --"+name] = true
			}
		}
	}
	return all
}

// sample returns prefix followed by a valid value for the flag: its default, or else "1". It
// returns "" if the flag takes no value.
func (o option) sample(prefix string) string {
	switch {
	case !o.takesValue:
		return ""
	case o.defaultValue != "":
		return prefix + o.defaultValue
	default:
		return prefix + "1"
	}
}

// The configuration file has a key for each flag of the release except --config, followed by an
// unknown key. The error must name that last key, which shows that the others were accepted.
func TestReleasedConfigurationKeysAreStillAccepted(t *testing.T) {
	t.Parallel()
	for command, options := range helpOf(t, released(t)) {
		if _, configured := options["config"]; !configured {
			continue
		}
		delete(options, "config")
		var text strings.Builder
		for _, name := range slices.Sorted(maps.Keys(options)) {
			value := options[name].sample("")
			if !options[name].takesValue {
				value = "true"
			}
			fmt.Fprintf(&text, "%s: %q\n", name, value)
		}
		text.WriteString("such-a-key-there-is-not: 1\n")
		file := filepath.Join(t.TempDir(), "ringmod.yaml")
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
		if status, _, text := harness.Run(t, nil, command, "--config", file); status != 2 || !strings.Contains(text, "such-a-key-there-is-not") {
			t.Errorf("%s rejects a configuration file of the release: %s", command, text)
		}
	}
}

// For each flag of the release, the test sets a misspelled environment variable and expects the
// correct name in a "did you mean" suggestion. This shows that the name is still recognized,
// without starting a server.
func TestReleasedEnvironmentVariablesAreStillRecognized(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unresponsive.Close() // a command that connects to this listener gets no response
	for command, options := range helpOf(t, released(t)) {
		args := append([]string{command}, arguments[command]...)
		if _, hasAddr := options["addr"]; hasAddr && command != "init" {
			args = append(args, "--addr", unresponsive.Addr().String(), "--timeout", "1s")
		} else if _, configured := options["config"]; !configured {
			continue // commands such as certs, init and version read no variables
		}
		var env []string
		old, now := names{}, names{}
		for name := range options {
			variable := "RINGMOD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
			old[variable] = true
			env = append(env, variable+"Q=1")
		}
		_, _, text := harness.Run(t, env, args...)
		for _, found := range regexp.MustCompile(`did you mean (RINGMOD_[A-Z_]+)\?`).FindAllStringSubmatch(text, -1) {
			now[found[1]] = true
		}
		wantAll(t, "variables of "+command, now, old)
	}
}

func TestCompatHelpersParseHelpTextAndDetectMissingNames(t *testing.T) {
	t.Parallel()
	const help = `Words.

Available Commands:
  export      Pack modules
  no-thing    Do nothing

Flags:
      --addr host:port             where (default "127.0.0.1:1")
      --contact URL or address     whom to ask
      --json                       print JSON (default: text)
  -o, --output file                file of the bundle
      --sumdb database             database (default
                                   [a b])
  -h, --help                       help
`
	if got, want := commandsOf(help), []string{"export", "no-thing"}; !slices.Equal(got, want) {
		t.Errorf("commands %q, want %q", got, want)
	}
	want := map[string]option{
		"addr": {takesValue: true, defaultValue: "127.0.0.1:1"}, "contact": {takesValue: true}, "json": {}, "output": {short: "o", takesValue: true},
		"sumdb": {takesValue: true, defaultValue: "a b"},
	}
	if got := optionsOf(help); !maps.Equal(got, want) {
		t.Errorf("flags %+v, want %+v", got, want)
	}
	if got := (names{"a": true, "new": true}).missing(names{"a": true, "c": true, "b": true}); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("missing names %q, want b and c", got)
	}
}
